//! The PostgreSQL store: the application's own database, any number of processes, nothing lost.
//!
//! Events and deliveries live beside the application's tables, so an event commits with the rows it
//! tells of, and the completion of a transactional handler commits with its effects: exactly once,
//! whatever happens. PostgreSQL 13 or newer.
//!
//! ```no_run
//! # async fn example() -> relaybus::Result<()> {
//! use relaybus_stores::PostgresStore;
//! let store = PostgresStore::builder("postgres://app:secret@localhost/app").schema("app").build()?;
//! # Ok(()) }
//! ```
//!
//! # Invariant
//!
//! A delivery is a row that is written once and deleted once. What a worker holds is told by its
//! session's row (the lanes it owns and the deliveries in flight), and every write about a delivery
//! compares `claims`, which each end of a claim counts up. A takeover is the only thing that ends
//! somebody else's claims, and it ends all of a session at once.
//!
//! # Lock order
//!
//! Own session, another session (skipped when locked), rows of `handlers` by number, deliveries
//! (skipped when locked, or by number), completions by id. Who holds a delivery waits for no
//! session but, in a turn, its own. Publishing locks keys by slot, then events by id; of new ids
//! nobody else knows, so theirs have no order.
//!
//! # Interleavings
//!
//! They are told where they are stopped:
//!
//! - `append`: keys, ids, publishes without a transaction;
//! - `claim`: the turn, with lost answers and late statements;
//! - `lease`: sessions, how lanes are shared, who is dead, takeover;
//! - `connection`: transactions, poolers, servers that fail over;
//! - `operate`: operators' actions beside workers and publishers;
//! - `settle`, `purge`, `setup`, `wakeups`, `handler_numbers`: each its own.

mod admin;
mod append;
mod args;
mod background;
mod claim;
mod connection;
mod error;
mod event_columns;
mod handler_numbers;
mod inner;
mod lease;
mod operate;
mod options;
mod purge;
mod schema;
mod settle;
mod setup;
mod sql;
mod upgrade;
mod wakeups;

use std::sync::Arc;

use relaybus::store::operate::AdminStore;
use relaybus::store::{
    AppendBatch, Appended, Capabilities, Completed, DeliveryId, DeliveryPage, DeliveryQuery,
    EventPage, EventQuery, HandlerBacklog, IsolationLevel, Lease, LeaseState, PurgeRequest, Purged,
    Requeued, SessionRequest, Settled, Settlement, Share, Statistics, StoreFault,
    TransactionOptions, Turn, TurnRequest, TypeRef, WakeUp, WatchGuard,
};
use relaybus::{Error, Result, clock::Timestamp, store::EventStore};
use sqlx::PgPool;
use sqlx::postgres::{PgConnectOptions, PgConnection};

pub use append::limits::MAX_EVENT_BYTES;
pub use connection::handle::{PgAnswer, PgClient, PgClientError, PgColumn, PgHandle, PostgreSql};
pub use connection::transaction::PgTransaction;
pub use connection::values::PgValue;
pub use error::is_serialization_failure;
pub use lease::session::PostgresSession;
pub use options::{
    DEFAULT_CONNECTIONS, DEFAULT_PURGE_BATCH, DEFAULT_TABLE_PREFIX, DEFAULT_TAKEOVER_MARGIN,
    PostgresStoreBuilder, WakeUpMode,
};
pub use schema::{DEFAULT_SCHEMA, UpgradeStep};

use connection::transaction::require_open;
use inner::Inner;
use options::Source;

/// The PostgreSQL store; the module page has its contract. Cloning is cheap and shares everything;
/// the last bus on one of the clones that stops closes them all.
#[derive(Clone, Debug)]
pub struct PostgresStore {
    inner: Arc<Inner>,
}

impl PostgresStore {
    /// Options of a store at a URL such as `postgres://user:password@host:5432/database`.
    pub fn builder(url: impl Into<String>) -> PostgresStoreBuilder {
        PostgresStoreBuilder::new(Source::Url(url.into()))
    }

    /// Options of a store that connects with these options.
    pub fn with_options(options: PgConnectOptions) -> PostgresStoreBuilder {
        PostgresStoreBuilder::new(Source::Options(Box::new(options)))
    }

    /// Options of a store that opens transactions on the application's pool. Its settings and its
    /// session state are never changed, and it is never closed; the store's own statements and
    /// publishes without a transaction use connections of their own, with the same options.
    #[must_use = "call `build` to open the store"]
    pub fn with_pool(pool: PgPool) -> PostgresStoreBuilder {
        PostgresStoreBuilder::new(Source::Pool(pool))
    }

    /// The pool for transactions, and for your own queries. Stopping the bus closes it,
    /// unless it is yours.
    #[must_use]
    pub fn pool(&self) -> &PgPool {
        &self.inner.pool
    }

    /// The schema of its tables.
    #[must_use]
    pub fn schema(&self) -> &str {
        &self.inner.builder.schema
    }

    /// Whether statements are prepared once a connection: as asked for, unless a pooler was found
    /// that does not keep them. `false` before the first call that reached the server.
    #[must_use]
    pub fn prepares_statements(&self) -> bool {
        self.inner.prepared()
    }

    /// Finalizes an upgrade: raises the tables' minimum reader, so that older releases can no longer start.
    ///
    /// This step is optional and rules out a rollback. It runs `setup` first. Processes that only publish
    /// have no session and are not detected, so confirm that they are upgraded before you call it.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` while a worker of an older release is running, and the errors of `setup`.
    ///
    /// # Cancel safety
    /// The upgrade is either finalized or not, and the call can be repeated.
    pub async fn finalize_upgrade(&self) -> Result<()> {
        self.setup().await?;
        crate::revision::require_no_older_session(self, self.inner.session_revisions()).await?;
        self.located(self.inner.raise_minimum_reader().await)
    }

    /// Every text the store sends, by name, for the test of their plans.
    #[doc(hidden)]
    #[must_use]
    pub fn texts(&self) -> Vec<(String, String)> {
        let sent = self.inner.sql.all().into_iter();
        sent.map(|(name, statement)| (name.to_owned(), statement.text().to_owned()))
            .collect()
    }

    /// The answer of a call. The error of one that did not reach the server tells where that is.
    fn located<T>(&self, answer: Result<T>) -> Result<T> {
        answer.map_err(|error| error::located(error, &self.inner.address))
    }
}

impl PostgresStoreBuilder {
    /// Opens the store. Nothing is connected yet: the first call does.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when the URL, the schema or the prefix is not valid, and outside of
    /// a Tokio runtime.
    pub fn build(self) -> Result<PostgresStore> {
        self.check()?;
        // The URL first: whoever got that wrong should read about it.
        self.connection()?;
        if tokio::runtime::Handle::try_current().is_err() {
            return Err(Error::configuration(
                "the PostgreSQL store was built outside of a Tokio runtime: build it within `async` code of your program",
            ));
        }
        Ok(PostgresStore {
            inner: Arc::new(Inner::open(self)?),
        })
    }
}

impl EventStore for PostgresStore {
    type Family = PostgreSql;
    type Transaction = PgTransaction;
    type Session = PostgresSession;

    fn name(&self) -> &'static str {
        "postgres"
    }

    #[allow(deprecated, reason = "older programs read `isolation_levels`")]
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::none();
        capabilities.durable = true;
        capabilities.several_processes = true;
        capabilities.completion_history = self.inner.builder.history;
        capabilities.concurrent_writers = true;
        capabilities.reports_commits = self.inner.wakeups.hears_others();
        capabilities.strictest_isolation = Some(IsolationLevel::Serializable);
        capabilities.isolation_levels = true;
        capabilities.handler_transactions = Some(self.inner.shares.most_handlers);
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
        error.downcast_ref().is_some_and(is_serialization_failure)
    }

    fn fault_in(&self, error: &(dyn std::error::Error + 'static)) -> Option<StoreFault> {
        let error = error.downcast_ref()?;
        self.inner.way.read_only.note(error);
        error::fault_in(error, self.inner.way.read_only.is_server())
    }

    async fn setup(&self) -> Result<()> {
        self.located(self.inner.setup().await)
    }

    async fn verify(&self) -> Result<()> {
        self.located(self.inner.verify().await)
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<PgTransaction> {
        self.located(self.inner.begin(options).await)
    }

    async fn append<'c>(
        &'c self,
        mut handle: PgHandle<'c>,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        require_open(&mut handle, batch).await?;
        self.inner.append(handle, batch).await
    }

    async fn append_alone(&self, batch: &AppendBatch) -> Result<Appended> {
        self.located(self.inner.append_alone(batch).await)
    }

    async fn open_session(&self, request: &SessionRequest) -> Result<PostgresSession> {
        self.located(self.inner.open_session(request).await)
    }

    async fn turn(&self, session: &mut PostgresSession, request: &TurnRequest<'_>) -> Result<Turn> {
        self.located(self.inner.turn(session, request).await)
            .inspect_err(|error| self.inner.note_end(error))
    }

    async fn settle(
        &self,
        session: &mut PostgresSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        self.located(self.inner.settle(session, settlements, now).await)
            .inspect_err(|error| self.inner.note_end(error))
    }

    async fn complete_in(
        &self,
        transaction: &mut PgTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        self.inner.complete_in(transaction, completed, now).await
    }

    async fn inspect(&self, lease: &Lease) -> Result<LeaseState> {
        self.located(self.inner.inspect(lease).await)
    }

    async fn close_session(&self, session: PostgresSession, now: Timestamp) -> Result<()> {
        self.located(self.inner.close_session(session, now).await)
    }

    async fn list_deliveries(
        &self,
        query: &DeliveryQuery,
        _now: Timestamp,
    ) -> Result<DeliveryPage> {
        self.located(self.inner.list_deliveries(query).await)
    }

    async fn list_events(&self, query: &EventQuery) -> Result<EventPage> {
        self.located(self.inner.list_events(query).await)
    }

    async fn requeue(&self, ids: &[DeliveryId], now: Timestamp) -> Result<Vec<Requeued>> {
        self.located(self.inner.requeue(ids, now).await)
    }

    async fn statistics(&self, now: Timestamp) -> Result<Statistics> {
        self.located(self.inner.statistics(now).await)
    }

    async fn backlog(&self) -> Result<Vec<HandlerBacklog>> {
        self.located(self.inner.backlog().await)
    }

    async fn purge(&self, request: &PurgeRequest) -> Result<Purged> {
        self.located(self.inner.purge(request).await)
    }

    async fn server_time(&self) -> Result<Option<Timestamp>> {
        self.located(self.inner.server_time().await).map(Some)
    }

    async fn watch(&self, wake: WakeUp) -> Result<Option<WatchGuard>> {
        Ok(Some(wakeups::watch(&self.inner.wakeups, wake).await))
    }

    fn operate(&self) -> Option<&dyn AdminStore> {
        Some(&*self.inner)
    }

    fn share(&self) -> Option<&Share> {
        Some(&self.inner.share)
    }

    async fn close(&self) -> Result<()> {
        self.inner.wakeups.close();
        self.inner.publishing.close().await;
        if self.inner.owns_pool {
            self.inner.pool.close().await;
        }
        self.inner.work_pool.close().await;
        Ok(())
    }

    fn force_close(&self) {
        self.inner.wakeups.close();
        self.inner.publishing.force_close();
        // Marks the pools closed at once; what they are doing ends by itself.
        if self.inner.owns_pool {
            drop(self.inner.pool.close());
        }
        drop(self.inner.work_pool.close());
    }
}
