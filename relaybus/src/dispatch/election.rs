//! Elects the one dispatcher, the *owner*, that runs a handler with global limits. The others stand by.
//!
//! **Invariant:** a dispatcher claims only after it has opened its session and then read that no other session has the
//! handler. Of two rivals, the one that opens later sees the other, so at most one wins.
//!
//! - *Rivals see each other.* All withdraw, except the one with the smallest name, which reads again for a while.
//! - *The owner dies or freezes.* Its session excludes all others until a sweep takes it over, which also fences its claims.
//!   Every standby's bus has a session that sweeps: see `assignment`.
//! - *Opening or closing a session has an unknown outcome.* That session is taken over like a dead owner's.
//! - *A worker runs the handler without the limits.* Its session counts as the owner's.

use std::time::Duration;

use tokio::sync::watch::Receiver;

use super::Phase;
use super::dispatch_loop::DispatchLoop;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::handler_id::HandlerId;
use crate::observe::Stage;
use crate::store::EventStore;
use crate::store::operate::Session;

/// How long the rival with the smallest name waits for the others to withdraw, and how often it checks.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl DispatchLoop {
    pub(super) fn is_election_due(&self) -> bool {
        self.assignment.limited.is_some()
            && self.session.is_none()
            && self.claiming
            && self.engine.clock.monotonic() >= self.stands_by_until
    }

    /// Opens a session and keeps it, if this dispatcher can become the owner. Otherwise it sets the time of the next try.
    pub(super) async fn stand_for_election(&mut self, phase: &Receiver<Phase>) {
        let rivals: Option<Vec<String>> = self.sessions_with_handler(phase).await;
        if rivals.is_none() {
            // The handler may have no owner, so the bus is not ready.
            self.shared.bus_sessions.enter(self.assignment.number, None);
        } else if rivals.is_some_and(|all| !all.is_empty()) {
            self.shared.bus_sessions.leave(self.assignment.number);
        } else if let Some(own) = self.open_session().await {
            if self.outlasts_rivals(&own, phase).await {
                // Rivals may have held some of the handler's lanes.
                self.sweep_at = self.engine.clock.monotonic();
                if let Some(budget) = &self.rate_budget {
                    budget.throttle.restart(self.sweep_at);
                }
                return;
            }
            self.close().await;
            self.shared.bus_sessions.leave(self.assignment.number);
        }
        let half: Duration = self.assignment.options.poll_interval / 2;
        self.stands_by_until =
            self.engine.clock.monotonic() + half + half.mul_f64(self.engine.chance.unit());
    }

    async fn outlasts_rivals(&mut self, own: &str, phase: &Receiver<Phase>) -> bool {
        let gives_up_at: Duration = self.engine.clock.monotonic() + WITHDRAWAL_TIMEOUT;
        while let Some(all) = self.sessions_with_handler(phase).await {
            if all.iter().all(|name| name == own) {
                return true;
            }
            if all.iter().any(|name| name.as_str() < own)
                || self.engine.clock.monotonic() >= gives_up_at
            {
                break;
            }
            self.engine.clock.sleep(CHECK_INTERVAL).await;
        }
        false
    }

    /// The names of all sessions that have this dispatcher's handler, whether or not their leases have ended. Returns `None`
    /// if the read fails or a shutdown begins.
    async fn sessions_with_handler(&mut self, phase: &Receiver<Phase>) -> Option<Vec<String>> {
        let steady: Timestamp = Timestamp::EPOCH.after(self.engine.clock.monotonic());
        let mut phase: Receiver<Phase> = phase.clone();
        let read: Result<Vec<Session>> = tokio::select! {
            biased;
            _ = phase.changed() => return None,
            read = self.engine.store.operate()?.sessions(self.engine.now(), steady) => read,
        };
        let all: Vec<Session> = read
            .map_err(|error| self.store_failed(Stage::Claim, error))
            .ok()?;
        let handler: &HandlerId = &self.assignment.limited.as_ref()?.id;
        let rivals = all
            .into_iter()
            .filter(|session| session.handlers.contains(handler));
        Some(rivals.map(|session| session.owner).collect())
    }
}
