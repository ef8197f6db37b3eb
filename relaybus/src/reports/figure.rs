//! What a handler has done in some time, in a form that adds up.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::duration::seconds;
use crate::handler_id::HandlerId;
use crate::store::operate::ErrorId;

/// Steps of a histogram: the last ends at 70 minutes, and also takes what is longer.
pub(super) const STEPS: usize = 23;
/// Kinds of errors that a figure tells apart.
const KINDS: usize = 20;

pub(crate) type ByHandler = BTreeMap<HandlerId, Figure>;

/// What a handler has done in some time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Figure {
    /// Attempts that succeeded.
    pub handled: u64,
    /// Attempts that failed and are followed by another.
    pub failed: u64,
    /// Deliveries that gave up.
    pub dead: u64,
    /// The same, of the first twenty kinds of errors.
    pub dead_by_error: BTreeMap<ErrorId, u64>,
    /// From being due to starting.
    pub wait: Histogram,
    /// From starting to ending.
    pub run: Histogram,
    /// The most that were seen due and waiting.
    pub waiting: u64,
    /// The longest that one of them was seen to have waited.
    #[serde(with = "seconds")]
    pub oldest: Duration,
}

impl Figure {
    /// The share of attempts that failed, from 0 to 1; `None` without attempts.
    #[must_use]
    pub fn failing(&self) -> Option<f64> {
        let failed = self.failed as f64 + self.dead as f64;
        let all = failed + self.handled as f64;
        (all > 0.0).then(|| failed / all)
    }

    /// Adds the figure of another time or worker.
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

/// How many durations were below 1 ms, below 2 ms, below 4 ms and so on, each counted in its first step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram(pub(super) Vec<u64>);

impl Histogram {
    /// The duration that a `share` of them, from 0 to 1, did not exceed; right within a factor of two.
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
