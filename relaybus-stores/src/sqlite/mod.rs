//! The SQLite store: one file, several processes, no server.
//!
//! Events and deliveries live in the application's own database file, so an event commits with the
//! rows it tells of, and the completion of a transactional handler commits with its effects:
//! exactly once, whatever happens.
//!
//! ```no_run
//! # async fn example() -> relaybus::Result<()> {
//! use relaybus_stores::SqliteStore;
//! use relaybus_stores::sqlite::Durability;
//! let store = SqliteStore::builder("data/app.db").durability(Durability::Full).build().await?;
//! # Ok(()) }
//! ```
//!
//! # Invariant
//!
//! There is one writer at a time, of all processes. So the number of an event (`seq`, drawn under
//! the write lock) is the commit order, the row of a delivery is its own lease (`session` and
//! `claims`), and no statement meets another in its middle. Of each handler and key only the head
//! is in `ready`, where claims look; its followers are in `waiting`.
//!
//! # Interleavings
//!
//! They are told where they are stopped: `clock` (clocks that are set), `claim` (lost answers,
//! completions that meet nothing), `lease` (takeover, and which lease rules the single writer makes
//! trivial), `lease/sign` (who is dead), `settle`, `purge`, `append`, `operate` (operators beside
//! workers), and in `connection` `transaction`, `fair_lock` and `writer`.
//!
//! # How it does the operations of a store
//!
//! | operation | here |
//! | --- | --- |
//! | `append` | one text: events, heads into `ready`, followers into `waiting`; `seq` is the commit order |
//! | `open_session` | a row of `sessions`, and a locked file as its sign of life |
//! | `turn` | a look without a lock when there is nothing to settle; then one transaction that completes, renews, reads what is due, packed into one value, and marks it |
//! | `turn` with a sweep | first takes over sessions that expired or whose process is dead |
//! | `settle` | one transaction, each delivery by its whole key with session and claims |
//! | `complete_in` | the same in the handler's transaction, after a look whether it is still open |
//! | `inspect` | takes the write lock, which waits for a commit on its way, then reads |
//! | `watch` | the folder's change events for the log, then a look whether others stored something |
//! | `operate` | questions on connections of their own, without a lock; a step is one transaction |
//! | `server_time` | none: one machine |
//!
//! # Limits
//!
//! A transaction, a transactional handler's too, holds the only write lock while it is open: keep
//! it short. The file must be on a local disk: the write-ahead log needs shared memory. Do not copy
//! the file's parts inside a process that uses it: back up with `VACUUM INTO`. An event has at most
//! 256 MiB. Text in the file must be UTF-8, which it is unless an application chose UTF-16.
//!
//! A call of the bus that writes, made inside a transaction of the same file (`publish_detached`,
//! another `transaction`, `drain`), would wait for itself. It is refused at once with
//! `RELAYBUS_TRANSACTION_REQUIRED`: in the closure of a `bus.transaction`, in `#[transaction]`
//! functions and in transactional handlers. The code around a `bus.begin()` is not known to be
//! inside, and neither is a task that was spawned inside: there such a call waits until SQLite
//! gives up, after five seconds.
//!
//! A transaction of a store on another file is refused. A connection of your own is taken as it is:
//! that it is one of this store's file, only you know. What is published through one of another
//! file that has tables of relaybus too is stored there, for whoever works on that file.
//!
//! Two things a transaction cannot protect from its own code:
//! - *An error that is swallowed.* When the disk is full or fails, SQLite takes the whole
//!   transaction back at that statement, and what the code runs after it on the same connection is
//!   no longer in a transaction: each statement stands by itself, at once and for good. So return
//!   such an error and let the transaction end. The store does what it can: it completes no
//!   delivery in such a transaction, and its commit fails.
//! - *A dropped `publish_all`.* Its events are written in groups, each of them whole. When the
//!   future of a `publish_all` in a transaction of your own is dropped midway (by `select!` or a
//!   timeout around it), the groups before stay in the transaction, and would be committed with
//!   it: roll back then.

mod admin;
mod append;
mod args;
mod claim;
mod clock;
mod connection;
mod error;
mod foreign_commits;
mod inner;
mod lease;
mod operate;
mod options;
mod purge;
mod same_file;
mod settle;
mod setup;
mod sql;
mod tables;
mod upgrade;
mod wakeups;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::store::operate::AdminStore;
use relaybus::store::{
    AppendBatch, Appended, Capabilities, Completed, Database, DeliveryId, DeliveryPage,
    DeliveryQuery, EventPage, EventQuery, HandlerBacklog, IsolationLevel, Lease, LeaseState,
    PurgeRequest, Purged, Requeued, SessionRequest, Settled, Settlement, Share, Statistics,
    StoreFault, StoreTransaction, TransactionOptions, Turn, TurnRequest, TypeRef, WakeUp,
    WatchGuard, Watchers,
};
use relaybus::{Result, clock::Timestamp, store::EventStore};
use sqlx::Row;
use sqlx::pool::PoolConnection;
use sqlx::sqlite::SqliteConnection;

pub use append::MAX_EVENT_BYTES;
pub use connection::transaction::{Sqlite, SqliteTransaction};
pub use lease::session::SqliteSession;
pub use options::{DEFAULT_TABLE_PREFIX, Durability, SqliteStoreBuilder};

use args::Binds;
use connection::call::rows;
use connection::fair_lock::FairLock;
use connection::pool;
use connection::writer::{Counters, Writer};
use foreign_commits::Others;
use inner::Inner;
use lease::sign::Signs;
use sql::Sql;

use crate::statements::Texts;

/// The SQLite store; the module page has its contract. Cloning is cheap and shares everything; the
/// last bus on one of the clones that stops closes them all.
#[derive(Clone, Debug)]
pub struct SqliteStore {
    inner: Arc<Inner>,
}

/// Calls that a store has sent to SQLite so far, for tests of what an operation costs.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Calls {
    /// On the writer's connection.
    pub writes: u64,
    /// On connections that read.
    pub reads: u64,
}

impl SqliteStore {
    /// Opens the store in the file at `path` with the default options; see
    /// [`SqliteStoreBuilder::build`].
    ///
    /// # Errors
    /// As [`SqliteStoreBuilder::build`].
    ///
    /// # Cancel safety
    /// Dropping the future leaves nothing behind.
    pub async fn open(path: impl Into<PathBuf>) -> Result<Self> {
        Self::builder(path).build().await
    }

    /// Options of a store in the file at `path`.
    pub fn builder(path: impl Into<PathBuf>) -> SqliteStoreBuilder {
        SqliteStoreBuilder::new(path.into())
    }

    /// Options of a store at a URL such as `sqlite://data/app.db`. What follows `sqlite://` is the
    /// path as it is, without escapes and parameters.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when the URL does not begin with `sqlite:` or names no path.
    pub fn from_url(url: &str) -> Result<SqliteStoreBuilder> {
        options::path_of_url(url).map(SqliteStoreBuilder::new)
    }

    /// The file of the store, links resolved.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// A connection for the application's own reads on the same file. It refuses to write; for that
    /// open a transaction.
    ///
    /// Dropping it gives it back. Do not keep a read transaction open on it: the log of the file
    /// grows meanwhile.
    ///
    /// # Errors
    /// `RELAYBUS_ERROR` when the file cannot be opened, the store is closed, or no connection gets
    /// free in five seconds.
    ///
    /// # Cancel safety
    /// Dropping the future leaves nothing behind.
    pub async fn reader(&self) -> Result<PoolConnection<sqlx::Sqlite>> {
        self.inner
            .lent_readers
            .acquire()
            .await
            .map_err(|error| self.inner.error("open a connection", error))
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
        self.inner.raise_minimum_reader().await
    }

    /// What the store has sent to SQLite so far.
    #[doc(hidden)]
    #[must_use]
    pub fn calls(&self) -> Calls {
        let counters = &self.inner.counters;
        Calls {
            writes: counters.writes.load(Ordering::Relaxed),
            reads: counters.reads.load(Ordering::Relaxed),
        }
    }

    /// Every text the store sends, by name, for the test of their plans.
    #[doc(hidden)]
    #[must_use]
    pub fn texts(&self) -> Vec<(String, String)> {
        let examples = self.inner.sql.examples().into_iter();
        examples
            .map(|(name, statement)| (name, statement.text().to_owned()))
            .collect()
    }

    /// The connections of operators' questions and of their steps, for the test of what they cost.
    #[doc(hidden)]
    #[must_use]
    pub fn operators_pools(&self) -> [&sqlx::SqlitePool; 2] {
        [&self.inner.operators, &self.inner.transactions]
    }

    /// A setting of the connection that the store writes through, for tests.
    #[doc(hidden)]
    pub async fn writer_pragma(&self, name: &'static str) -> Result<i64> {
        let texts = Texts::new(&["-- name: pragma\nPRAGMA {setting};"], Vec::new(), |_| {
            name.into()
        });
        let pragma = texts.statement("pragma", &[]);
        let what = "read a setting";
        let outcomes = self
            .inner
            .write_one(what, &pragma, Binds::default())
            .await?;
        let value = rows(&outcomes).first().ok_or(sqlx::Error::RowNotFound);
        let value = value.and_then(|row| row.try_get(0));
        value.map_err(|error| self.inner.error(what, error))
    }

    async fn connect(builder: SqliteStoreBuilder) -> Result<Self> {
        builder.check()?;
        let path = Arc::new(options::resolve(&builder.path)?);
        let sql = Sql::new(&builder.prefix, builder.history);
        setup::check_file(&path, &sql, tables::Missing::Allowed).await?;
        let options = builder.connection(&path, false);
        let reader_options = builder.reader(&path);
        let gate = Arc::new(FairLock::new(&path));
        let database = Database::new(path.to_string_lossy());
        let counters = Arc::new(Counters::default());
        let state = &sql.setup.connection_state;
        let inner = Inner {
            writer: Writer::new(
                options.clone(),
                Arc::clone(&gate),
                Arc::clone(&counters),
                database.clone(),
            ),
            readers: pool::readers(reader_options.clone()),
            operators: pool::readers(reader_options.clone()),
            lent_readers: pool::lent_readers(reader_options.clone(), state),
            transactions: pool::transactions(options, state),
            can_watch: wakeups::can_watch(&path),
            signs: Signs::new(&path),
            path,
            sql,
            database,
            builder,
            gate,
            reader_options,
            watchers: Watchers::default(),
            own: Arc::default(),
            share: Share::default(),
            held: Mutex::default(),
            counters,
            purge_cursor: AtomicI64::new(0),
            file: Mutex::default(),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }
}

impl SqliteStoreBuilder {
    /// Opens the store. The file may not exist yet: [`relaybus::store::EventStore::setup`] creates it.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when an option is not valid or the path cannot be a store: a
    /// folder, a device, a hard link, a path whose folder does not exist, a file of another
    /// application or with other tables under the names of the store's. `RELAYBUS_ERROR` when there
    /// is a file and it is not a SQLite file, is damaged or may not be read.
    ///
    /// # Cancel safety
    /// Dropping the future leaves nothing behind.
    pub async fn build(self) -> Result<SqliteStore> {
        SqliteStore::connect(self).await
    }
}

impl EventStore for SqliteStore {
    type Family = Sqlite;
    type Transaction = SqliteTransaction;
    type Session = SqliteSession;

    fn name(&self) -> &'static str {
        "sqlite"
    }

    #[allow(deprecated, reason = "older programs read `isolation_levels`")]
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::none();
        capabilities.durable = true;
        capabilities.several_processes = true;
        capabilities.completion_history = self.inner.sql.history();
        capabilities.reports_commits = self.inner.can_watch;
        // Every transaction runs as if it were alone, so each level is kept.
        capabilities.strictest_isolation = Some(IsolationLevel::Serializable);
        capabilities.isolation_levels = true;
        capabilities
    }

    fn handles(&self) -> &'static [TypeRef] {
        const {
            &[
                TypeRef::of::<SqliteTransaction>(),
                TypeRef::of::<SqliteConnection>(),
            ]
        }
    }

    fn fault_in(&self, error: &(dyn std::error::Error + 'static)) -> Option<StoreFault> {
        error::fault_in(error.downcast_ref()?)
    }

    fn database(&self) -> Option<&Database> {
        Some(&self.inner.database)
    }

    async fn setup(&self) -> Result<()> {
        self.inner.setup().await
    }

    async fn verify(&self) -> Result<()> {
        self.inner.verify().await
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<SqliteTransaction> {
        self.inner.recheck_file()?;
        self.inner.begin(options).await
    }

    async fn append<'c>(
        &'c self,
        handle: &'c mut SqliteConnection,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        batch.refuse_larger(MAX_EVENT_BYTES)?;
        if !pool::is_open_on(handle)
            .await
            .map_err(|error| self.inner.error(append::STORING, error))?
        {
            return Err(append::without_transaction(batch));
        }
        let appended = self.inner.append_in(handle, batch).await?;
        self.inner.own.wrote(batch, &appended);
        Ok(appended)
    }

    async fn append_alone(&self, batch: &AppendBatch) -> Result<Appended> {
        batch.refuse_larger(MAX_EVENT_BYTES)?;
        if batch.events.is_empty() {
            return Ok(Appended::default());
        }
        self.inner.recheck_file()?;
        if append::may_be_refused_midway(batch) {
            let mut transaction = self.inner.begin(&TransactionOptions::default()).await?;
            let appended = self.inner.append_in(&mut transaction, batch).await?;
            self.inner.own.wrote(batch, &appended);
            transaction.commit().await?;
            return Ok(appended);
        }
        let calls = append::calls_alone(&self.inner.sql, batch);
        let commit = self
            .inner
            .own
            .storing(i64::try_from(batch.events.len()).unwrap_or(i64::MAX));
        let answers = self.inner.write(append::STORING, calls).await?;
        let appended = self.inner.outcomes_alone(batch, &answers)?;
        commit.stored(&appended);
        if foreign_commits::is_due(batch, &appended) {
            self.inner.watchers.wake();
        }
        Ok(appended)
    }

    async fn open_session(&self, request: &SessionRequest) -> Result<SqliteSession> {
        self.inner.recheck_file()?;
        self.inner.open_session(request).await
    }

    async fn turn(&self, session: &mut SqliteSession, request: &TurnRequest<'_>) -> Result<Turn> {
        self.inner.turn(session, request).await
    }

    async fn settle(
        &self,
        session: &mut SqliteSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        self.inner.settle(session, settlements, now).await
    }

    async fn complete_in(
        &self,
        transaction: &mut SqliteTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        self.inner.complete_in(transaction, completed, now).await
    }

    async fn inspect(&self, lease: &Lease) -> Result<LeaseState> {
        self.inner.inspect(lease).await
    }

    async fn close_session(&self, session: SqliteSession, now: Timestamp) -> Result<()> {
        self.inner.close_session(session, now).await
    }

    async fn list_deliveries(
        &self,
        query: &DeliveryQuery,
        _now: Timestamp,
    ) -> Result<DeliveryPage> {
        self.inner.list_deliveries(query).await
    }

    async fn list_events(&self, query: &EventQuery) -> Result<EventPage> {
        self.inner.list_events(query).await
    }

    async fn requeue(&self, ids: &[DeliveryId], now: Timestamp) -> Result<Vec<Requeued>> {
        self.inner.requeue(ids, now).await
    }

    async fn statistics(&self, now: Timestamp) -> Result<Statistics> {
        self.inner.recheck_file()?;
        self.inner.statistics(now).await
    }

    async fn backlog(&self) -> Result<Vec<HandlerBacklog>> {
        self.inner.backlog().await
    }

    async fn purge(&self, request: &PurgeRequest) -> Result<Purged> {
        self.inner.purge(request).await
    }

    async fn watch(&self, wake: WakeUp) -> Result<Option<WatchGuard>> {
        let Inner {
            sql,
            readers,
            own,
            watchers,
            path,
            ..
        } = &*self.inner;
        let others = Others::new(
            readers.clone(),
            sql.fixed.look_at_others.clone(),
            Arc::clone(own),
        )
        .await;
        Ok(Some(wakeups::watch(watchers, path, wake, others)))
    }

    fn operate(&self) -> Option<&dyn AdminStore> {
        Some(&*self.inner)
    }

    fn share(&self) -> Option<&Share> {
        Some(&self.inner.share)
    }

    async fn close(&self) -> Result<()> {
        self.inner.writer.close().await;
        self.inner.transactions.close().await;
        self.inner.readers.close().await;
        self.inner.lent_readers.close().await;
        self.inner.operators.close().await;
        Ok(())
    }

    fn force_close(&self) {
        self.inner.writer.force_close();
        // Marks the pools closed at once; what they are doing ends by itself.
        drop(self.inner.transactions.close());
        drop(self.inner.readers.close());
        drop(self.inner.lent_readers.close());
        drop(self.inner.operators.close());
    }
}
