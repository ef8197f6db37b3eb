//! Figures over time, put together from what workers have reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

use super::handle::Admin;
use crate::clock::Timestamp;
use crate::duration::seconds;
use crate::error::Result;
use crate::handler_id::HandlerId;
use crate::reports::{self, Figure, HOUR, INTERVAL, KEPT, MINUTE, VersionMark, floor};
use crate::store::MAX_PAGE;
use crate::store::operate::ReportKind;

/// The longest span that is told minute by minute.
const BY_MINUTES: Duration = Duration::from_secs(6 * 3_600);

/// What handlers have done over a span of time.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Figures {
    /// The time that a point stands for: a minute up to six hours, an hour beyond.
    #[serde(with = "seconds")]
    pub step: Duration,
    /// One for each step, the oldest first. The last is not over yet.
    pub points: Vec<Point>,
    /// Versions that started in this time, the oldest first.
    pub versions: Vec<VersionMark>,
}

/// One step of [`Figures`].
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Point {
    /// Its beginning.
    pub at: Timestamp,
    /// Of all handlers together.
    pub total: Figure,
    /// Of each handler that did or had anything.
    pub handlers: BTreeMap<HandlerId, Figure>,
}

impl Figures {
    /// A handler's figures of the last `steps` together.
    pub(super) fn last(&self, handler: &HandlerId, steps: usize) -> Figure {
        let mut sum = Figure::default();
        let points = self.points.iter().rev().take(steps);
        points
            .filter_map(|point| point.handlers.get(handler))
            .for_each(|figure| sum.add(figure));
        sum
    }

    /// What it handled in the last reported minute: the running one, filled up from the one before.
    pub(super) fn per_minute(&self, handler: &HandlerId, now: Timestamp) -> u64 {
        let running = self.last(handler, 1).handled;
        let before = self.last(handler, 2).handled - running;
        let missing = MINUTE.saturating_sub(floor(now, INTERVAL).since(floor(now, MINUTE)));
        running.saturating_add(before.saturating_mul(missing.as_secs()) / MINUTE.as_secs())
    }
}

impl Admin {
    /// The figures of the last `span`, at most 90 days. They are up to ten seconds behind.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn figures(&self, span: Duration) -> Result<Figures> {
        self.figures_at(span, self.now().await?).await
    }

    pub(super) async fn figures_at(&self, span: Duration, now: Timestamp) -> Result<Figures> {
        let store = self.store()?;
        let step = if span <= BY_MINUTES { MINUTE } else { HOUR };
        let from = floor(now.before(span.min(KEPT)).max(Timestamp::EPOCH), step);
        let until = now.after(MINUTE);
        let mut rows = Vec::new();
        if step == HOUR {
            rows = reports::figures(store, ReportKind::Hour, from..until).await?;
        }
        let rest = rows
            .first()
            .map_or(from, |(at, _)| at.after(HOUR))
            .min(until)..until;
        // In this order, because a merged minute is written before its parts are deleted.
        let parts = reports::figures(store, ReportKind::WorkerMinute, rest.clone()).await?;
        let minutes = reports::figures(store, ReportKind::Minute, rest).await?;
        let merged: BTreeSet<_> = minutes.iter().map(|(at, _)| *at).collect();
        rows.extend(parts.into_iter().filter(|(at, _)| !merged.contains(at)));
        rows.extend(minutes);
        let mut sums = reports::by_step(rows, step);
        let versions = self.versions(from).await?;
        let times = std::iter::successors(Some(from), |at| Some(at.after(step)));
        let points = times.take_while(|at| *at <= now).map(|at| {
            let handlers = sums.remove(&at).unwrap_or_default();
            Point {
                at,
                total: Figure::total(&handlers),
                handlers,
            }
        });
        Ok(Figures {
            step,
            points: points.collect(),
            versions,
        })
    }

    /// The oldest first. Workers that start together may each have marked their version.
    pub(super) async fn versions(&self, from: Timestamp) -> Result<Vec<VersionMark>> {
        let since = from.max(Timestamp::EPOCH)..Timestamp::MAX;
        let marks =
            reports::read::<VersionMark>(self.store()?, ReportKind::Version, since, MAX_PAGE)
                .await?;
        let mut marks: Vec<_> = marks.into_iter().rev().map(|(_, mark)| mark).collect();
        let mut running = BTreeMap::new();
        marks.retain(|mark| {
            let before = running.insert(mark.service.clone(), mark.version.clone());
            before.as_ref() != Some(&mark.version)
        });
        Ok(marks)
    }
}
