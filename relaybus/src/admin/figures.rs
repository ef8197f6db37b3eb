//! Built-in metrics over time, aggregated from the workers' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

use super::handle::Admin;
use crate::clock::{Timestamp, seconds};
use crate::error::Result;
use crate::event::HandlerId;
use crate::reports::{self, Figure, HOUR, INTERVAL, KEPT, MINUTE, VersionMark, floor};
use crate::store::MAX_PAGE;
use crate::store::operate::ReportKind;

/// The longest time span that is returned with one point per minute.
const BY_MINUTES: Duration = Duration::from_secs(6 * 3_600);

/// A time series of the built-in handler metrics.
#[doc(alias("metrics", "statistics"))]
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Figures {
    /// The interval between points: one minute if the time series covers up to six hours, and one hour if it covers
    /// more.
    #[serde(with = "seconds")]
    pub step: Duration,
    /// The data points of the time series, one per minute or hour, oldest first. The last point covers the interval
    /// that is still in progress.
    pub points: Vec<Point>,
    /// The versions of your services that were deployed during the period of this time series, oldest first.
    pub versions: Vec<VersionMark>,
}

/// The metrics for one interval (a minute or an hour) of a [`Figures`] time series.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Point {
    /// The start of the time interval that this data point covers.
    pub at: Timestamp,
    /// The combined metrics of all handlers.
    pub total: Figure,
    /// The metrics of each handler that had any activity or backlog during this data point's time interval.
    pub handlers: BTreeMap<HandlerId, Figure>,
}

impl Figures {
    /// Sums a handler's metrics over the last `steps` steps.
    pub(super) fn last(&self, handler: &HandlerId, steps: usize) -> Figure {
        let mut sum = Figure::default();
        let points = self.points.iter().rev().take(steps);
        points
            .filter_map(|point| point.handlers.get(handler))
            .for_each(|figure| sum.add(figure));
        sum
    }

    /// The metrics of the last step in which a handler finished an attempt.
    pub(super) fn latest_attempts(&self, handler: &HandlerId) -> Option<&Figure> {
        let mut figures = self
            .points
            .iter()
            .rev()
            .filter_map(|point| point.handlers.get(handler));
        figures.find(|figure| figure.handled + figure.failed + figure.dead > 0)
    }

    /// Estimates the deliveries handled in the last minute: the current partial minute plus a proportional share
    /// of the previous one.
    pub(super) fn per_minute(&self, handler: &HandlerId, now: Timestamp) -> u64 {
        let running = self.last(handler, 1).handled;
        let before = self.last(handler, 2).handled - running;
        let missing = MINUTE.saturating_sub(floor(now, INTERVAL).since(floor(now, MINUTE)));
        running.saturating_add(before.saturating_mul(missing.as_secs()) / MINUTE.as_secs())
    }
}

impl Admin {
    /// Returns a time series of handler metrics, such as throughput and failures, that ends now and covers the duration
    /// `span`. `span` is capped at 90 days. Workers report every ten seconds, so the metrics can lag by that much.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("metrics", "statistics", "throughput"))]
    pub async fn figures(&self, span: Duration) -> Result<Figures> {
        self.figures_at(span, self.now().await?).await
    }

    pub(super) async fn figures_at(&self, span: Duration, now: Timestamp) -> Result<Figures> {
        let store = self.store();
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

    /// Returns the version marks, oldest first. Removes the duplicates that workers write when they start at the
    /// same time.
    pub(super) async fn versions(&self, from: Timestamp) -> Result<Vec<VersionMark>> {
        let since = from.max(Timestamp::EPOCH)..Timestamp::MAX;
        let marks =
            reports::read::<VersionMark>(self.store(), ReportKind::Version, since, MAX_PAGE)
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
