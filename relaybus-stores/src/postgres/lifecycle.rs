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

use relaybus::store::operate::Answer;
use relaybus::store::{
    Backend, Capabilities, IsolationLevel, StoreFault, Turn, TurnRequest, TypeRef,
};
use relaybus::{Error, Result};
use sqlx::PgPool;
use sqlx::postgres::PgConnection;

use super::Assembly;
use super::connection::stale::close_idle;
use super::dispatch::lease::session::PostgresSession;
use super::transaction::PgTransaction;
use crate::optional_steps::Goal;
use crate::postgres::background::{SERVER_TIMEOUT, spawn, timeout};
use crate::waking::WakeTargets;

impl Assembly {
    /// If the application has supplied the pool, starts a task that waits for it to be closed. The task then wakes the
    /// dispatchers, which end their sessions, and closes the store's own connections if no session is open.
    pub(crate) fn watch_supplied_pool(self: &Arc<Self>) {
        if self.db.connections.owns_pool() {
            return;
        }
        let closed = self.db.connections.pool().close_event();
        let store: Weak<Self> = Arc::downgrade(self);
        let watch = async move {
            closed.await;
            if let Some(store) = store.upgrade() {
                let link = store.db.connections.link();
                link.closes_on_release.store(true, Ordering::SeqCst);
                store
                    .db
                    .wakeups
                    .listeners()
                    .wake(&WakeTargets::everything());
                store.close_if_unused().await;
            }
        };
        self.pool_watch.get_or_init(|| spawn(watch));
    }

    pub(crate) fn is_supplied_pool_closed(&self) -> bool {
        !self.db.connections.owns_pool() && self.db.connections.pool().is_closed()
    }

    /// Runs a dispatch cycle after the application has closed its pool. It claims nothing, and ends the session once no
    /// delivery is in flight.
    pub(crate) async fn turn_while_closing(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        if session.in_flight.held.is_empty() && request.completed.is_empty() {
            self.sessions.end_session(session, request.now).await?;
            self.close_if_unused().await;
            return Err(Error::SessionLost);
        }
        let mut request: TurnRequest<'_> = request.clone();
        request.claim = None;
        let turn = self.sessions.turn(session, &request).await;
        let mut turn = self.sessions.unless_lost(session, turn)?;
        if session.in_flight.held.is_empty() {
            turn.look_again = Some(Duration::ZERO);
        }
        Ok(turn)
    }

    pub(crate) async fn close_if_unused(&self) {
        if self.db.wakeups.liveness_lock().is_needed() {
            return;
        }
        self.db.schema.cancel_optional_steps();
        self.db.wakeups.close();
        self.publisher.shared_connections().close_free().await;
        if let Some(spare) = self.operator.idle_admin_connection().take() {
            spare.close().await;
        }
        while let Some(connection) = self.db.connections.internal_pool().try_acquire() {
            // A failure drops the connection, which closes it too.
            drop(timeout(SERVER_TIMEOUT, connection.close()).await);
        }
    }
}

impl Backend for Assembly {
    fn name(&self) -> &'static str {
        "postgres"
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::none();
        capabilities.durable = true;
        capabilities.scheduling = self.db.options.scheduling;
        capabilities.timers = self.db.options.timers;
        capabilities.several_processes = true;
        capabilities.purge_slack = Duration::from_secs(super::dispatch::settle::SLACK_SECONDS);
        capabilities.completion_history = self.db.options.history;
        capabilities.concurrent_writers = true;
        capabilities.protects_shared_writes = true;
        capabilities.reports_commits = self.db.wakeups.receives_notifications();
        capabilities.strictest_isolation = Some(IsolationLevel::Serializable);
        capabilities.handler_transactions = Some(self.transactions.pool_quotas().max_handlers);
        capabilities.handle_advice = Some(
            "To use a client other than sqlx 0.9, pass its pool to `PostgresStore::transactions_on`",
        );
        capabilities
    }

    fn handles(&self) -> &'static [TypeRef] {
        const {
            &[
                TypeRef::of::<PgTransaction>(),
                TypeRef::of::<PgConnection>(),
            ]
        }
    }

    fn is_serialization_failure(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        super::error::sqlstate_of_cause(error).is_some_and(|code| code == "40001")
    }

    fn fault_in(&self, error: &(dyn std::error::Error + 'static)) -> Option<StoreFault> {
        let (link, login) = (self.db.connections.link(), self.db.connections.login());
        let code: Option<String> = super::error::sqlstate_of_cause(error);
        let close: fn(&PgPool) = |pool| close_idle!(pool);
        let stale = (link.stale).fault_of(
            code.as_deref(),
            error,
            login,
            self.db.connections.pool(),
            close,
        );
        stale.or_else(|| link.read_only.fault_of(&code?))
    }

    fn setup(&self) -> Answer<'_, ()> {
        self.db
            .connections
            .answer(self.db.schema.setup(Goal::Usable))
    }

    fn verify(&self) -> Answer<'_, ()> {
        self.db.connections.answer(self.db.schema.verify())
    }

    fn close(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.db.schema.cancel_optional_steps();
            self.db.wakeups.close();
            self.publisher.shared_connections().close().await;
            if self.db.connections.owns_pool() {
                self.db.connections.pool().close().await;
            }
            if let Some(spare) = self.operator.idle_admin_connection().take() {
                spare.close().await;
            }
            self.db.connections.internal_pool().close().await;
            Ok(())
        })
    }

    fn force_close(&self) {
        self.db.schema.cancel_optional_steps();
        self.db.wakeups.close();
        self.publisher.shared_connections().force_close();
        // sqlx marks a pool as closed as soon as `close` is called. The returned future would wait for the connections
        // that are in use, so drop it.
        if self.db.connections.owns_pool() {
            drop(self.db.connections.pool().close());
        }
        drop(self.db.connections.internal_pool().close());
    }
}
