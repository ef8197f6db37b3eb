//! Opens and closes the dispatcher's session, sends its statements, and enforces its lease. The
//! local deadline is computed in `lease_deadline`.
//!
//! # Failure handling
//!
//! - *A renewal gets no response*: the next dispatch cycle repeats it. Once the local deadline passes, the handlers are
//!   cancelled. The session may still be alive, so their deliveries are settled as usual, and the first few consecutive
//!   lease losses do not count toward the attempt limit.
//! - *A statement hangs*: the deadline still applies. The dispatcher keeps waiting for the response, because the
//!   statement may yet take effect.
//! - *The session is lost*: its leases are gone and its runs become orphans. An orphan keeps its slot and blocks its
//!   key in this process until it ends, so a delivery never overlaps with its own retry here.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use super::Context;
use super::backoff::{self, Backoff};
use super::claims::Claims;
use super::completions::Completions;
use super::lease_deadline::LeaseDeadline;
use super::planner::narrow_limits;
use super::runs::Runs;
use crate::clock::Timestamp;
use crate::engine::{DispatcherOptions, HandlerSpec};
use crate::error::{Error, Result};
use crate::event::HandlerId;
use crate::observe::Stage;
use crate::reports::session_owner;
use crate::store::{
    AfterCrash, SessionRequest, SessionWaker, Settled, Settlement, StoreSession, Turn, TurnRequest,
};

pub(super) struct Session {
    cx: Arc<Context>,
    store: Option<Box<dyn StoreSession>>,
    lease: LeaseDeadline,
    /// The backoff after a failed store call.
    backoff: Backoff,
}

impl Session {
    pub(super) fn new(cx: Arc<Context>) -> Self {
        Self {
            store: None,
            lease: LeaseDeadline::new(cx.options().lease),
            backoff: Backoff::default(),
            cx,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.store.is_some()
    }

    pub(super) fn lease(&self) -> &LeaseDeadline {
        &self.lease
    }

    /// The end of the backoff, before which the dispatcher does not call the store.
    pub(super) fn backs_off_until(&self) -> Duration {
        self.backoff.until()
    }

    /// Returns the name of the session, if it could be opened.
    pub(super) async fn open(&mut self, claims: &mut Claims) -> Option<String> {
        let now = match self.cx.engine.time.asked_now().await {
            Ok(now) => now,
            Err(error) => {
                self.failed(Stage::Claim, error, claims);
                return None;
            }
        };
        let options = self.cx.options();
        let sent = self.cx.monotonic();
        let specs = self.cx.assignment.handlers.iter().map(|(spec, _)| spec);
        let ids = |is_wanted: fn(&HandlerSpec) -> bool| -> Vec<HandlerId> {
            let wanted = specs.clone().filter(|spec| is_wanted(spec));
            wanted.map(|spec| spec.id.clone()).collect()
        };
        let owner = session_owner(self.cx.engine.worker_id(), self.cx.engine.chance.bits());
        let mut request = SessionRequest::new(owner, ids(|_| true), options.lease, now)
            .after_crash(self.after_crash());
        request.monotonic = Timestamp::EPOCH.after(sent);
        request.scheduled = ids(HandlerSpec::is_scheduled);
        request.transactional = ids(|spec| spec.transactional);
        request.parking = ids(HandlerSpec::parks);
        claims.reset_planner();
        request.sweep_interval = (!self.cx.assignment.is_manual).then_some(options.poll_interval);
        request.has_global_limit = self.cx.assignment.limited.is_some();
        request.siblings = self.cx.assignment.siblings;
        request.alarm = self.lease.begin();
        request.waker = (!self.cx.assignment.is_manual).then(|| self.waker());
        let opened = self.cx.engine.store.outbox().open_session(&request).await;
        let owner: Option<String> = opened.is_ok().then_some(request.owner);
        if !self.cx.assignment.is_manual {
            let sessions = &self.cx.shared.bus_sessions;
            sessions.enter(self.cx.assignment.number, owner.clone());
        }
        match opened {
            Ok(session) => {
                self.store = Some(session);
                self.renewed(sent, 0);
                claims.session_opened();
                self.backoff.succeeded();
            }
            Err(error) => self.failed(Stage::Claim, error, claims),
        }
        owner
    }

    /// The rules for the deliveries that this dispatcher takes over.
    fn after_crash(&self) -> AfterCrash {
        let (engine, options) = (self.cx.engine.clone(), self.cx.options());
        let delay = move |handler: &HandlerId, attempts| engine.after_crash(handler, attempts);
        let mut rules: AfterCrash = AfterCrash::new(delay);
        // The dead session may have had more than a limited handler's part of the bytes.
        let bytes = match self.cx.assignment.limited {
            Some(_) => self.cx.engine.options.dispatcher.bytes_in_flight,
            None => options.bytes_in_flight,
        };
        for spec in self.cx.engine.handlers.by_id.values() {
            let (longest, room): (usize, usize) = match &spec.batch {
                Some(batch) => narrow_limits(batch.size, options.run_length, bytes),
                // Only these start a delivery before the previous completion is durable.
                None if spec.is_chained() && !spec.transactional => {
                    (options.run_length, usize::MAX)
                }
                None => (0, 0),
            };
            rules = rules.with_handler(spec.id.clone(), spec.retry.attempts, longest, room);
            if spec.claims_ahead() {
                let all: &DispatcherOptions = &self.cx.engine.options.dispatcher;
                let sessions: usize = if spec.global.are_set() {
                    1
                } else {
                    all.sessions
                };
                rules =
                    rules.claiming_ahead(&spec.id, spec.slots(all.concurrency).div_ceil(sessions));
            } else if spec.global.key_rate.is_some() {
                rules = rules.claiming_ahead(&spec.id, 0);
            }
        }
        rules
    }

    fn waker(&self) -> SessionWaker {
        let wake = self.cx.wake.clone();
        let wake_for = move |handler: &HandlerId| wake.wake_for(handler);
        SessionWaker::new(wake_for, self.cx.engine.wake_dispatchers.clone())
    }

    /// Makes a dispatch cycle. [`Error::SessionLost`] leaves the dispatcher without a session.
    pub(super) async fn turn(
        &mut self,
        request: &TurnRequest<'_>,
        runs: &mut Runs,
        pending: &Completions,
    ) -> Result<Turn> {
        let mut store = self.store.take().ok_or(Error::SessionLost)?;
        let answer = self.answered(store.turn(request), runs, pending).await;
        self.store = (!matches!(answer, Err(Error::SessionLost))).then_some(store);
        answer
    }

    /// Writes settlements. [`Error::SessionLost`] leaves the dispatcher without a session.
    pub(super) async fn settle(
        &mut self,
        settlements: &[Settlement],
        runs: &mut Runs,
        pending: &Completions,
    ) -> Result<Vec<Settled>> {
        let mut store = self.store.take().ok_or(Error::SessionLost)?;
        let statement = store.settle(settlements, self.cx.engine.time.now());
        let answer = self.answered(statement, runs, pending).await;
        self.store = (!matches!(answer, Err(Error::SessionLost))).then_some(store);
        answer
    }

    /// Waits without a timeout for the store's response, while still enforcing the lease deadline and the shutdown
    /// deadline. A statement that hangs must not keep handlers running past either.
    async fn answered<T>(
        &mut self,
        statement: impl Future<Output = T>,
        runs: &mut Runs,
        pending: &Completions,
    ) -> T {
        let mut statement = pin!(statement);
        // A store that answers at once costs no timer.
        let first =
            std::future::poll_fn(|context| Poll::Ready(statement.as_mut().poll(context))).await;
        if let Poll::Ready(answer) = first {
            return answer;
        }
        runs.report_flights(pending);
        let alarm = self.lease.alarm().clone();
        let stop = self.cx.stop_now.clone();
        let mut stopped = stop.is_cancelled();
        loop {
            let at = self.deadline(runs);
            let expires = at < Duration::MAX;
            let left = at.saturating_sub(self.cx.monotonic());
            let left = if expires { left } else { Duration::ZERO };
            let deadline = self.cx.engine.clock.sleep(left);
            tokio::select! {
                biased;
                answer = &mut statement => return answer,
                () = alarm.changed() => self.heed_alarm(),
                () = stop.cancelled(), if !stopped => {
                    stopped = true;
                    runs.cancel_for_shutdown();
                }
                () = deadline, if expires => self.expire(at, runs),
            }
        }
    }

    /// Reports a failed store call, and backs off.
    pub(super) fn failed(&mut self, stage: Stage, error: Error, claims: &mut Claims) {
        self.cx.engine.observers.failure(stage, &error);
        self.cx.engine.store_answers.failed();
        if !self.cx.assignment.is_manual {
            self.cx.engine.store_answers.dispatch_failed(&error);
        }
        claims.store_failed(error);
        let (now, longest) = (self.cx.monotonic(), self.max_backoff());
        if let Some(until) = self.backoff.failed(now, longest) {
            claims.hold(until);
        }
    }

    pub(super) fn succeeded(&mut self) {
        self.backoff.succeeded();
        let answers = &self.cx.engine.store_answers;
        answers.dispatch_succeeded();
        answers.answered(self.cx.monotonic());
    }

    /// The maximum backoff after consecutive failures. It is short during an alarm, when there is little time left to
    /// renew the lease.
    pub(super) fn max_backoff(&self) -> Duration {
        if self.lease.is_urgent(self.cx.monotonic()) {
            2 * backoff::FIRST
        } else {
            self.cx.options().poll_interval
        }
    }

    /// Records that the store acknowledged a renewal. It was sent at `sent`, when the alarm had rung `rings` times.
    pub(super) fn renewed(&mut self, sent: Duration, rings: u64) {
        self.lease.renewed(sent, rings);
        self.cx.board.set_valid_until(self.lease.valid_until());
    }

    /// Applies the session's alarm and the local deadline between store calls.
    pub(super) fn check_lease(&mut self, now: Duration, runs: &mut Runs) {
        if self.lease.is_told_something() {
            self.heed_alarm();
        }
        self.expire(now, runs);
    }

    /// Applies any change of the session's alarm, which the store can raise between responses.
    fn heed_alarm(&mut self) {
        self.lease.heed_alarm(self.cx.monotonic());
        self.cx.board.set_valid_until(self.lease.valid_until());
    }

    /// Cancels the running handlers once the local deadline has passed, because another worker may now own their
    /// deliveries.
    fn expire(&mut self, now: Duration, runs: &mut Runs) {
        if runs.in_flight.active() > 0 && self.lease.expires(now) {
            runs.cancel_for_lease();
        }
    }

    /// When the running handlers must be cancelled.
    pub(super) fn deadline(&self, runs: &Runs) -> Duration {
        if runs.in_flight.active() > 0 {
            self.lease.deadline()
        } else {
            Duration::MAX
        }
    }

    /// Closes the session, which releases the deliveries that it still holds.
    pub(super) async fn close(&mut self) {
        let Some(session) = self.store.take() else {
            return;
        };
        if let Err(error) = session.close(self.cx.engine.time.now()).await {
            self.cx.engine.observers.failure(Stage::Stop, &error);
        }
    }
}
