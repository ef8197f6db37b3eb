//! The counters of one handler between two reports. An attempt that succeeds takes no lock here.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use super::figure::{Figure, Histogram, STEPS};
use crate::panics::lock;
use crate::store::operate::ErrorId;

/// How many attempts between two reports are all timed. Reading the clock costs more than the counting.
const ALL_TIMED: u64 = 1_000;
/// After that, one in this many attempts is timed. It is a prime, so that the sample does not always hit the
/// same position in a claim.
const ONE_IN: u64 = 17;

#[derive(Debug, Default)]
pub(crate) struct Meter {
    running: AtomicU64,
    /// Whether the handler could take no slot at the last sweep. Slots that run no call may be kept or awaiting a completion.
    pub(crate) was_full: AtomicBool,
    /// Whether that was only because it had reached its share of the slots.
    pub(crate) was_at_share: AtomicBool,
    starts: AtomicU64,
    handled: AtomicU64,
    wait: [AtomicU64; STEPS],
    run: [AtomicU64; STEPS],
    failures: Mutex<Figure>,
}

impl Meter {
    /// Counts a slot as taken until the result is dropped.
    pub(crate) fn occupy(&self) -> impl Drop + '_ {
        struct Occupied<'a>(&'a AtomicU64);
        impl Drop for Occupied<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Relaxed);
            }
        }
        self.running.fetch_add(1, Relaxed);
        Occupied(&self.running)
    }

    pub(crate) fn running(&self) -> u64 {
        self.running.load(Relaxed)
    }

    /// Returns the sampling weight of this attempt's timings, or 0 if the attempt is not timed.
    pub(crate) fn start(&self) -> u64 {
        match self.starts.fetch_add(1, Relaxed) {
            ..ALL_TIMED => 1,
            number if number % ONE_IN == 0 => ONE_IN,
            _ => 0,
        }
    }

    pub(crate) fn waited(&self, duration: Duration, weight: u64) {
        self.wait[Histogram::step_of(duration)].fetch_add(weight, Relaxed);
    }

    pub(crate) fn ran(&self, duration: Duration, weight: u64) {
        self.run[Histogram::step_of(duration)].fetch_add(weight, Relaxed);
    }

    pub(crate) fn handled(&self) {
        self.handled.fetch_add(1, Relaxed);
    }

    pub(crate) fn failed(&self) {
        lock(&self.failures).failed += 1;
    }

    pub(crate) fn died(&self, error: ErrorId) {
        let mut failures = lock(&self.failures);
        failures.dead += 1;
        failures.died_of(error, 1);
    }

    /// What was counted since the last time.
    pub(crate) fn take(&self) -> Figure {
        let histogram = |steps: &[AtomicU64]| {
            let mut counts: Vec<_> = steps.iter().map(|count| count.swap(0, Relaxed)).collect();
            while counts.pop_if(|count| *count == 0).is_some() {}
            Histogram(counts)
        };
        self.starts.store(0, Relaxed);
        Figure {
            handled: self.handled.swap(0, Relaxed),
            wait: histogram(&self.wait),
            run: histogram(&self.run),
            ..std::mem::take(&mut *lock(&self.failures))
        }
    }
}
