//! Decides how much a claim takes for a handler with `batch`.
//!
//! An ordinary claim asks for one run per free slot, because it cannot know which handlers will get the runs. That does not
//! fill a batch. A claim for that handler alone is *narrow*: it asks for a whole batch per free slot. A handler that
//! claims ahead gets narrow claims too.

use super::size::{Plan, UNCOUNTED_BYTES};
use crate::event::HandlerId;
use crate::store::{ClaimRequest, Turn};

/// A busy key cannot be claimed while its run is being handled, so a run holds several batches to spare claims.
const BATCHES_PER_RUN: usize = 4;
const RUN_GROWTH: usize = 4;

/// The longest run that a narrow claim asks for, and the number of events that all runs in `bytes` may have together.
pub(in crate::dispatch) fn narrow_limits(
    size: usize,
    run_length: usize,
    bytes: usize,
) -> (usize, usize) {
    (
        size.saturating_mul(BATCHES_PER_RUN).max(run_length),
        (bytes / UNCOUNTED_BYTES).max(1),
    )
}

#[derive(Debug)]
pub(super) struct Width {
    /// 1 for a handler that claims ahead, whose free slots have already been converted to runs.
    pub(super) size: usize,
    pub(super) has_backlog: bool,
    /// The expected length of the handler's runs, from its last claim. Long runs fill a batch with fewer keys.
    run_length: usize,
}

impl Width {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size,
            has_backlog: false,
            run_length: 1,
        }
    }

    /// Converts free slots to a number of runs. `bytes` is the room for events.
    pub(super) fn runs(&self, slots: usize, bytes: usize) -> usize {
        let events: usize = slots.saturating_mul(self.size).min(bytes / UNCOUNTED_BYTES);
        slots.max(events / self.run_length)
    }

    /// Sets the limits of a narrow claim for `runs` runs. Their product fits the room for events.
    pub(super) fn fit(&self, claim: &mut Plan, runs: usize) {
        if self.size == 1 {
            claim.limit = runs;
            return;
        }
        let (longest, room): (usize, usize) =
            narrow_limits(self.size, claim.run_length, claim.bytes);
        claim.limit = runs.min(room / self.run_length).max(1);
        claim.run_length = longest.min(room / claim.limit);
    }

    /// Records the store's response. `is_running` is whether the handler has runs in flight, whose keys may have more events.
    pub(super) fn learn(
        &mut self,
        handler: &HandlerId,
        claim: &ClaimRequest<'_>,
        turn: &Turn,
        is_running: bool,
    ) {
        let lengths = turn.runs.iter().filter_map(|run| {
            let is_own: bool = run.deliveries.first()?.lease.handler == *handler;
            is_own.then_some(run.deliveries.len())
        });
        let runs: usize = lengths.clone().count();
        if runs > 0 {
            let was_cut: bool = lengths.clone().any(|one| one >= claim.run_length);
            self.has_backlog = turn.more || was_cut;
            self.run_length = lengths.sum::<usize>().div_ceil(runs);
            if was_cut && runs < claim.limit {
                // Few keys have many events, so the next claim needs fewer and longer runs.
                self.run_length *= RUN_GROWTH;
            }
        } else if matches!(claim.handlers, [only] if only.handler == *handler) {
            self.has_backlog &= is_running;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_of_small_events_fits_the_byte_limit() {
        for (bytes, run_length) in [
            (0, 1),
            (1 << 20, 1),
            (1 << 20, 7),
            (1 << 20, 1_600),
            (64 << 20, 1),
        ] {
            let width: Width = Width {
                run_length,
                ..Width::new(100)
            };
            let mut claim = Plan::default();
            (claim.limit, claim.run_length, claim.bytes) = (10, 20, bytes);
            width.fit(&mut claim, width.runs(10, bytes));
            let room: usize = (bytes / UNCOUNTED_BYTES).max(1);
            assert!(
                (1..=room).contains(&(claim.limit * claim.run_length)),
                "{claim:?}"
            );
        }
    }
}
