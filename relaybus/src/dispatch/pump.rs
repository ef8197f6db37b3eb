//! The pump: the one task of a dispatcher that talks to the store.
//!
//! It owns the session, so its statements go one after another. Each round it collects what the
//! slots report, settles failures, and takes a turn when one is due: completions to write, a
//! renewal, or a claim. While there is nothing to do it sleeps until the next thing it knows
//! of, or a wake-up.
//!
//! Its state is in owned parts, each with the rules about it: [`Completions`], [`Failures`],
//! [`Trust`], [`Backoff`], [`Schedule`], [`Ledger`] and [`Alone`]. What it does with them is in
//! `claiming`, `turn`, `key_order`, `outcomes`, `settling` and `lease`.
//!
//! # Invariants
//!
//! - *Nothing is forgotten*: a completion or a failure stays here until the store has answered it.
//!   A lost answer is repeated; every statement can be.
//! - *Order*: the next delivery of a strict run goes to a slot only after the turn that completed
//!   the one before was answered. Completions go out before failures, because a failure may stand
//!   behind them in its run.
//! - *In doubt goes first*: a settlement whose answer was lost is sent again before anything else.
//!   A turn in between would record as held what the lost settlement gave back, and a takeover
//!   after a crash would charge what never ran.
//! - *Trust ends early*: the local deadline is counted from before the renewal was sent. After it
//!   nothing starts, and what runs is cancelled.
//! - *A lost session is lost*: its runs become orphans. They keep their slots and block their key
//!   until they have ended; their results are dropped, for their leases are no more.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Phase;
use super::alone::Alone;
use super::assignment::Assignment;
use super::backoff::{self, Backoff};
use super::company::{Activity, Company};
use super::completions::Completions;
use super::failures::Failures;
use super::ledger::{Ending, Ledger, Running};
use super::overdue;
use super::schedule::{Aim, Left, Next, Schedule};
use super::shared::Shared;
use super::slots::{Report, Slots};
use super::trust::Trust;
use crate::cancel::Cancel;
use crate::engine::{Engine, Wake};
use crate::error::Error;
use crate::observe::Stage;
use crate::registry::States;
use crate::store::{AnySession, HandlerSlots, Lease, Run};

/// The state of a dispatcher.
pub(crate) struct Pump {
    pub(super) engine: Arc<Engine>,
    pub(super) shared: Arc<Shared>,
    pub(super) assignment: Arc<Assignment>,
    wake: Wake,
    pub(super) slots: Slots,
    /// Jobs that slots have not finished.
    pub(super) in_slots: usize,
    pub(super) session: Option<AnySession>,
    pub(super) trust: Trust,
    /// Cancels what runs for the session.
    pub(super) cancel: Cancel,
    pub(super) schedule: Schedule,
    pub(super) alone: Alone,
    pub(super) ledger: Ledger,
    pub(super) completions: Completions,
    pub(super) failures: Failures,
    /// Leases that ended without a statement of the session: the next turn tells the store.
    pub(super) finished: Vec<Lease>,
    /// Runs that were claimed and wait for an orphan of their key.
    pub(super) held: Vec<Run>,
    /// After the store failed.
    pub(super) store: Backoff,
    /// After an attempt had no transaction.
    pub(super) transactions: Backoff,
    /// When to look for the sessions of dead workers again.
    pub(super) sweep_at: Duration,
    /// Something in flight is listed as overdue.
    is_overdue: bool,
    /// Whether runs go on: false once the dispatcher stops.
    pub(super) claiming: bool,
    /// What a batch by hand has come to. Then claims do not go by the schedule.
    pub(super) by_hand: Option<ByHand>,
    flights: Option<watch::Sender<usize>>,
    /// Called when a stop has waited long enough for handlers.
    pub(super) stop_now: CancellationToken,
    // Memory that is used again.
    pub(super) reports: Vec<Report>,
    pub(super) claimable: Vec<HandlerSlots>,
    pub(super) ending: Ending,
}

/// What a batch by hand has come to.
#[derive(Debug, Default)]
pub(super) struct ByHand {
    /// Attempts that have ended.
    pub(super) ended: usize,
    /// What its claim left behind.
    pub(super) left: Left,
    /// The error that ends it.
    pub(super) fault: Option<Error>,
}

impl Pump {
    /// A dispatcher in this company.
    pub(crate) fn new(
        engine: Arc<Engine>,
        states: &Arc<States>,
        shared: Arc<Shared>,
        company: &Company,
        assignment: Arc<Assignment>,
    ) -> Self {
        let options = &assignment.options;
        let wake = Wake::default();
        Self {
            slots: Slots::start(&engine, states, options.concurrency),
            in_slots: 0,
            session: None,
            trust: Trust::new(options.lease),
            cancel: Cancel::default(),
            schedule: Schedule::new(options.batch(), options.poll_interval),
            alone: Alone::new(company.join(wake.clone()), options.lease),
            ledger: Ledger::new(&assignment),
            completions: Completions::new(options),
            failures: Failures::default(),
            finished: Vec::new(),
            held: Vec::new(),
            store: Backoff::default(),
            transactions: Backoff::default(),
            sweep_at: Duration::ZERO,
            is_overdue: false,
            claiming: true,
            by_hand: None,
            flights: None,
            stop_now: CancellationToken::new(),
            reports: Vec::new(),
            claimable: Vec::new(),
            ending: Ending::default(),
            engine,
            shared,
            assignment,
            wake,
        }
    }

    /// Also tells how many deliveries are in flight, for a stop that has to give up.
    pub(crate) fn reporting(mut self, flights: watch::Sender<usize>) -> Self {
        self.flights = Some(flights);
        self
    }

    /// Calling it cancels what runs, even while the store does not answer.
    pub(crate) fn stop_now(&self) -> CancellationToken {
        self.stop_now.clone()
    }

    /// Works until the phase says stop and nothing is in flight any more.
    pub(crate) async fn run(mut self, mut phase: watch::Receiver<Phase>) {
        let wake = self.wake.clone();
        let _hears = self.engine.dispatchers.add(Arc::new(move || wake.wake()));
        loop {
            match *phase.borrow_and_update() {
                Phase::Running => {}
                Phase::Draining => self.stop_claiming(),
                Phase::Cancelling => {
                    self.stop_claiming();
                    self.cancel_for_stop();
                }
            }
            self.collect();
            if !self.claiming {
                self.report_flights();
            }
            if !self.claiming && self.in_flight() == 0 {
                break;
            }
            if let Some(until) = self.step().await {
                self.rest(until, &mut phase).await;
            }
        }
        self.close().await;
    }

    async fn rest(&mut self, until: Duration, phase: &mut watch::Receiver<Phase>) {
        let wait = until.saturating_sub(self.engine.clock.monotonic());
        tokio::select! {
            biased;
            () = self.slots.desk.reported() => {}
            () = self.trust.alarm().changed() => {}
            () = self.wake.woken() => {}
            _ = phase.changed() => {}
            () = self.engine.clock.sleep(wait) => {}
        }
    }

    /// Does the next thing that is due, or says until when there is nothing.
    pub(super) async fn step(&mut self) -> Option<Duration> {
        let now = self.engine.clock.monotonic();
        self.look_around(now);
        if now < self.store.until() {
            return Some(self.store.until().min(self.deadline()));
        }
        if self.session.is_none() {
            // A bus that stops needs no new session: what it holds belongs to the lost one.
            if self.claiming {
                self.open_session().await;
                return None;
            }
            return Some(now + self.assignment.options.poll_interval);
        }
        if self.settles_first().await {
            return None;
        }
        let sweeps = self.claims_by_itself() && now >= self.sweep_at;
        if sweeps {
            // What a dead worker leaves is claimed with the look that finds it.
            self.schedule.wake();
        }
        let free = self.free_with_turn();
        let next = self.next_claim(now, free);
        let flushes = self.flush_due(now, free);
        if next == Next::Claim || (flushes && self.claims_along(now, free)) {
            self.claim().await;
            return None;
        }
        if flushes || sweeps || now >= self.trust.renew_at() {
            self.turn(Aim::Settle).await;
            return None;
        }
        let mut until = self.trust.renew_at().min(self.completions.due_at());
        if self.claims_by_itself() {
            until = until.min(self.sweep_at);
        }
        if let Next::WaitUntil(at) = next {
            until = until.min(at);
        }
        Some(until.min(self.deadline()))
    }

    /// Takes in what has changed without an answer of the store.
    fn look_around(&mut self, now: Duration) {
        if self.wake.take() {
            self.schedule.woken(now);
        }
        if self.trust.is_told_something() {
            self.heed_alarm();
        }
        self.expire(now);
        self.alone.tell(if self.ledger.active() > 0 {
            Activity::Busy
        } else {
            Activity::Idle
        });
        self.alone.let_others_go_on(now);
    }

    /// Sends what goes before everything else: settlements, and the turn that one of them waits for.
    /// Whether there was any.
    async fn settles_first(&mut self) -> bool {
        if self.failures.are_doubted() {
            self.turn(Aim::Settle).await;
        } else if !self.failures.are_pending() {
            return false;
        } else if self.completions.is_empty() || self.failures.are_in_doubt() {
            self.settle_failures().await;
        } else {
            self.turn(Aim::Settle).await;
        }
        true
    }

    /// Runs, completions and failures that have not come to their end.
    pub(super) fn in_flight(&self) -> usize {
        let unanswered = self.completions.len() + self.failures.len();
        unanswered + self.ledger.active() + self.held.len()
    }

    pub(super) fn store_failed(&mut self, stage: Stage, error: Error) {
        self.engine.observers.failure(stage, &error);
        self.engine.store_answers.failed();
        if let Some(batch) = &mut self.by_hand {
            batch.fault = Some(error);
        }
        let (now, longest) = (self.engine.clock.monotonic(), self.longest_wait());
        if let Some(until) = self.store.failed(now, longest) {
            self.schedule.hold(until);
        }
    }

    pub(super) fn store_answered(&mut self) {
        self.store.succeeded();
        self.engine
            .store_answers
            .answered(self.engine.clock.monotonic());
    }

    /// Longest wait after failures in a row. After an alarm there is not much time to be heard.
    pub(super) fn longest_wait(&self) -> Duration {
        if self.trust.is_alarmed() {
            2 * backoff::FIRST
        } else {
            self.assignment.options.poll_interval
        }
    }

    pub(super) fn stop_claiming(&mut self) {
        self.claiming = false;
        self.alone.open(self.engine.clock.monotonic());
        self.slots.desk.drain();
        // Never started: closing the session hands them back.
        self.held.clear();
    }

    pub(super) fn cancel_for_stop(&mut self) {
        self.cancel.stop();
    }

    /// Reports handlers that have run for long, and remembers which they are.
    pub(super) fn report_overdue(&mut self, now: Duration) {
        let overdue = overdue::report(&mut self.ledger, &self.engine, now);
        // A batch by hand has its caller, who waits for it.
        if self.by_hand.is_none() {
            self.is_overdue = !overdue.is_empty();
            self.shared.overdue.replace(self.assignment.number, overdue);
        }
    }

    /// A run has ended, or the dispatcher has.
    pub(super) fn forget_overdue(&mut self, ended: Option<&Running>) {
        if self.is_overdue {
            self.shared.overdue.forget(self.assignment.number, ended);
        }
    }

    /// Tells how many deliveries are in flight, for the report of a stop that gives up.
    pub(super) fn report_flights(&self) {
        if let Some(flights) = &self.flights {
            // A run that waits for a completion or a settlement is in the ledger; a chained
            // one has gone on.
            let chained = self
                .completions
                .iter()
                .filter(|pending| pending.waits.is_none())
                .count();
            flights.send_replace(self.ledger.running_deliveries() + chained);
        }
    }
}

/// A dispatcher that is dropped in the middle drops its handlers: what they spawned hears of it.
impl Drop for Pump {
    fn drop(&mut self) {
        self.shared.roster.leave(self.assignment.number);
        self.forget_overdue(None);
        if self.ledger.active() > 0 {
            self.cancel_for_stop();
        }
    }
}
