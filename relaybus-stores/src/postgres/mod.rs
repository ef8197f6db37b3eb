//! The PostgreSQL store, which keeps events in the application's own database and supports multiple worker
//! processes.
//!
//! Events and deliveries are stored in tables next to the application's tables. An event therefore commits
//! atomically with the business data that it describes. Likewise, a transactional handler's writes commit
//! atomically with the completion of its delivery, so they take effect exactly once. Requires PostgreSQL 13 or
//! newer.
//!
//! ```no_run
//! # async fn example() -> relaybus::Result<()> {
//! use relaybus_stores::PostgresStore;
//! let store = PostgresStore::builder("postgres://app:secret@localhost/app").schema("app").build()?;
//! # Ok(()) }
//! ```
//!
//! The rest of this page describes the implementation. For setup and operation, see `relaybus::docs::postgres`.
//!
//! # Invariant
//!
//! A delivery is one row. If its first attempt succeeds, the row is inserted once and deleted once; claiming it
//! does not update it. Instead, each worker's session row records the lanes (hash partitions of the deliveries)
//! that the worker owns and the deliveries that it has in flight.
//!
//! Every write to a delivery checks the row's `claims` counter, which is incremented whenever a claim ends, so a
//! stale worker's write has no effect. Only a takeover can end another session's claims, and it ends all claims of
//! that session at once.
//!
//! # Lock order
//!
//! To avoid deadlocks, statements lock rows in this order:
//!
//! 1. The worker's own session.
//! 2. Another worker's session, which is skipped if it is locked.
//! 3. Rows of `handlers`, by handler number.
//! 4. Deliveries, either by number or skipping locked rows.
//! 5. Completion records, by id.
//!
//! A transaction that has locked a delivery never waits for a session row, except that a dispatch cycle (a turn) may
//! wait for its own session. A publish locks its keys in the order of their advisory lock numbers, and then its events
//! in id order. Newly generated ids need no lock order, because no other transaction knows them.
//!
//! # Race conditions
//!
//! Each race condition is documented in the private module that handles it:
//!
//! - `append`: ordering keys, duplicate ids, and publishing without a transaction.
//! - `dispatch/claim`: the dispatch cycle, including lost responses and delayed statements.
//! - `dispatch/lease`: sessions, lane assignment, detection of dead workers, and takeover.
//! - `connection`: connection poolers and failover.
//! - `transaction`: commits with an unknown outcome, and transactions that end early.
//! - `operate`: admin actions that run concurrently with workers and publishers.
//! - `dispatch/settle`, `retention`, `schema` and `wakeups`: the races of those operations.

mod append;
mod background;
pub mod clients;
mod connection;
mod db;
mod dispatch;
mod encoding;
mod error;
mod lifecycle;
mod operate;
mod options;
mod outbox;
mod retention;
mod schema;
mod sql;
mod transaction;
mod wakeups;

use std::fmt;
use std::sync::Arc;

use relaybus::store::subscriptions::Versioned;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerWrite};
use relaybus::store::{
    self, AppendBatch, Appended, CommitRequest, Completed, CompletionError, HandleOf, Parts,
    Settled,
};
use relaybus::{Error, Result, clock::Timestamp, store::EventStore};
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;

pub use connection::handle::{PgAnswer, PgClient, PgClientError, PgColumn, PgHandle, PostgreSql};
pub use connection::values::PgValue;
pub use encoding::limits::MAX_EVENT_BYTES;
pub use error::is_serialization_failure;
pub use options::{
    DEFAULT_CONNECTIONS, DEFAULT_PURGE_BATCH, DEFAULT_TABLE_PREFIX, DEFAULT_TAKEOVER_MARGIN,
    PostgresStoreBuilder,
};
pub use schema::{DEFAULT_SCHEMA, UpgradeStep};
pub use transaction::PgTransaction;
pub use wakeups::WakeUpMode;

use crate::optional_steps::Goal;
use crate::precompile::{outlined, precompile};
use append::Publisher;
use connection::Connections;
use connection::login::CurrentOptions;
use connection::pooler::ServerLink;
use db::Db;
use dispatch::Sessions;
use dispatch::settle::complete::complete_and_commit;
use lifecycle::Lifecycle;
use operate::Operator;
use options::Source;
use outbox::StoreOutbox;
use retention::Retention;
use schema::Schema;
use sql::Statements;
use transaction::{Transactions, commit};
use wakeups::Wakeups;

/// The PostgreSQL store. See the [module documentation](self) for its guarantees.
///
/// Cloning is cheap, and all clones share the same connections. Several buses can use clones of one store. When the
/// last of those buses stops, the store closes, and so do all of its clones.
#[derive(Clone)]
pub struct PostgresStore {
    db: Arc<Db>,
    transactions: Arc<Transactions>,
    publisher: Arc<Publisher>,
    sessions: Arc<Sessions>,
    parts: Parts,
}

impl PostgresStore {
    /// Returns a builder for a store that connects to a URL such as `postgres://user:password@host:5432/database`.
    pub fn builder(url: impl Into<String>) -> PostgresStoreBuilder {
        PostgresStoreBuilder::new(Source::Url(url.into()))
    }

    /// Returns a builder for a store that connects with these sqlx options.
    pub fn with_options(options: PgConnectOptions) -> PostgresStoreBuilder {
        PostgresStoreBuilder::new(Source::Options(Box::new(options)))
    }

    /// Returns a builder for a store that opens its transactions on the application's connection pool.
    ///
    /// The store never closes this pool, and never changes its settings or the session state of its connections. It
    /// closes idle connections that have become read-only, or whose cached statements a migration has made stale.
    /// A handler's connection returns to it after each transaction, unless you enable
    /// [`chain_transactions`](PostgresStoreBuilder::chain_transactions).
    /// For its internal statements and for publishing without a transaction, the store opens separate connections
    /// with the pool's connect options. If you close the pool, the store stops claiming deliveries, and closes those
    /// connections once the running handlers have finished.
    #[must_use = "call `build` to open the store"]
    pub fn with_pool(pool: PgPool) -> PostgresStoreBuilder {
        PostgresStoreBuilder::new(Source::Pool(pool))
    }

    /// Returns the connection pool that the store uses for transactions. You can also run your own queries on it.
    ///
    /// Stopping the bus closes the pool, unless you supplied it through [`with_pool`](Self::with_pool).
    #[must_use]
    pub fn pool(&self) -> &PgPool {
        self.db.connections.pool()
    }

    /// Returns the name of the schema that contains the store's tables.
    #[must_use]
    pub fn schema(&self) -> &str {
        &self.db.options.schema
    }

    /// Returns whether the store uses prepared statements.
    ///
    /// The result is normally the value set with [`PostgresStoreBuilder::prepared_statements`]. It is `false` before
    /// the store first contacts the server, and when the store has detected a connection pooler that does not support
    /// prepared statements.
    #[must_use]
    pub fn prepares_statements(&self) -> bool {
        self.db.connections.prepared()
    }

    /// Creates or upgrades the tables like `setup`, but returns only when every index is built.
    ///
    /// Use this method in a deployment step, as the CLI command `relaybus setup` does. The plain `setup` method is
    /// meant for service startup, so it returns as soon as the tables are usable. It builds missing indexes in the
    /// background until the store closes, and it logs a failed build instead of returning an error.
    ///
    /// A build that waits for long logs a warning, which names the blocking process. Adding a column waits for a dump
    /// or an index build on the same table, and `setup` waits for that too. Behind a pooler in transaction mode, the
    /// role's `statement_timeout` applies to each index build and to the whole update of existing rows.
    ///
    /// # Errors
    /// The errors of `setup`, and the error of any upgrade step.
    ///
    /// # Cancel safety
    /// The upgrade continues in the background if the future is dropped.
    pub async fn complete_setup(&self) -> Result<()> {
        self.with_address(outlined!(self.db.schema.setup(Goal::Complete)).await)
    }

    /// Returns the name and SQL of every statement that the store sends, so that tests can check their query plans.
    #[doc(hidden)]
    #[must_use]
    pub fn texts(&self) -> Vec<(String, String)> {
        let sent = self.db.sql.all().into_iter();
        sent.map(|(name, statement)| (name.to_owned(), statement.text().to_owned()))
            .collect()
    }

    fn open(options: PostgresStoreBuilder) -> Result<Self> {
        let names = Arc::new(options.names());
        let sql = Arc::new(Statements::new(&names, options.history));
        let link = Arc::new(ServerLink::new(options.prepared));
        let (pool, owns_pool) = options.pool(&link)?;
        let login = CurrentOptions::of_pool(&pool);
        let internal_pool = options.internal_pool(&link, login.options());
        let connections = Arc::new(Connections::new(
            link.clone(),
            pool,
            owns_pool,
            login.clone(),
            internal_pool,
            options.listen_url.is_some(),
        ));
        let wakeups = Arc::new(Wakeups::new(
            names.channel(),
            login,
            options.wake_up,
            options.listen_options()?,
            link,
            sql.lock_key.clone(),
        ));
        let schema = Arc::new(Schema::new(
            options.schema_options(),
            names.clone(),
            sql.clone(),
            connections.clone(),
        ));
        let db = Arc::new(Db {
            options,
            names,
            sql,
            connections,
            wakeups,
            schema,
        });
        let transactions = Arc::new(Transactions::new(db.clone()));
        let retention = Arc::new(Retention::new(db.clone()));
        let publisher = Arc::new(Publisher::new(db.clone(), transactions.clone()));
        let sessions = Arc::new(Sessions::new(db.clone(), retention.clone()));
        let operator = Arc::new(Operator::new(
            db.clone(),
            publisher.clone(),
            retention.clone(),
            sessions.clone(),
        ));
        let lifecycle = Arc::new(Lifecycle::new(
            db.clone(),
            transactions.clone(),
            publisher.clone(),
            sessions.clone(),
            operator.clone(),
        ));
        db.connections.start_watchdog();
        lifecycle.watch_supplied_pool();
        let outbox = Arc::new(StoreOutbox::new(
            db.clone(),
            publisher.clone(),
            sessions.clone(),
            lifecycle.clone(),
        ));
        let parts = Parts::new(lifecycle, outbox, retention, operator.clone(), operator).shared();
        Ok(Self {
            db,
            transactions,
            publisher,
            sessions,
            parts,
        })
    }

    /// Passes a result through, and adds the server's address to an error that concerns connecting to the server.
    fn with_address<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| error::with_address(error, self.db.connections.address()))
    }
}

impl PostgresStoreBuilder {
    /// Creates the store. This does not connect to the database; the first operation does.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when a URL, the schema name or the table prefix is invalid, when `listen_url` is
    /// combined with [`WakeUpMode::Poll`], or when called outside a Tokio runtime.
    pub fn build(self) -> Result<PostgresStore> {
        self.check()?;
        // Parse the URL before checking for a runtime, so that an invalid URL is reported first.
        self.connection()?;
        if tokio::runtime::Handle::try_current().is_err() {
            return Err(Error::configuration(
                "the PostgreSQL store was built outside of a Tokio runtime: call `build` from async code that runs on Tokio",
            ));
        }
        PostgresStore::open(self)
    }
}

impl fmt::Debug for PostgresStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStore")
            .field("options", &self.db.options)
            .finish_non_exhaustive()
    }
}

precompile!(PostgresStore);

impl EventStore for PostgresStore {
    type Family = PostgreSql;
    type Transaction = PgTransaction;

    fn parts(&self) -> &Parts {
        &self.parts
    }

    async fn begin(&self, options: &store::TransactionOptions) -> Result<Self::Transaction> {
        self.with_address(outlined!(self.transactions.begin(options)).await)
    }

    async fn append<'c>(&'c self, handle: PgHandle<'c>, batch: &AppendBatch) -> Result<Appended> {
        outlined!(self.publisher.append(handle, batch)).await
    }

    async fn subscriptions_in<'c>(
        &'c self,
        handle: PgHandle<'c>,
        batch: &'c AppendBatch,
    ) -> Result<Option<Versioned>> {
        outlined!(self.publisher.subscriptions_in(handle, batch)).await
    }

    async fn server_time_in<'c>(&'c self, handle: PgHandle<'c>) -> Result<Option<Timestamp>> {
        outlined!(self.publisher.server_time_in(handle))
            .await
            .map(Some)
    }

    async fn put_timer<'c>(
        &'c self,
        handle: PgHandle<'c>,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        outlined!(self.publisher.put_timer(handle, timer)).await
    }

    async fn take_timers<'c>(
        &'c self,
        handle: PgHandle<'c>,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        outlined!(self.publisher.take_timers(handle, names, now)).await
    }

    async fn complete_in(
        &self,
        transaction: &mut PgTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        // Check first that the handler has not ended the transaction. Outside its transactions the store may keep the
        // connection read-only (see `transaction/pooled_transaction`), so the server would reject the completion as a
        // write on a read-only connection, which looks like a failover.
        if !commit::may_complete(transaction, &completed.lease).await? {
            return Ok(Settled::Lost);
        }
        outlined!(
            self.sessions
                .complete_in(transaction.handle(), completed, now)
        )
        .await
    }

    async fn complete_and_commit(
        &self,
        transaction: PgTransaction,
        request: &CommitRequest<'_>,
    ) -> Result<Option<PgTransaction>, CompletionError> {
        outlined!(complete_and_commit(
            self,
            &self.sessions,
            transaction,
            request
        ))
        .await
    }
}
