//! Elects the one dispatcher, the *owner*, that runs a handler with global limits. The others stand by.
//!
//! **Invariant:** a dispatcher claims only after it has opened its session and then read that no other session has the
//! handler. Of two rivals, the one that opens later sees the other, so at most one wins.
//!
//! A bus runs its elections in rounds. The first standby that is due reads the sessions, the others use that list, and only
//! one stands at a time. An outdated list can only cause or delay an attempt, because the deciding read is always new.
//!
//! - *Rivals see each other.* All withdraw, except the one with the smallest name, which reads again for a while.
//! - *The owner dies or freezes.* Its session excludes all others until a sweep takes it over, which also fences its claims.
//!   Every standby's bus has a session that sweeps: see `assignment`.
//! - *Opening or closing a session has an unknown outcome.* That session is taken over like a dead owner's.
//! - *A worker runs the handler without the limits.* Its session counts as the owner's.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch::Receiver;

use super::claims::Claims;
use super::session::Session;
use super::{Context, Phase};
use crate::clock::Timestamp;
use crate::engine::HandlerSpec;
use crate::event::HandlerId;
use crate::observe::Stage;
use crate::store::operate;
use crate::text::Escaped;

/// How long the rival with the smallest name waits for the others to withdraw, and how often it checks.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Election {
    cx: Arc<Context>,
    spec: Arc<HandlerSpec>,
    /// When a dispatcher that is not its handler's owner next tries to become it.
    stands_by_until: Duration,
    /// When an owner that is still shutting down warns that its handler waits for it.
    stop_warning_at: Option<Duration>,
}

impl Election {
    /// Returns `None` for a dispatcher without global limits.
    pub(super) fn of(cx: &Arc<Context>) -> Option<Self> {
        Some(Self {
            spec: cx.assignment.limited.clone()?,
            cx: cx.clone(),
            stands_by_until: Duration::ZERO,
            stop_warning_at: None,
        })
    }

    pub(super) fn due_at(&self) -> Duration {
        self.stands_by_until
    }

    pub(super) fn shutdown_began(&mut self, now: Duration) {
        self.stop_warning_at = Some(now + self.cx.options().poll_interval);
    }

    /// No standby can become the owner until this dispatcher has closed its session.
    pub(super) fn warn_of_slow_stop(&mut self, now: Duration, session: &Session) {
        let spec: &HandlerSpec = &self.spec;
        if session.is_open() && self.stop_warning_at.take_if(|at| now >= *at).is_some() {
            tracing::warn!(
                target: "relaybus::dispatch::election",
                handler = %Escaped(&spec.id),
                global_concurrency = spec.global.concurrency,
                global_rate = spec.global.rate.map(Escaped).map(tracing::field::display),
                "this worker owns the handler's global limit and is shutting down, so no worker starts a call until the running calls end: \
                 lower `shutdown_timeout` or the handler's `timeout` to shorten the wait"
            );
        }
    }

    /// Opens a session and keeps it, if this dispatcher can become the owner. Otherwise it sets the time of the next try.
    pub(super) async fn run(
        &mut self,
        phase: &Receiver<Phase>,
        session: &mut Session,
        claims: &mut Claims,
    ) {
        let (shared, assignment) = (self.cx.shared.clone(), self.cx.assignment.clone());
        let Some(mut list) = unless_stopping(phase, shared.election.lock()).await else {
            return;
        };
        if self.cx.monotonic() >= list.expires_at {
            *list = self.read_sessions(phase, session, claims).await;
        }
        match list.with(&self.spec.id).map(|rivals| rivals.len()) {
            // The handler may have no owner, so the bus is not ready.
            None => shared.bus_sessions.enter(assignment.number, None),
            Some(0) => self.stand(&mut list, phase, session, claims).await,
            Some(_) => shared.bus_sessions.leave(assignment.number),
        }
        // An attempt that failed slowly has outlasted the list, and needs a pause too.
        let now = self.cx.monotonic();
        self.stands_by_until = match list.expires_at {
            expires_at if expires_at > now => expires_at,
            _ => now + self.cx.engine.options.dispatcher.poll_interval,
        };
    }

    async fn stand(
        &mut self,
        list: &mut SessionList,
        phase: &Receiver<Phase>,
        session: &mut Session,
        claims: &mut Claims,
    ) {
        let Some(own) = session.open(claims).await else {
            return;
        };
        let gives_up_at: Duration = self.cx.monotonic() + WITHDRAWAL_TIMEOUT;
        loop {
            *list = self.read_sessions(phase, session, claims).await;
            let Some(all) = list.with(&self.spec.id) else {
                break;
            };
            let now = self.cx.monotonic();
            if all.iter().all(|name| *name == own) {
                // Rivals may have held some of the handler's lanes.
                claims.sweep_next();
                if let Some(throttle) = &self.cx.board.throttle {
                    throttle.restart(now);
                }
                if let Some(keys) = &self.cx.board.keys {
                    claims.hold(keys.restart(now));
                }
                return;
            }
            if all.iter().any(|name| *name < own.as_str()) || now >= gives_up_at {
                break;
            }
            self.cx.engine.clock.sleep(CHECK_INTERVAL).await;
        }
        session.close().await;
        self.cx.shared.bus_sessions.leave(self.cx.assignment.number);
    }

    /// The list has no sessions if the read fails or a shutdown begins.
    async fn read_sessions(
        &mut self,
        phase: &Receiver<Phase>,
        session: &mut Session,
        claims: &mut Claims,
    ) -> SessionList {
        let engine = self.cx.engine.clone();
        let monotonic: Timestamp = Timestamp::EPOCH.after(engine.clock.monotonic());
        let read = engine.store.admin().sessions(engine.time.now(), monotonic);
        let sessions = match unless_stopping(phase, read).await {
            Some(Ok(all)) => Some(all),
            Some(Err(error)) => {
                session.failed(Stage::Claim, error, claims);
                None
            }
            None => return SessionList::default(),
        };
        let half: Duration = self.cx.options().poll_interval / 2;
        SessionList {
            sessions,
            expires_at: engine.clock.monotonic() + half + half.mul_f64(engine.chance.unit()),
        }
    }
}

/// The store's sessions as a bus last read them, which all its elections share.
#[derive(Debug, Default)]
pub(super) struct SessionList {
    /// `None` if the read failed.
    sessions: Option<Vec<operate::Session>>,
    /// When the next read is due, on the monotonic clock.
    expires_at: Duration,
}

impl SessionList {
    /// The names of all sessions that have this handler, whether or not their leases have ended.
    fn with(&self, handler: &HandlerId) -> Option<Vec<&str>> {
        let all = self.sessions.as_ref()?.iter();
        let rivals = all.filter(|session| session.handlers.contains(handler));
        Some(rivals.map(|session| session.owner.as_str()).collect())
    }
}

/// Returns `None` if a shutdown begins before `work` ends.
async fn unless_stopping<T>(phase: &Receiver<Phase>, work: impl Future<Output = T>) -> Option<T> {
    let mut phase = phase.clone();
    tokio::select! {
        biased;
        _ = phase.changed() => None,
        done = work => Some(done),
    }
}
