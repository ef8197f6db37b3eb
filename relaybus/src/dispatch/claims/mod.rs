//! Decides when a dispatcher claims and sweeps, and what it claims.
//!
//! This file has the timing, and the events that change it. `plan` builds a claim and learns from its response, `load`
//! tells the store what to give to other workers, and `idle` answers the callers that wait until nothing is due.

mod idle;
mod load;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) use self::plan::Sent;
use super::Context;
use super::backoff::Backoff;
use super::claim_timer::{ClaimTimer, Next};
use super::completions::Completions;
use super::failures::PendingFailure;
use super::idle_check::IdleCheck;
use super::in_flight::{ActiveRun, Freed, Subject};
use super::planner::{Offer, Planner};
use super::poison::Gate;
use super::runs::Runs;
use crate::clock::Timestamp;
use crate::error::Error;
use crate::event::HandlerId;
use crate::store::{Lease, Verdict};

/// The longest postponement that gets a claim of its own. A poll adds little to a longer wait.
const MAX_TIMED_WAIT: Duration = Duration::from_secs(10);
/// Due times are rounded up to this many milliseconds, which limits the additional claims to 100 per second.
const STEP_MILLIS: u64 = 10;

pub(super) struct Claims {
    cx: Arc<Context>,
    timer: ClaimTimer,
    planner: Planner,
    /// When to sweep for the sessions of dead workers again.
    sweep_at: Duration,
    /// When short postponements become due, on the monotonic clock.
    due_times: BTreeSet<(Duration, HandlerId)>,
    /// The backoff after the store could not provide a handler's transaction.
    transactions: Backoff,
    /// Until when each lane of each handler is left to other workers. The key is the handler's index and the lane.
    declined: BTreeMap<(usize, u8), Duration>,
    has_lanes: bool,
    idle: IdleCheck,
    /// Exists only in a manual run, which replaces it for each claim.
    pub(super) round: Option<Round>,
    // Buffers that are reused to avoid allocations.
    offers: Vec<Offer>,
    freed: Freed,
}

/// The progress of one round of a manual run, which is one claim and the attempts of its deliveries.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The number of attempts that have finished.
    pub(super) ended: usize,
    /// Whether more deliveries may be due after the round's claim.
    pub(super) has_more: bool,
    /// The error that ends the round.
    pub(super) fault: Option<Error>,
}

impl Claims {
    pub(super) fn new(cx: Arc<Context>) -> Self {
        // Waiting for a group of free slots would leave a part of a global limit unused.
        let refill: usize =
            (cx.assignment.limited.as_ref()).map_or(cx.options().claim_limit(), |_| 1);
        Self {
            timer: ClaimTimer::new(refill, cx.options().poll_interval),
            planner: Planner::new(std::iter::empty(), Arc::default()),
            sweep_at: Duration::ZERO,
            due_times: BTreeSet::new(),
            transactions: Backoff::default(),
            declined: BTreeMap::new(),
            has_lanes: false,
            idle: IdleCheck::default(),
            round: None,
            offers: Vec::new(),
            freed: Freed::default(),
            cx,
        }
    }

    /// Applies the wake-ups, and the waits that have ended.
    pub(super) fn take_wake_ups(&mut self, now: Duration, runs: &mut Runs) {
        if self.cx.wake.take() {
            self.timer.woken(now);
            match self.cx.wake.take_handlers() {
                Some(named) => named.iter().for_each(|one| self.planner.wake(Some(one))),
                None => {
                    self.planner.wake(None);
                    self.take_idle_requests();
                }
            }
        }
        let mut filled = runs.filling.expire(now);
        if filled.any(|handler| runs.in_flight.may_have_more(handler)) {
            self.timer.wake();
        }
        while self.next_due_time() <= now
            && let Some((_, handler)) = self.due_times.pop_first()
        {
            self.planner.wake(Some(&handler));
            self.timer.wake();
        }
    }

    fn next_due_time(&self) -> Duration {
        self.due_times.first().map_or(Duration::MAX, |due| due.0)
    }

    /// When the next sweep or postponed delivery is due.
    pub(super) fn deadline(&self) -> Duration {
        match self.cx.assignment.is_manual {
            true => self.next_due_time(),
            false => self.next_due_time().min(self.sweep_at),
        }
    }

    /// Returns whether a sweep is due. Sweeps continue during a shutdown, because other workers may take a silent one for dead.
    pub(super) fn prepare_sweep(&mut self, now: Duration) -> bool {
        let sweeps = !self.cx.assignment.is_manual && now >= self.sweep_at;
        if sweeps {
            // Claim a dead worker's deliveries in the same store call as the sweep that frees them.
            self.timer.wake();
        }
        sweeps
    }

    /// Makes the next dispatch cycle sweep.
    pub(super) fn sweep_next(&mut self) {
        self.sweep_at = Duration::ZERO;
    }

    /// Whether the timer drives claiming. It does not during shutdown or in a manual run.
    fn claims_by_itself(&self) -> bool {
        self.cx.board.is_claiming() && !self.cx.assignment.is_manual
    }

    /// What to do about claiming.
    pub(super) fn next_claim(
        &mut self,
        now: Duration,
        free: usize,
        unfinished: usize,
        runs: &mut Runs,
    ) -> Next {
        if !self.claims_by_itself() {
            return Next::WaitUntil(Duration::MAX);
        }
        let later = now + self.cx.options().poll_interval;
        if let Some(budget) = &runs.budget
            && runs.poison.waits()
            && budget.opens_at(later).is_some()
        {
            // The process's other handlers must not wait for this one's rate.
            runs.poison.open(now);
        }
        self.timer.has_work_ahead = runs.in_flight.has_work_ahead(self.cx.options().concurrency);
        match runs.poison.gate(now, unfinished) {
            Gate::Nothing(until) => Next::WaitUntil(until),
            Gate::One if free == 0 => Next::WaitUntil(later),
            Gate::One => self.timer.held(now).map_or(Next::Claim, Next::WaitUntil),
            Gate::Everything => match self.timer.next(now, free) {
                Next::Claim if !runs.poison.may_claim_everything() => Next::WaitUntil(later),
                next => next,
            },
        }
    }

    /// Whether a dispatch cycle that writes completions may also claim.
    pub(super) fn claims_along(&mut self, now: Duration, free: usize, runs: &mut Runs) -> bool {
        self.claims_by_itself()
            && self.timer.claims_along(now, free)
            && runs.poison.may_claim_everything()
    }

    /// Whether pending completions should be written now, even if that takes a dispatch cycle of its own.
    pub(super) fn flush_due(
        &self,
        now: Duration,
        free: usize,
        runs: &Runs,
        pending: &Completions,
    ) -> bool {
        // When no slot is at work, nothing can join the group but what a wake-up brings.
        let is_complete = runs.are_slots_idle() && !self.waits_for_wake(now, free, runs, pending);
        !pending.is_empty() && (is_complete || pending.is_due(now))
    }

    /// Whether pending completions should wait to be sent with the claim of the next wake-up. They wait only if no key
    /// is blocked by them, no handler is at its own limit, and at least half of the slots are free.
    fn waits_for_wake(&self, now: Duration, free: usize, runs: &Runs, all: &Completions) -> bool {
        self.claims_by_itself()
            && self.idle.callers.is_empty()
            && free * 2 >= self.cx.options().concurrency
            && self.timer.expects_wake(now)
            && all.iter().all(|pending| {
                let fills = |run| runs.in_flight.fills_its_handler(run);
                pending.completed.lease.key.is_none() && !pending.waits.is_some_and(fills)
            })
    }

    /// Lets the next claim search for the deliveries of every handler again.
    pub(super) fn wake_handlers(&mut self) {
        self.planner.wake(None);
    }

    pub(super) fn claim_soon(&mut self) {
        self.timer.wake();
    }

    /// Claims nothing before `until`.
    pub(super) fn hold(&mut self, until: Duration) {
        self.timer.hold(until);
    }

    pub(super) fn session_opened(&mut self) {
        self.idle.changed();
        self.timer.wake();
    }

    /// Records an error of the store, which ends the round of a manual run.
    pub(super) fn store_failed(&mut self, error: Error) {
        self.idle.changed();
        if let Some(round) = &mut self.round {
            round.fault = Some(error);
        }
    }

    pub(super) fn attempt_ended(&mut self) {
        self.idle.changed();
        if let Some(round) = &mut self.round {
            round.ended += 1;
        }
    }

    pub(super) fn transaction_committed(&mut self) {
        self.transactions.succeeded();
    }

    /// Handles a handler that could not run because the store could not open its transaction. The dispatcher's own
    /// statements may still succeed, so completions continue. Claims for transactional handlers back off until a transaction commits.
    pub(super) fn no_transaction(&mut self, lease: &Lease, error: Error, max_backoff: Duration) {
        if let Some(round) = &mut self.round {
            round.fault = Some(error);
        }
        if self.cx.engine.transactions.has_failed() {
            self.decline(lease);
        }
        if let Some(until) = self.transactions.failed(self.cx.monotonic(), max_backoff) {
            self.timer.wake_at(until);
        }
    }

    /// Claims for the slot and the key that a run has freed.
    pub(super) fn run_ended(&mut self, run: usize, ended: &ActiveRun, runs: &mut Runs) {
        let (slots, now) = (runs.in_flight.used_by(ended.handler), || {
            self.cx.monotonic()
        });
        (self.planner.shares).run_ended(ended.handler, slots, ended.began, now);
        if matches!(ended.subject, Subject::Key(..)) {
            // The key's next delivery may be in a queue.
            self.planner.wake(Some(&ended.spec.id));
        } else {
            self.planner.reopen(&ended.spec.id);
        }
        if runs.in_flight.makes_room(ended) {
            self.timer.made_room();
        }
        if runs.poison.ended(run, now) {
            // Much may have come meanwhile.
            self.timer.wake();
        }
    }

    /// Claims for a key that a chained run has blocked until its completion was stored. The run's slot was free before.
    pub(super) fn key_freed(&mut self, handler: &HandlerId, runs: &Runs) {
        if !runs.in_flight.needs_no_claim_after(handler) {
            self.timer.made_room();
        }
        self.planner.wake(Some(handler));
    }

    /// Prepares for the next claim of a delivery whose settlement the store has answered.
    pub(super) fn settled(&mut self, failure: &PendingFailure) {
        let handler = &failure.settlement.lease.handler;
        self.idle.changed();
        match failure.settlement.verdict {
            Verdict::Release => {
                self.planner.rewind(Some(handler));
                self.timer.made_room();
            }
            Verdict::Join { .. } => {
                self.planner.rewind(Some(handler));
                self.timer.wake();
                if let Some(round) = &mut self.round {
                    round.has_more = true;
                }
            }
            // Another worker may be better able to run it, so this one does not hurry.
            Verdict::Postpone { due_at, .. } if !failure.is_requested => {
                self.planner.wake(Some(handler));
                // A delivery that a rate limit holds back has no report.
                if failure.left_to.is_none() && failure.report.is_some() {
                    self.idle.postponed_until = self.idle.postponed_until.max(due_at);
                }
            }
            Verdict::Reschedule { due_at, .. } | Verdict::Postpone { due_at, .. } => {
                self.planner.wake(Some(handler));
                self.planner
                    .expect_retry(handler, due_at, self.cx.engine.time.now());
                // Retries wait for a poll, so that a broken worker does not use up attempts before another takes over.
                if failure.is_requested {
                    self.claim_when_due(handler, due_at);
                }
            }
            Verdict::DeadLetter { .. } => self.planner.wake(Some(handler)),
        }
    }

    /// Records that the dispatcher has postponed a delivery before it started.
    pub(super) fn postponed(&mut self, handler: &HandlerId, due_at: Timestamp) {
        self.claim_when_due(handler, due_at);
        self.idle.postponed_until = self.idle.postponed_until.max(due_at);
    }

    /// Claims when a short postponement becomes due, instead of at the next poll.
    fn claim_when_due(&mut self, handler: &HandlerId, due_at: Timestamp) {
        let wait: Duration = due_at.since(self.cx.engine.time.now());
        if wait <= MAX_TIMED_WAIT {
            let at: Duration = self.cx.monotonic() + wait;
            let millis: u64 = u64::try_from(at.as_millis()).unwrap_or(0) + 1;
            let at: Duration = Duration::from_millis(millis.next_multiple_of(STEP_MILLIS));
            self.due_times.insert((at, handler.clone()));
        }
    }
}
