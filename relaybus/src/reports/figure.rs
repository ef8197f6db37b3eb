//! A handler's built-in metrics for an interval, in a form that can be summed.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::seconds;
use crate::event::HandlerId;
use crate::store::operate::ErrorId;

/// The number of histogram buckets. The last one ends at 70 minutes and also counts longer durations.
pub(super) const STEPS: usize = 23;
/// The maximum number of error groups that are counted separately.
const KINDS: usize = 20;

pub(crate) type ByHandler = BTreeMap<HandlerId, Figure>;

/// The built-in metrics of a handler for one time interval.
#[doc(alias("metrics", "statistics"))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Figure {
    /// The number of attempts that succeeded.
    pub handled: u64,
    /// The number of attempts that failed and were scheduled for a retry.
    pub failed: u64,
    /// The number of deliveries that were dead-lettered.
    pub dead: u64,
    /// The number of dead-lettered deliveries per error group (errors with the same fingerprint). Only the first 20
    /// groups are tracked.
    pub dead_by_error: BTreeMap<ErrorId, u64>,
    /// The queue wait times, from when a delivery became due until its attempt started.
    pub wait: Histogram,
    /// The run times of the attempts.
    pub run: Histogram,
    /// The largest observed backlog of due deliveries.
    pub waiting: u64,
    /// The longest queue wait observed in this interval, measured from the time at which the delivery became due.
    #[serde(with = "seconds")]
    pub oldest: Duration,
}

impl Figure {
    /// Returns the fraction of attempts that failed, from 0 to 1, or `None` if there were no attempts.
    #[doc(alias = "error_rate")]
    #[must_use]
    pub fn failing(&self) -> Option<f64> {
        let failed = self.failed as f64 + self.dead as f64;
        let all = failed + self.handled as f64;
        (all > 0.0).then(|| failed / all)
    }

    /// Merges the metrics of another interval or worker into this value. Counts and histograms are summed. For the
    /// fields `waiting` and `oldest`, the larger of the two values is kept.
    pub fn add(&mut self, other: &Self) {
        self.handled += other.handled;
        self.failed += other.failed;
        self.dead += other.dead;
        for (error, count) in &other.dead_by_error {
            self.died_of(*error, *count);
        }
        self.wait.add(&other.wait);
        self.run.add(&other.run);
        self.waiting = self.waiting.max(other.waiting);
        self.oldest = self.oldest.max(other.oldest);
    }

    pub(crate) fn total(handlers: &ByHandler) -> Self {
        let mut total = Self::default();
        handlers.values().for_each(|figure| total.add(figure));
        total.waiting = handlers.values().map(|figure| figure.waiting).sum();
        total
    }

    pub(super) fn died_of(&mut self, error: ErrorId, count: u64) {
        if self.dead_by_error.len() < KINDS || self.dead_by_error.contains_key(&error) {
            *self.dead_by_error.entry(error).or_default() += count;
        }
    }
}

/// A histogram of durations. The upper bounds of its buckets double: 1 ms, 2 ms, 4 ms and so on. Each duration
/// is counted only in the first bucket that fits it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram(pub(super) Vec<u64>);

impl Histogram {
    /// Estimates the quantile `share`, from 0 to 1: for example, 0.99 gives p99. The estimate is accurate to
    /// within a factor of two. Returns `None` if the histogram is empty.
    #[doc(alias = "percentile")]
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let mut rank = self.0.iter().sum::<u64>() as f64 * share.clamp(0.0, 1.0);
        for (step, &count) in self.0.iter().enumerate().take(STEPS) {
            if count > 0 && rank <= count as f64 {
                let (from, to) = (
                    Duration::from_millis((1 << step) / 2),
                    Duration::from_millis(1 << step),
                );
                return Some(from + (to - from).mul_f64(rank / count as f64));
            }
            rank -= count as f64;
        }
        None
    }

    pub(super) fn step_of(duration: Duration) -> usize {
        let step = duration
            .as_millis()
            .checked_ilog2()
            .map_or(0, |log| log as usize + 1);
        step.min(STEPS - 1)
    }

    fn add(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0
            .iter_mut()
            .zip(&other.0)
            .for_each(|(sum, count)| *sum += count);
    }
}
