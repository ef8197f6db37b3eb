//! Derives from a handler's recent durations how many of its runs count as one slot: see `runs::ahead`.

use std::time::Duration;

/// Long enough that the slots still have work while a claim crosses a network.
const WORK_AHEAD: Duration = Duration::from_millis(50);
const MAX_DEPTH: usize = 20;

/// How far a dispatcher claims ahead for one handler.
#[derive(Debug)]
pub(super) struct Pace {
    /// The moving average of a run's duration.
    average: Duration,
    /// Whether most runs of the latest claim had been claimed before.
    pub(super) is_retrying: bool,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self {
            average: WORK_AHEAD,
            is_retrying: false,
        }
    }

    pub(super) fn depth(&self) -> usize {
        let runs: u128 = WORK_AHEAD.as_micros() / self.average.as_micros().max(1);
        let most: usize = if self.is_retrying { 1 } else { MAX_DEPTH };
        usize::try_from(runs).map_or(most, |runs| runs.clamp(1, most))
    }

    pub(super) fn run_took(&mut self, took: Duration) {
        self.average = self.average - self.average / 8 + took / 8;
    }

    pub(super) fn slow_down(&mut self) {
        self.average = self.average.max(WORK_AHEAD);
    }
}
