//! Closes the store's connections: when its last bus stops, or when the application closes the pool that it has
//! supplied.
//!
//! In the second case the bus may still be running, as at the end of a `#[sqlx::test]`. Its sessions stop claiming, and
//! each one closes as soon as its handlers have returned and their results are stored. The other connections close with
//! the last session, because one of them holds the liveness lock. `publish_detached` and admin queries still work
//! afterwards, on new connections.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use relaybus::store::{Turn, TurnRequest};
use relaybus::{Error, Result};

use crate::postgres::background::{SERVER_TIMEOUT, spawn, timeout};
use crate::postgres::inner::Inner;
use crate::postgres::lease::session::PostgresSession;
use crate::waking::WakeTargets;

impl Inner {
    pub(crate) async fn close(&self) {
        self.optional_steps.cancel();
        self.wakeups.close();
        self.shared_connections.close().await;
        if self.owns_pool {
            self.pool.close().await;
        }
        if let Some(spare) = self.idle_admin_connection.take() {
            spare.close().await;
        }
        self.internal_pool.close().await;
    }

    /// If the application has supplied the pool, starts a task that waits for it to be closed. The task then wakes the
    /// dispatchers, which end their sessions, and closes the store's own connections if no session is open.
    pub(crate) fn watch_supplied_pool(self: &Arc<Self>) {
        if self.owns_pool {
            return;
        }
        let closed = self.pool.close_event();
        let inner: Weak<Self> = Arc::downgrade(self);
        let watch = async move {
            closed.await;
            if let Some(inner) = inner.upgrade() {
                inner.link.closes_on_release.store(true, Ordering::SeqCst);
                inner.wakeups.listeners.wake(&WakeTargets::everything());
                inner.close_if_unused().await;
            }
        };
        self.pool_watch.get_or_init(|| spawn(watch));
    }

    pub(crate) fn is_supplied_pool_closed(&self) -> bool {
        !self.owns_pool && self.pool.is_closed()
    }

    /// Runs a dispatch cycle after the application has closed its pool. It claims nothing, and ends the session once no
    /// delivery is in flight.
    pub(crate) async fn turn_while_closing(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        if session.in_flight.held.is_empty() && request.completed.is_empty() {
            self.end_session(session, request.now).await?;
            self.close_if_unused().await;
            return Err(Error::SessionLost);
        }
        let mut request: TurnRequest<'_> = request.clone();
        request.claim = None;
        let turn = self.turn(session, &request).await;
        let mut turn = self.unless_lost(session, turn)?;
        if session.in_flight.held.is_empty() {
            turn.look_again = Some(Duration::ZERO);
        }
        Ok(turn)
    }

    pub(crate) async fn close_if_unused(&self) {
        if self.wakeups.liveness_lock.is_needed() {
            return;
        }
        self.optional_steps.cancel();
        self.wakeups.close();
        self.shared_connections.close_free().await;
        if let Some(spare) = self.idle_admin_connection.take() {
            spare.close().await;
        }
        while let Some(connection) = self.internal_pool.try_acquire() {
            // A failure drops the connection, which closes it too.
            drop(timeout(SERVER_TIMEOUT, connection.close()).await);
        }
    }
}
