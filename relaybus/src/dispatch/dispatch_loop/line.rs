//! The claimed runs that wait for their key's rate. `key_rate` has the rules.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::dispatch::in_flight::bytes_of;
use crate::store::Run;

#[derive(Debug, Default)]
pub(super) struct Line {
    /// By start time and arrival.
    runs: BTreeMap<(Duration, u64), Waiting>,
    arrivals: u64,
    /// The number of runs that limit claims.
    pub(super) counted: usize,
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) run: Run,
    pub(super) since: Duration,
    pub(super) is_counted: bool,
}

impl Line {
    pub(super) fn len(&self) -> usize {
        self.runs.len()
    }

    pub(super) fn first_at(&self) -> Duration {
        self.runs.keys().next().map_or(Duration::MAX, |key| key.0)
    }

    pub(super) fn push(&mut self, at: Duration, waiting: Waiting) {
        self.arrivals += 1;
        self.counted += usize::from(waiting.is_counted);
        self.bytes += bytes_of(&waiting.run);
        self.runs.insert((at, self.arrivals), waiting);
    }

    pub(super) fn pop(&mut self) -> Option<Waiting> {
        let (_, waiting) = self.runs.pop_first()?;
        self.forget(&waiting);
        Some(waiting)
    }

    /// Removes the runs that match.
    pub(super) fn remove_if(&mut self, matches: impl Fn(&Run) -> bool) -> Vec<Waiting> {
        let found = self.runs.extract_if(.., |_, waiting| matches(&waiting.run));
        let removed: Vec<Waiting> = found.map(|(_, waiting)| waiting).collect();
        removed.iter().for_each(|waiting| self.forget(waiting));
        removed
    }

    fn forget(&mut self, waiting: &Waiting) {
        self.counted -= usize::from(waiting.is_counted);
        self.bytes -= bytes_of(&waiting.run);
    }
}
