//! Groups dead letters by the fingerprint of their error.

use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

use serde::Serialize;

use super::action::DeadLetters;
use super::handle::{Admin, answers};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::HandlerId;
use crate::reports::VersionMark;
use crate::store::operate::{Count, DeadGroup, Delivery, ErrorId, Listing, pattern_of};

/// The maximum number of error groups that are read.
const KINDS: usize = 1_000;
/// Each group is first counted up to this limit, which is enough to rank them unless several are larger.
const GLANCE: u64 = 20;
/// The next such limit.
const CLOSER_LOOK: u64 = 500;
/// How many dead letters are read for each returned group.
const LATEST: usize = 4;
/// An error group that first appears this soon after a deployment may have been caused by it.
const SOON: Duration = Duration::from_secs(600);

/// An error group: the dead letters of one handler whose errors have the same fingerprint.
///
/// The fingerprint covers the error's name and the first line of its message. HTTP error statuses, such as 404 and 503, form
/// separate groups.
#[doc(alias("ErrorGroup", "fingerprint"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ErrorKind {
    /// The handler that the dead letters belong to.
    pub handler: HandlerId,
    /// The error group's id: a fingerprint that is the same for errors that differ only in variable parts, such as
    /// numbers and ids.
    pub id: ErrorId,
    /// The error message, with its variable parts replaced by `<number>`, `<id>`, `<text>`, `<url>` and
    /// `<address>`.
    pub pattern: String,
    /// The number of dead letters in the group.
    pub count: Count,
    /// When the group's oldest delivery was dead-lettered.
    pub first_at: Timestamp,
    /// When the group's newest delivery was dead-lettered.
    pub last_at: Timestamp,
    /// The newest dead letter in the group.
    pub newest: Delivery,
    /// The second, third and fourth most recent dead letters in this error group, if they exist, as further examples.
    pub earlier: Vec<Delivery>,
    /// The version of your service that was deployed in the ten minutes before this error group's first dead letter,
    /// if any. That deployment may have caused the error.
    pub after_version: Option<VersionMark>,
}

/// A page of error groups. Each group holds the dead letters of one handler that failed with the same kind of error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ErrorKinds {
    /// The error groups on this page, starting with the group that has the most dead letters.
    pub kinds: Vec<ErrorKind>,
    /// The total number of error groups across all pages. Counting stops at 1,000.
    pub total: Count,
}

impl Admin {
    /// Summarizes the dead-letter queue, for one handler or for all handlers, by grouping the dead letters that
    /// failed with the same kind of error.
    ///
    /// `places` is the range of error groups to return: for example, `0..20` returns the first 20. Only the first 1,000
    /// groups are available.
    ///
    /// The largest group comes first. Groups of more than 10,000 dead letters count as equally large, unless you have
    /// called [`Admin::count_exactly`].
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("dlq", "dead_letter_queue", "error_groups"))]
    pub async fn errors(
        &self,
        handler: Option<&HandlerId>,
        places: Range<usize>,
    ) -> Result<ErrorKinds> {
        let groups = self.dead_groups(handler, Timestamp::MAX).await?;
        self.errors_among(groups, places).await
    }

    /// Reads and counts the error groups. The counts leave out what is dead-lettered after both `now` and the first query.
    pub(super) async fn dead_groups(
        &self,
        handler: Option<&HandlerId>,
        now: Timestamp,
    ) -> Result<Vec<DeadGroup>> {
        let store = self.store();
        let mut groups: Vec<DeadGroup> = Vec::new();
        for counted in [GLANCE, CLOSER_LOOK, self.counting.limit()] {
            groups = store.dead_groups(handler, counted, KINDS).await?;
            if groups
                .iter()
                .filter(|group| group.count == Count::AtLeast(counted))
                .count()
                <= 1
            {
                break;
            }
        }
        let counted = groups
            .into_iter()
            .map(|group| self.fully_counted(group, now));
        answers(counted.collect()).await
    }

    /// Completes the count of a group that was cut short.
    async fn fully_counted(&self, mut group: DeadGroup, now: Timestamp) -> Result<DeadGroup> {
        if matches!(group.count, Count::AtLeast(GLANCE | CLOSER_LOOK)) {
            let range = letters_of(&group).until(now.max(group.last_at)).range();
            group.count = self.store().count_dead(&range, self.counting).await?;
        }
        Ok(group)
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
        let read = |group| self.first_of(Listing::Dead(letters_of(group).range()), LATEST);
        let pages: Vec<Vec<Delivery>> = answers(groups.iter().map(read).collect()).await?;
        let lengths: Vec<usize> = pages.iter().map(Vec::len).collect();
        let mut latest: Vec<Delivery> = pages.into_iter().flatten().collect();
        self.redact(&mut latest).await?;
        let kinds = groups.into_iter().zip(lengths).filter_map(|(group, read)| {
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
        Ok(kinds.collect())
    }
}

fn letters_of(group: &DeadGroup) -> DeadLetters {
    DeadLetters::of(group.handler.clone()).error(group.error_id)
}

/// Returns the error pattern of a delivery that has already been redacted.
pub(super) fn pattern_in(delivery: &Delivery) -> String {
    let message = delivery
        .error
        .as_ref()
        .map_or("no error was recorded", |error| &error.message);
    // The prefix is redundant for a dead letter, and headlines have little room.
    pattern_of(message.trim_start_matches("the handler gave up without a retry: "))
}
