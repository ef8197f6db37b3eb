//! Dead letters by the kind of their error.

use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

use serde::Serialize;

use super::action::DeadLetters;
use super::handle::{Admin, answers};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::handler_id::HandlerId;
use crate::reports::VersionMark;
use crate::store::operate::{Count, DeadGroup, Delivery, ErrorId, Listing, pattern_of};

/// Kinds that are looked at.
const KINDS: usize = 1_000;
/// How far each of them is counted for their order. Only those that are shown are counted on.
const GLANCE: u64 = 20;
/// Dead letters that are read of each kind that is shown.
const LATEST: usize = 4;
/// A kind that began so soon after a version started may be that version's.
const SOON: Duration = Duration::from_secs(600);

/// The dead letters of one handler that have the same kind of error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ErrorKind {
    /// The handler.
    pub handler: HandlerId,
    /// The kind.
    pub id: ErrorId,
    /// The message, with `<number>`, `<id>`, `<text>`, `<url>` and `<address>` for what varies.
    pub pattern: String,
    /// How many there are.
    pub count: Count,
    /// When the first of them died.
    pub first_at: Timestamp,
    /// When the last of them died.
    pub last_at: Timestamp,
    /// The last of them.
    pub newest: Delivery,
    /// Up to three before it, the latest first.
    pub earlier: Vec<Delivery>,
    /// The version that started within ten minutes before the first.
    pub after_version: Option<VersionMark>,
}

/// Some of the kinds of dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ErrorKinds {
    /// Those that were asked for, the largest first.
    pub kinds: Vec<ErrorKind>,
    /// How many kinds there are.
    pub total: Count,
}

impl Admin {
    /// Kinds of dead letters, of one handler or of all. `places` is a part of their list, such as
    /// `0..20`. It begins with those of twenty dead letters or more, the latest first, and ends at 1,000.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn errors(
        &self,
        handler: Option<&HandlerId>,
        places: Range<usize>,
    ) -> Result<ErrorKinds> {
        self.errors_among(self.glance(handler).await?, places).await
    }

    pub(super) async fn glance(&self, handler: Option<&HandlerId>) -> Result<Vec<DeadGroup>> {
        self.store()?.dead_groups(handler, GLANCE, KINDS).await
    }

    pub(super) async fn errors_among(
        &self,
        mut groups: Vec<DeadGroup>,
        places: Range<usize>,
    ) -> Result<ErrorKinds> {
        let total = Count::up_to(groups.len() as u64, KINDS as u64);
        groups.sort_by_key(|group| Reverse((group.count.number(), group.last_at, group.error_id)));
        groups.truncate(places.end.min(KINDS));
        groups.drain(..places.start.min(groups.len()));
        Ok(ErrorKinds {
            kinds: self.kinds_of(groups).await?,
            total,
        })
    }

    async fn kinds_of(&self, groups: Vec<DeadGroup>) -> Result<Vec<ErrorKind>> {
        let Some(earliest) = groups.iter().map(|group| group.first_at).min() else {
            return Ok(Vec::new());
        };
        let versions = self.versions(earliest.before(SOON)).await?;
        let closer = groups.into_iter().map(|group| self.with_latest(group));
        let (mut present, mut latest) = (Vec::new(), Vec::new());
        for (group, own) in answers(closer.collect()).await? {
            present.push((group, own.len()));
            latest.extend(own);
        }
        self.redact(&mut latest).await?;
        let kinds = present.into_iter().filter_map(|(group, read)| {
            let mut own = latest.drain(..read);
            let newest = own.next()?;
            let before = group.first_at.before(SOON)..=group.first_at;
            Some(ErrorKind {
                handler: group.handler,
                id: group.error_id,
                pattern: pattern_in(&newest),
                count: group.count,
                first_at: group.first_at,
                last_at: group.last_at,
                newest,
                earlier: own.collect(),
                after_version: versions
                    .iter()
                    .rfind(|mark| before.contains(&mark.at))
                    .cloned(),
            })
        });
        let mut kinds: Vec<_> = kinds.collect();
        kinds.sort_by_key(|kind| Reverse(kind.count.number()));
        Ok(kinds)
    }

    /// A kind, counted on, and its latest dead letters.
    async fn with_latest(&self, mut group: DeadGroup) -> Result<(DeadGroup, Vec<Delivery>)> {
        let store = self.store()?;
        let range = DeadLetters::of(group.handler.clone())
            .error(group.error_id)
            .range();
        if !matches!(group.count, Count::Exact(_)) {
            group.count = store.count_dead(&range, self.counting).await?;
        }
        let latest = store.page(&Listing::Dead(range), None, LATEST).await?;
        Ok((group, latest.items))
    }
}

/// The pattern of the error of a delivery that was redacted.
pub(super) fn pattern_in(delivery: &Delivery) -> String {
    let message = delivery
        .error
        .as_ref()
        .map_or("no error was kept", |error| &error.message);
    // Of a dead letter that goes without saying, and a headline has little room.
    pattern_of(message.trim_start_matches("the handler gave up without a retry: "))
}
