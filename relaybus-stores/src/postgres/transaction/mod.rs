//! Transactions that the store opens.
//!
//! Invariant: a transaction commits or rolls back as a whole. The module `commit` lists the checks that ensure this,
//! and the module `pooled_transaction` returns the connection to the pool.
//!
//! - *The `begin` future is dropped.* That would close the connection, so `BEGIN` runs to completion in its own task. If
//!   the caller has gone by then, the transaction is rolled back.
//! - *The transaction ends early*, through a cancelled or failed nested `begin` or the application's own `COMMIT` or
//!   `ROLLBACK`, and another one may begin. So `BEGIN` sets a marker, a setting that is local to the transaction, and
//!   the statements that store events, complete a delivery and commit all check it.
//! - *The client's process or machine disappears.* By default the server would keep the transaction and its locks for
//!   up to two hours, so the store shortens the server's timeouts ([`Connections::liveness_settings`]). It sets them for the
//!   whole connection on its own pool, and otherwise only for the transaction.
//!
//! A transaction's connection is in one of these states. `pooled_transaction` defines the guard.
//!
//! | State | Holder | On the server | Next |
//! | --- | --- | --- | --- |
//! | Open | `PgTransaction` | The caller's transaction | Chained or empty after a commit; ending after a rollback or drop |
//! | Chained | `PgTransaction` | The transaction that the commit began for the handler's next delivery | As when open |
//! | Empty | `PooledTransaction`, with `is_empty` | An empty transaction without the guard, because sqlx expects one | Kept or ending |
//! | Kept | `ReusableConnections` | The same empty transaction | Open, or ending if no transaction follows |
//! | Ending | The task of `PooledTransaction::end` | The rollback, and the end of the empty transaction | Returned, or closed after a failure |
//! | Returned | The pool, after a drop of `Pooled` with `is_reusable` | No transaction and no guard | Open |
//! | Closed | None, after a drop of `Pooled` without `is_reusable` | The backend ends | |
//!
//! `rollback` closes a connection that is marked `lost` at once. A drop cannot see that flag, so it sends `ROLLBACK`, and
//! holds its place in the pool until the watchdog gives up again.

pub(super) mod commit;
pub(super) mod pooled_transaction;
pub(super) mod reuse;
pub(super) mod shares;

use std::any::{Any, TypeId};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use relaybus::store::{
    CommitError, Database, HandleOf, IsolationLevel, Lends, StoreTransaction, TransactionOptions,
};
use relaybus::{Error, Result};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection};

use self::commit::{
    COMMIT_AND_CHAIN, Chain, CommitOutcome, CommitState, Commits, check_open, commit_after,
    protect_writes,
};
use self::pooled_transaction::{GUARD, PooledTransaction};
use self::reuse::ReusableConnections;
use self::shares::PoolQuotas;
use super::connection::checkout::Checkout;
use super::connection::handle::{Kind, PgHandle, PostgreSql};
use super::connection::own_locks::OwnLocks;
use super::connection::silence::Origin;
use super::connection::sqlx_internals;
use super::db::Db;
use crate::postgres::background::{run_to_completion, timeout};
use crate::postgres::error::{RunError, store_error};
use crate::precompile::{boxed, outlined};

/// Sets a marker at the start of a transaction, with which later statements check that the application has not ended
/// that transaction. The setting is transaction-local, so it disappears however the transaction ends. No rollback to a
/// savepoint can undo it, because it is set first.
pub(crate) const SET_MARKER: &str = "SET LOCAL relaybus.transaction = 'open'";
/// The first server version that has `transaction_timeout`.
const TRANSACTION_TIMEOUT_SINCE: u32 = 17;

/// A transaction of a [`PostgresStore`](crate::PostgresStore). It dereferences to a sqlx `PgConnection`, so you can
/// run your own queries in it. Dropping it rolls it back.
pub struct PgTransaction {
    pooled: Checkout<PooledTransaction>,
    /// Keeps the connection for a few milliseconds after the commit, so that the next transaction can skip the pool.
    /// Only used on the store's own pool, without a connection pooler.
    reusable_connections: Option<Arc<ReusableConnections>>,
    state: CommitState,
}

impl fmt::Debug for PgTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PgTransaction")
            .field("published", &!self.state.flags.published.is_empty())
            .finish_non_exhaustive()
    }
}

impl Deref for PgTransaction {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.pooled.open.connection
    }
}

impl DerefMut for PgTransaction {
    fn deref_mut(&mut self) -> &mut PgConnection {
        self.connection()
    }
}

impl HandleOf<PostgreSql> for PgTransaction {
    fn handle(&mut self) -> PgHandle<'_> {
        self.state.flags.is_verified = false;
        PgHandle(Kind::StoreSqlx(
            &mut self.pooled.open.connection,
            &mut self.state.flags,
        ))
    }
}

impl Lends<PgConnection> for PostgreSql {}

impl Lends<PgTransaction> for PostgreSql {}

/// Opens the transactions of the application and of handlers.
#[derive(Debug)]
pub(crate) struct Transactions {
    db: Arc<Db>,
    reusable_connections: Arc<ReusableConnections>,
    own_locks: Arc<OwnLocks>,
    pool_quotas: PoolQuotas,
}

impl Transactions {
    pub(crate) fn new(db: Arc<Db>) -> Self {
        let pool = db.connections.pool();
        Self {
            reusable_connections: ReusableConnections::new(pool.clone()),
            own_locks: Arc::default(),
            pool_quotas: PoolQuotas::of(pool.options().get_max_connections()),
            db,
        }
    }

    pub(crate) fn own_locks(&self) -> &Arc<OwnLocks> {
        &self.own_locks
    }

    pub(crate) fn pool_quotas(&self) -> &PoolQuotas {
        &self.pool_quotas
    }

    pub(crate) fn db(&self) -> &Db {
        &self.db
    }

    pub(crate) async fn begin(&self, options: &TransactionOptions) -> Result<PgTransaction> {
        self.begin_with(options, "").await
    }

    /// Begins a transaction with `more` settings, each preceded by a semicolon.
    pub(crate) async fn begin_with(
        &self,
        options: &TransactionOptions,
        more: &str,
    ) -> Result<PgTransaction> {
        self.db.connections.detect_pooler().await?;
        let share = self.pool_quotas.transaction(options).await?;
        // A *guarded* connection is read-only outside this transaction, so that writes fail instead of autocommitting
        // if the application ends the transaction early. That is safe only if the store has the server session to
        // itself, so not behind a connection pooler.
        let is_guarded: bool = self.db.connections.link().features().settings;
        let is_reused: bool = is_guarded && self.db.connections.owns_pool();
        let modes = isolation_text(options);
        let mut settings =
            settings_text(options, self.db.connections.link().server().version) + more;
        if !is_reused {
            settings += &self.db.connections.liveness_settings("LOCAL");
        }
        let origin = Origin::now();
        let (pooled, chain) = if is_guarded {
            let text = match modes {
                "" => format!("{GUARD}; {settings}"),
                _ => format!("{GUARD}; SET TRANSACTION{modes}; {settings}"),
            };
            // `READ WRITE` overrides the read-only default that the store sets on the connection.
            let chain = Chain::new(
                format!("BEGIN READ WRITE{modes}; {settings}"),
                Some(format!("BEGIN; {text}")),
            );
            match is_reused {
                true => (self.begin_reused(&text).await?, chain),
                false => (
                    self.begin_on_pool(format!("BEGIN; {text}"), true).await?,
                    chain,
                ),
            }
        } else {
            let begin = format!("BEGIN{modes}; {settings}");
            (
                self.begin_on_pool(begin.clone(), false).await?,
                Chain::new(begin, None),
            )
        };
        let chains = self
            .db
            .options
            .chains
            .unwrap_or(self.db.connections.owns_pool());
        let chain = chains.then_some(chain);
        Ok(PgTransaction {
            pooled,
            reusable_connections: is_reused.then(|| Arc::clone(&self.reusable_connections)),
            state: CommitState::new(self, options, chain, is_guarded, share, origin),
        })
    }

    async fn begin_reused(&self, text: &str) -> Result<Checkout<PooledTransaction>> {
        let permit = self.reusable_connections.permit().await;
        if let Some(mut pooled) = self.reusable_connections.take() {
            pooled.is_empty = false;
            if pooled.open.send(text).await.is_ok() {
                pooled.permit = permit;
                return Ok(pooled);
            }
            // Close the connection, which may be silent.
            drop(pooled.release());
        }
        // A new connection gets these settings, but the application's `RESET ALL` would remove them.
        let liveness = match self.db.connections.is_pool_lent() {
            true => self.db.connections.liveness_settings("SESSION"),
            false => String::new(),
        };
        let mut pooled = self
            .begin_on_pool(format!("BEGIN{liveness}; {text}"), true)
            .await?;
        pooled.permit = permit;
        Ok(pooled)
    }

    async fn begin_on_pool(
        &self,
        text: String,
        is_guarded: bool,
    ) -> Result<Checkout<PooledTransaction>> {
        let (pool, watchdog) = (
            self.db.connections.pool().clone(),
            Arc::clone(&self.db.connections.link().watchdog),
        );
        let begun =
            run_to_completion(PooledTransaction::begin(pool, watchdog, text, is_guarded)).await;
        let begun = begun.ok_or_else(runtime_ended)?;
        begun.map_err(|error| store_error("open a transaction", error))
    }
}

pub(crate) fn runtime_ended() -> Error {
    Error::store(
        "the Tokio runtime shut down while a transaction was being opened",
        None,
    )
}

/// The clause that follows `BEGIN` to select the isolation level, with a leading space. Empty for the default level.
pub(crate) fn isolation_text(options: &TransactionOptions) -> &'static str {
    match options.isolation {
        None => "",
        Some(IsolationLevel::ReadCommitted) => " ISOLATION LEVEL READ COMMITTED",
        Some(IsolationLevel::RepeatableRead) => " ISOLATION LEVEL REPEATABLE READ",
        Some(IsolationLevel::Serializable) => " ISOLATION LEVEL SERIALIZABLE",
    }
}

/// The `SET LOCAL` statements that mark a transaction as the store's own and apply its timeout.
pub(crate) fn settings_text(options: &TransactionOptions, version: u32) -> String {
    let mut text = SET_MARKER.to_owned();
    let mut set = |name: &str, value: &str| text.extend(["; SET LOCAL ", name, " = ", value]);
    if let Some(budget) = options.budget {
        let millis = budget.as_millis().clamp(1, 2_147_483_647).to_string();
        set("statement_timeout", &millis);
        set("idle_in_transaction_session_timeout", &millis);
        if version >= TRANSACTION_TIMEOUT_SINCE {
            // The timer of a role's timeout has run since `BEGIN`, and only zero stops it.
            set("transaction_timeout", "0");
            set("transaction_timeout", &millis);
        }
    }
    if let Some(timeout) = options.lock_timeout {
        let millis = timeout.as_millis().clamp(1, 2_147_483_647).to_string();
        set("lock_timeout", &millis);
    }
    text
}

impl PgTransaction {
    /// Returns the transaction's connection, for use with sqlx: `query.execute(tx.connection()).await`.
    ///
    /// The store manages the transaction, so do not run `COMMIT` or `ROLLBACK` on this connection.
    pub fn connection(&mut self) -> &mut PgConnection {
        self.state.flags.is_verified = false;
        &mut self.pooled.open.connection
    }
}

impl Commits for PgTransaction {
    const REUSES_SAVEPOINTS: bool = true;

    fn state(&mut self) -> &mut CommitState {
        &mut self.state
    }

    async fn run(&mut self, text: &str) -> Result<(), RunError> {
        let sent = sqlx::raw_sql(AssertSqlSafe(text)).execute(self.connection());
        sent.await.map(drop).map_err(RunError::Sqlx)
    }

    async fn send(&mut self, before: &[&str], from_commit: &[&str]) -> CommitOutcome {
        let failed = |error: RunError| CommitOutcome::Failed {
            is_in_doubt: error.is_connection_lost(),
            error,
        };
        if before.is_empty()
            && from_commit == [COMMIT_AND_CHAIN]
            && sqlx_internals::depth(self) == 1
        {
            // sqlx's own `COMMIT` leaves no empty transaction, whose end would cost another round trip.
            return match sqlx_internals::commit(self).await.map_err(RunError::Sqlx) {
                Ok(()) => CommitOutcome::Committed { is_usable: true },
                Err(error) => failed(error),
            };
        }
        let (mut finished, mut failure) = (0, None);
        let text = [before, from_commit].concat().join("; ");
        let mut results = sqlx::raw_sql(AssertSqlSafe(text)).execute_many(self.connection());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) => finished += 1,
                Err(error) => failure = Some(RunError::Sqlx(error)),
            }
        }
        let is_usable: bool = failure.is_none();
        match failure {
            Some(error) if finished <= before.len() => failed(error),
            _ => CommitOutcome::Committed { is_usable },
        }
    }

    async fn release(mut self, is_usable: bool) {
        self.pooled.is_empty = is_usable;
        if is_usable && let Some(reusable) = &self.reusable_connections {
            reusable.put(self.pooled);
        }
    }
}

impl StoreTransaction for PgTransaction {
    async fn commit(self) -> std::result::Result<(), CommitError> {
        outlined!(commit_after(self, None, false)).await.map(drop)
    }

    async fn rollback(self) -> Result<()> {
        // If sqlx has ended the transaction early, a guarded connection has rejected any later write with a confusing
        // "read-only" error, so log the real cause. Skip the warning for a handler's transaction, because the bus
        // itself reports when such a transaction ends early. The application's transactions have no pool permit (`share`).
        if self.state.share.is_none() && self.state.is_guarded && !self.is_in_transaction() {
            tracing::warn!(
                "sqlx ended a transaction of the bus because a nested transaction was cancelled or failed, so any later write was rejected as read-only: return an error in that case"
            );
        }
        let pooled = self.pooled.release();
        if !self.state.flags.lost {
            let limit = self.state.rollback_timeout();
            boxed(timeout(limit, run_to_completion(Box::pin(pooled.end())))).await;
        }
        Ok(())
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        crate::lent::lend(self, wanted)
    }

    fn __until_lost(&self) -> Option<BoxFuture<'static, Error>> {
        self.state.until_lost()
    }

    /// Only a shared transaction forbids a `COMMIT`. In any other, even sqlx can send one after a cancelled `begin`.
    fn __is_rolled_back(&self) -> bool {
        self.state.is_guarded && self.state.is_shared
    }

    fn is_lost(&self) -> bool {
        self.state.flags.lost
    }

    async fn check_open(&mut self) -> Result<()> {
        outlined!(check_open(self)).await
    }

    async fn protect_writes(&mut self) -> Result<()> {
        // After an end that sqlx has missed, the guard rejects the next write.
        if self.__is_rolled_back() && self.is_in_transaction() {
            return Ok(());
        }
        protect_writes(self).await
    }

    /// Returns this transaction's identity, with which the store prevents a self-deadlock (see `connection/own_locks`).
    /// Code inside the transaction could publish on another connection, and wait forever for a lock that the
    /// transaction holds. The store rejects such a publish.
    fn database(&self) -> Option<&Database> {
        Some(&self.state.flags.holder.transaction)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn begin_sets_the_transaction_marker_and_the_timeouts() {
        let mut options = TransactionOptions::default();
        assert_eq!(settings_text(&options, 17), SET_MARKER);
        options.budget = Some(Duration::from_millis(1500));
        assert_eq!(
            settings_text(&options, 15),
            format!(
                "{SET_MARKER}; SET LOCAL statement_timeout = 1500; SET LOCAL idle_in_transaction_session_timeout = 1500"
            )
        );
        assert!(
            settings_text(&options, 17)
                .ends_with("transaction_timeout = 0; SET LOCAL transaction_timeout = 1500")
        );
    }
}
