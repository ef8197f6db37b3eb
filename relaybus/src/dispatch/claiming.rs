//! Whether to claim now, and what: everything, or the one delivery that is to run alone.

use std::time::Duration;

use super::alone::Gate;
use super::pump::Pump;
use super::schedule::{Aim, Next};

impl Pump {
    /// Slots that nothing occupies.
    pub(super) fn free(&self) -> usize {
        let taken = self.ledger.active() + self.held.len();
        self.assignment.options.concurrency.saturating_sub(taken)
    }

    /// Slots that are free once the completions that wait are written: the same statement may claim
    /// for them, because whatever it answers about a completion, the run ends.
    pub(super) fn free_with_turn(&self) -> usize {
        if self.completions.fall_behind() {
            return 0;
        }
        self.free() + self.completions.ending_runs().count()
    }

    /// Whether claims go by the schedule: not while the dispatcher stops, nor in a batch by hand.
    pub(super) fn claims_by_itself(&self) -> bool {
        self.claiming && self.by_hand.is_none()
    }

    /// What to do about claiming.
    pub(super) fn next_claim(&mut self, now: Duration, free: usize) -> Next {
        if !self.claims_by_itself() {
            return Next::WaitUntil(Duration::MAX);
        }
        let later = now + self.assignment.options.poll_interval;
        match self.alone.gate(now, self.in_flight()) {
            Gate::Nothing(until) => Next::WaitUntil(until),
            Gate::One if free == 0 => Next::WaitUntil(later),
            Gate::One => self.schedule.held(now).map_or(Next::Claim, Next::WaitUntil),
            Gate::Everything => match self.schedule.next(now, free) {
                Next::Claim if !self.alone.may_claim_everything() => Next::WaitUntil(later),
                next => next,
            },
        }
    }

    /// Whether a turn that writes completions may claim too.
    pub(super) fn claims_along(&mut self, now: Duration, free: usize) -> bool {
        self.claims_by_itself()
            && self.schedule.claims_along(now, free)
            && self.alone.may_claim_everything()
    }

    /// Claims: everything, or the delivery that is to run alone.
    pub(super) async fn claim(&mut self) {
        let searches = self.alone.begin_search();
        self.turn(Aim::Claim).await;
        let now = self.engine.clock.monotonic();
        if searches && self.alone.end_search(self.ledger.active(), now) {
            self.schedule.wake();
        }
    }

    /// Whether completions are written now, with a turn of their own if need be.
    pub(super) fn flush_due(&self, now: Duration, free: usize) -> bool {
        // When no slot is at work, nothing can join the group but what a wake-up brings.
        let is_complete = self.in_slots == 0 && !self.waits_for_wake(now, free);
        !self.completions.is_empty() && (is_complete || self.completions.is_due(now))
    }

    /// Whether completions are better sent with the claim of the next wake-up: no key waits for
    /// them, no handler has reached its own limit, and slots are plenty.
    fn waits_for_wake(&self, now: Duration, free: usize) -> bool {
        self.claims_by_itself()
            && free * 2 >= self.assignment.options.concurrency
            && self.schedule.expects_wake(now)
            && self.completions.iter().all(|pending| {
                let fills = |run| self.ledger.fills_its_handler(run);
                pending.completed.lease.key.is_none() && !pending.waits.is_some_and(fills)
            })
    }
}
