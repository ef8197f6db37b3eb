//! The dispatcher's session: opening, losing and closing it, and what happens to its runs when its
//! lease is not renewed. How long a lease is trusted, `trust` tells.
//!
//! # What each failure does
//!
//! - *Renewal not answered*: it is sent again with the next turn; past the deadline the handlers
//!   are cancelled. The session may still live, so their ends are settled, not forgotten; the first
//!   ones in a row cost no attempt.
//! - *A statement hangs*: the deadline passes all the same; its answer is waited for, since it may
//!   still take effect.
//! - *Session lost*: its leases are no more. Its runs become orphans: they keep their slots, and
//!   their key waits for them in this process, so that no run ever meets its own retry.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use super::pump::Pump;
use super::reports;
use crate::cancel::Cancel;
use crate::clock::Timestamp;
use crate::handler_id::HandlerId;
use crate::observe::Stage;
use crate::reports::session_owner;
use crate::store::{AfterCrash, EventStore, SessionRequest};

impl Pump {
    /// Past the local deadline the leases may be somebody else's: what runs is cancelled.
    pub(super) fn expire(&mut self, now: Duration) {
        if self.ledger.active() > 0 && self.trust.expires(now) {
            self.cancel.token.cancel();
            self.cancel = Cancel::default();
        }
    }

    /// When to cancel what runs.
    pub(super) fn deadline(&self) -> Duration {
        if self.ledger.active() > 0 {
            self.trust.deadline()
        } else {
            Duration::MAX
        }
    }

    /// Waits for an answer of the store, however long that takes, and meanwhile keeps the local
    /// deadline and the stop's: a statement that hangs must not leave handlers running under a
    /// lease that ended, or past their share of a stop.
    pub(super) async fn answered<T>(&mut self, statement: impl Future<Output = T>) -> T {
        let mut statement = pin!(statement);
        // A store that answers at once costs no timer.
        let first =
            std::future::poll_fn(|context| Poll::Ready(statement.as_mut().poll(context))).await;
        if let Poll::Ready(answer) = first {
            return answer;
        }
        self.report_flights();
        let alarm = self.trust.alarm().clone();
        let stop = self.stop_now.clone();
        let mut stopped = stop.is_cancelled();
        loop {
            let at = self.deadline();
            let expires = at < Duration::MAX;
            let left = at.saturating_sub(self.engine.clock.monotonic());
            let deadline = self
                .engine
                .clock
                .sleep(if expires { left } else { Duration::ZERO });
            tokio::select! {
                biased;
                answer = &mut statement => return answer,
                () = alarm.changed() => self.heed_alarm(),
                () = stop.cancelled(), if !stopped => {
                    stopped = true;
                    self.cancel_for_stop();
                }
                () = deadline, if expires => self.expire(at),
            }
        }
    }

    pub(super) async fn open_session(&mut self) {
        let now = match self.engine.asked_now().await {
            Ok(now) => now,
            Err(error) => return self.store_failed(Stage::Claim, error),
        };
        let options = &self.assignment.options;
        let sent = self.engine.clock.monotonic();
        let handlers = self.assignment.handlers.iter();
        let handlers = handlers.map(|(spec, _)| spec.id.clone()).collect();
        let owner = session_owner(self.engine.worker_id(), self.engine.chance.bits());
        let engine = self.engine.clone();
        let delay = move |handler: &HandlerId, attempts| engine.after_crash(handler, attempts);
        let mut request = SessionRequest::new(owner, handlers, options.lease, now)
            .after_crash(AfterCrash::new(delay));
        request.steady = Timestamp::EPOCH.after(sent);
        request.siblings = self.assignment.siblings;
        request.alarm = self.trust.begin();
        let opened = self.engine.store.open_session(&request).await;
        if self.by_hand.is_none() {
            let owner = opened.is_ok().then_some(request.owner);
            self.shared.roster.enter(self.assignment.number, owner);
        }
        match opened {
            Ok(session) => {
                self.session = Some(session);
                self.renewed(sent, 0);
                self.schedule.wake();
                self.store.succeeded();
            }
            Err(error) => self.store_failed(Stage::Claim, error),
        }
    }

    /// A renewal that was sent at `sent`, when the alarm had rung so often, has been answered.
    pub(super) fn renewed(&mut self, sent: Duration, rings: u64) {
        self.trust.renewed(sent, rings);
        self.slots.desk.set_valid_until(self.trust.valid_until());
    }

    /// Takes in what the store has told about the session between two answers.
    pub(super) fn heed_alarm(&mut self) {
        self.trust.heed_alarm(self.engine.clock.monotonic());
        self.slots.desk.set_valid_until(self.trust.valid_until());
    }

    /// The store says that the session is no more.
    pub(super) fn session_lost(&mut self) {
        self.session = None;
        // Before runs end, which would start them.
        self.held.clear();
        self.cancel.token.cancel();
        self.cancel = Cancel::default();
        let observers = &self.engine.clone().observers;
        for pending in self.completions.lost() {
            reports::lost(observers, pending.info());
            if let Some(run) = pending.waits {
                self.end_run(run);
            }
        }
        for pending in self.failures.lost() {
            if !pending.told_lost {
                reports::lost(observers, pending.info());
            }
            self.end_run(pending.run);
        }
        self.finished.clear();
        self.ledger.orphan_all();
    }

    /// Hands back what the session holds and ends it.
    pub(super) async fn close(&mut self) {
        let Some(session) = self.session.take() else {
            return;
        };
        if let Err(error) = self
            .engine
            .store
            .close_session(session, self.engine.now())
            .await
        {
            self.engine.observers.failure(Stage::Stop, &error);
        }
    }
}
