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

use super::dispatch_loop::DispatchLoop;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::observe::Stage;
use crate::store::EventStore;
use crate::store::operate::Session;

/// How long the rival with the smallest name waits for the others to withdraw, and how often it looks.
const PATIENCE: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl DispatchLoop {
    /// Opens a session and keeps it, if this dispatcher can become the owner. Otherwise it sets the time of the next try.
    pub(super) async fn stand_for_election(&mut self) {
        let elected: Result<bool> = self.is_elected().await;
        let now: Duration = self.engine.clock.monotonic();
        if let Ok(true) = elected {
            // Rivals may have held some of the handler's lanes.
            self.sweep_at = now;
            if let Some(budget) = &self.rate_budget {
                budget.throttle.restart(now);
            }
            return;
        }
        self.close().await;
        self.shared.bus_sessions.leave(self.assignment.number);
        let half: Duration = self.assignment.options.poll_interval / 2;
        let jitter: u8 = self.engine.chance.bits().to_le_bytes()[0];
        self.stands_by_until = now + half + half / 256 * u32::from(jitter);
        if let Err(error) = elected {
            self.store_failed(Stage::Claim, error);
        }
    }

    async fn is_elected(&mut self) -> Result<bool> {
        if !self.sessions_with_handler().await?.is_empty() {
            return Ok(false);
        }
        let Some(own) = self.open_session().await else {
            return Ok(false);
        };
        let gives_up_at: Duration = self.engine.clock.monotonic() + PATIENCE;
        loop {
            let all: Vec<String> = self.sessions_with_handler().await?;
            if all.iter().all(|name| *name == own) {
                return Ok(true);
            }
            if all.iter().any(|name| *name < own) || self.engine.clock.monotonic() >= gives_up_at {
                return Ok(false);
            }
            self.engine.clock.sleep(LOOK_EVERY).await;
        }
    }

    /// The names of all sessions that have this dispatcher's handler, whether or not their leases have ended.
    async fn sessions_with_handler(&mut self) -> Result<Vec<String>> {
        let steady: Timestamp = Timestamp::EPOCH.after(self.engine.clock.monotonic());
        let Some(store) = self.engine.store.operate() else {
            // `start` has rejected such a store.
            return Ok(Vec::new());
        };
        let all: Vec<Session> = store.sessions(self.engine.now(), steady).await?;
        let has_it = |session: &Session| {
            let mut own = self.assignment.handlers.iter();
            own.any(|(spec, _)| session.handlers.contains(&spec.id))
        };
        Ok(all
            .into_iter()
            .filter(has_it)
            .map(|session| session.owner)
            .collect())
    }
}
