//! The MongoDB store, which keeps one document per event in the application's own replica set.
//!
//! An event commits atomically with the business documents that it describes. Likewise, a transactional handler's
//! writes commit atomically with the completion of its delivery. Requires MongoDB 6.0 or newer.
//!
//! ```no_run
//! # async fn example() -> relaybus::Result<()> {
//! use relaybus_stores::MongoStore;
//! let store = MongoStore::connect("mongodb://localhost/shop?replicaSet=rs0").await?;
//! # Ok(()) }
//! ```
//!
//! The rest of this page describes the implementation. For setup and operation, see `relaybus::docs::mongodb`.
//!
//! # Invariant
//!
//! A delivery that succeeds on its first attempt is written once and finished once; claiming it does not update it.
//! Only the worker's session document records which deliveries the worker has claimed.
//!
//! Every write to a delivery checks its claim counter, which is incremented whenever a claim ends, so a stale
//! worker's write has no effect. Only a takeover can end another session's claims, and it ends all claims of that
//! session at once.
//!
//! # Race conditions
//!
//! Each race condition is documented in the private module that handles it:
//!
//! - `append`: duplicate ids, per-key ordering and write conflicts.
//! - `dispatch::claim`: the dispatch cycle, and how it scans for due deliveries.
//! - `dispatch::lease`: delayed commands, lost responses, bucket ownership and takeover.
//! - `connection`: failover.
//! - `transaction`: commits with an unknown outcome, and abandoned transactions.
//! - `operate`: admin actions that run concurrently with workers, publishers or each other.
//! - `dispatch::settle`, `retention::purge`, `schema::upgrade` and `wakeups`: the races of the operation with that name.
//!
//! The `encoding::documents` module defines the document layout.
//!
//! # Commands per operation
//!
//! | Operation | Commands | Documents written |
//! | --- | --- | --- |
//! | Publish 1 or 100 events without keys, not counting the commit | 1 | One per delivery, plus one per event larger than 4 KiB |
//! | The same, with one ordering key | 2 | Also one for the key |
//! | The same, with several ordering keys | 3 | Also one per key |
//! | Publish with event ids that you supply | 1 more | |
//! | The first publish after a minute without one | Up to 2 more, for the subscriptions' version and the server's time | |
//! | Complete 200 deliveries and claim the next 200 | 3, or up to 6 with keys or several handlers | 201 |
//! | Idle worker | 1 per poll, plus 8 every 10 s: a lease renewal, a `getMore`, 3 for its status report, and 3 if it is the worker that counts the backlog. | |
//! | Idle worker with durable subscriptions | 4 more every 10 s | |
//! | Idle worker beside other workers | 1 more per poll, for its heartbeat | |

mod append;
mod connection;
mod db;
mod dispatch;
mod encoding;
mod error;
mod lifecycle;
mod operate;
mod options;
mod retention;
mod schema;
mod transaction;
mod wakeups;

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use mongodb::options::ClientOptions;
use mongodb::{Client, ClientSession, Database};
use relaybus::Error;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite};
use relaybus::store::{
    self, AppendBatch, Appended, Capabilities, Completed, EventStore, Lease, Settled, StoreFault,
    Turn, TurnRequest, TypeRef, WakeUp, WatchGuard,
};
use relaybus::{Result, clock::Timestamp};

pub use append::MAX_EVENT_BYTES;
pub use dispatch::lease::session::MongoSession;
pub use error::driver_error;
pub use options::{
    DEFAULT_COLLECTION_PREFIX, DEFAULT_PURGE_BATCH, DEFAULT_SILENCE_LIMIT, DEFAULT_TAKEOVER_MARGIN,
    MongoOptions,
};
pub use transaction::{MongoDb, MongoTransaction};

use crate::optional_steps::Goal;
use crate::precompile::{boxed, outlined, precompile};
use append::Publisher;
use connection::Connections;
use db::Db;
use dispatch::Sessions;
use lifecycle::Lifecycle;
use operate::Operator;
use retention::Retention;
use schema::Schema;
use transaction::Transactions;

/// The connection pool size of a MongoDB client that the store creates, unless the URL sets `maxPoolSize`. It is large
/// because each write occupies a connection until a majority of the replica set has acknowledged it.
const CONNECTIONS: u32 = 100;

/// The MongoDB store. See the [module documentation](self) for its guarantees.
///
/// Cloning is cheap, and all clones share the same client. Several buses can use clones of one store. When the last of
/// those buses stops, the store closes, and so do all of its clones.
#[derive(Clone)]
pub struct MongoStore {
    db: Arc<Db>,
    schema: Arc<Schema>,
    transactions: Arc<Transactions>,
    publisher: Arc<Publisher>,
    retention: Arc<Retention>,
    sessions: Arc<Sessions>,
    operator: Arc<Operator>,
    lifecycle: Arc<Lifecycle>,
}

impl MongoStore {
    /// Creates a store with the default options that uses the application's client.
    ///
    /// # Errors
    /// The same as [`MongoOptions::with_client`].
    pub fn new(client: Client) -> Result<Self> {
        MongoOptions::new().with_client(client)
    }

    /// Creates a store with the default options from a URL, which must include the database name.
    ///
    /// # Errors
    /// The same as [`MongoOptions::connect`].
    ///
    /// # Cancel safety
    /// Dropping the future leaves no connections open.
    pub async fn connect(url: impl AsRef<str>) -> Result<Self> {
        MongoOptions::new().connect(url).await
    }

    /// Returns the store's MongoDB client. Any `ClientSession` that you publish through must come from this client.
    #[must_use]
    pub fn client(&self) -> &Client {
        self.db().client()
    }

    /// Creates or upgrades the collections like `setup`, but returns only when every index is built.
    ///
    /// Use this method in a deployment step, as the CLI command `relaybus setup` does. The plain `setup` method builds
    /// the indexes for purges and admin queries in the background, and logs a failed build instead of returning an
    /// error.
    ///
    /// # Errors
    /// The errors of `setup`, and the error of any index build.
    ///
    /// # Cancel safety
    /// If the future is dropped, the next `setup` continues.
    pub async fn complete_setup(&self) -> Result<()> {
        boxed(self.schema.setup(Goal::Complete)).await
    }

    /// Returns the database that contains the store's collections.
    #[must_use]
    pub fn db(&self) -> &Database {
        self.db.connections.database()
    }

    fn open(options: MongoOptions, client: &Client, owns_client: bool) -> Result<Self> {
        let named = options.database.as_ref().map(|name| client.database(name));
        let database = named.or_else(|| client.default_database()).ok_or_else(|| {
            Error::configuration("the MongoDB store has no database: name one in the URL, as in `mongodb://localhost/shop`, or with `MongoOptions::database`")
        })?;
        options.check(database.name())?;
        let db = Arc::new(Db {
            connections: Arc::new(Connections::new(database, &options.prefix)),
            wakeups: Arc::default(),
            options,
        });
        let transactions = Transactions::new(db.clone());
        let schema = Arc::new(Schema::new(db.clone(), transactions.clone()));
        let retention = Arc::new(Retention::new(db.clone()));
        let publisher = Arc::new(Publisher::new(db.clone(), transactions.clone()));
        let sessions = Arc::new(Sessions::new(
            db.clone(),
            schema.clone(),
            transactions.clone(),
            publisher.clone(),
        ));
        let operator = Arc::new(Operator::new(
            db.clone(),
            schema.clone(),
            transactions.clone(),
            publisher.clone(),
            retention.clone(),
            sessions.clone(),
        ));
        let lifecycle = Arc::new(Lifecycle::new(
            db.clone(),
            schema.clone(),
            transactions.clone(),
            owns_client,
        ));
        Ok(Self {
            db,
            schema,
            transactions,
            publisher,
            retention,
            sessions,
            operator,
            lifecycle,
        })
    }
}

impl MongoOptions {
    /// Creates a store that uses the application's client. The store never closes that client. This call does not
    /// contact the server.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when an option is invalid, or when neither the options nor the client name a
    /// database.
    pub fn with_client(self, client: Client) -> Result<MongoStore> {
        MongoStore::open(self, &client, false)
    }

    /// Creates a store with its own client, which is closed when the store closes. This call does not wait for the
    /// server; the first operation does.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when the URL or an option is invalid, or when neither the URL nor the options name a
    /// database. `RELAYBUS_ERROR` when the DNS lookup for a `mongodb+srv://` URL fails.
    ///
    /// # Cancel safety
    /// Dropping the future leaves no connections open.
    pub async fn connect(self, url: impl AsRef<str>) -> Result<MongoStore> {
        self.connect_to(url.as_ref()).await
    }

    /// Boxed outside an `async fn`, so that this crate compiles it.
    fn connect_to(self, url: &str) -> BoxFuture<'_, Result<MongoStore>> {
        Box::pin(async move {
            if crate::urls::has_misplaced_password(url) {
                return Err(relaybus::Error::configuration(connection::url::INVALID));
            }
            let of_url = |error| connection::url::error_of(url, error);
            let mut options = ClientOptions::parse(url).await.map_err(of_url)?;
            options
                .max_pool_size
                .get_or_insert(CONNECTIONS.max(options.min_pool_size.unwrap_or(0)));
            MongoStore::open(self, &Client::with_options(options).map_err(of_url)?, true)
        })
    }
}

impl fmt::Debug for MongoStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MongoStore")
            .field("database", &self.db().name())
            .field("options", &self.db.options)
            .finish_non_exhaustive()
    }
}

precompile!(MongoStore);

impl EventStore for MongoStore {
    type Family = MongoDb;
    type Transaction = MongoTransaction;
    type Session = MongoSession;

    fn operate(&self) -> Option<&dyn store::operate::AdminStore> {
        Some(&*self.operator)
    }

    fn subscription_store(&self) -> Option<&dyn store::subscriptions::SubscriptionStore> {
        Some(&*self.operator)
    }

    fn share(&self) -> Option<&store::Share> {
        Some(self.lifecycle.share())
    }

    async fn begin(&self, options: &store::TransactionOptions) -> Result<Self::Transaction> {
        outlined!(self.transactions.begin(options)).await
    }

    async fn open_session(&self, request: &store::SessionRequest) -> Result<Self::Session> {
        outlined!(self.sessions.open_session(request)).await
    }

    async fn settle(
        &self,
        session: &mut Self::Session,
        settlements: &[store::Settlement],
        now: Timestamp,
    ) -> Result<Vec<store::Settled>> {
        outlined!(self.sessions.settle(session, settlements, now)).await
    }

    async fn inspect(&self, lease: &store::Lease) -> Result<store::LeaseState> {
        outlined!(self.sessions.inspect(lease)).await
    }

    async fn list_deliveries(
        &self,
        query: &store::DeliveryQuery,
        _: Timestamp,
    ) -> Result<store::DeliveryPage> {
        outlined!(self.operator.list_deliveries(query)).await
    }

    async fn list_events(&self, query: &store::EventQuery) -> Result<store::EventPage> {
        outlined!(self.operator.list_events(query)).await
    }

    async fn purge(&self, request: &store::PurgeRequest) -> Result<store::Purged> {
        outlined!(self.retention.purge(request)).await
    }

    async fn erase_payloads(&self, request: &store::EraseRequest<'_>) -> Result<u64> {
        outlined!(self.retention.erase_payloads(request)).await
    }

    async fn unerased_events(
        &self,
        after: Option<&str>,
    ) -> Result<store::operate::Page<relaybus::event::EventId>> {
        outlined!(self.retention.unerased_events(after)).await
    }

    fn name(&self) -> &'static str {
        "mongodb"
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::none();
        capabilities.durable = true;
        capabilities.scheduling = self.db.options.scheduling;
        capabilities.timers = self.db.options.timers;
        capabilities.several_processes = true;
        capabilities.completion_history = self.db.options.history;
        capabilities.concurrent_writers = true;
        capabilities.reports_commits = self.db.options.change_streams;
        capabilities.strictest_isolation = transaction::begin::STRICTEST;
        capabilities
    }

    fn handles(&self) -> &'static [TypeRef] {
        const {
            &[
                TypeRef::of::<MongoTransaction>(),
                TypeRef::of::<ClientSession>(),
            ]
        }
    }

    fn is_serialization_failure(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        error.downcast_ref().map_or_else(
            || error::fault_from_message(error).is_some_and(|fault| fault != StoreFault::Broken),
            error::is_transient,
        )
    }

    fn fault_in(&self, error: &(dyn std::error::Error + 'static)) -> Option<StoreFault> {
        let Some(error) = error.downcast_ref() else {
            return error::fault_from_message(error);
        };
        let is_outage = error::is_outage(error);
        if is_outage && self.db.connections.is_down() {
            Some(StoreFault::Unavailable)
        } else if error::is_aborted(error) {
            Some(StoreFault::Aborted)
        } else if error::is_transient(error) {
            Some(StoreFault::Conflict)
        } else {
            is_outage.then_some(StoreFault::Broken)
        }
    }

    async fn setup(&self) -> Result<()> {
        boxed(self.schema.setup(Goal::Usable)).await
    }

    async fn verify(&self) -> Result<()> {
        outlined!(self.schema.verify()).await?;
        outlined!(self.schema.check_shard_keys()).await?;
        outlined!(self.schema.require_upgraded()).await
    }

    async fn append<'c>(
        &'c self,
        session: &'c mut ClientSession,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        boxed(self.publisher.append(session, batch)).await
    }

    async fn append_alone(&self, batch: &AppendBatch) -> Result<Appended> {
        boxed(self.publisher.append_alone(batch)).await
    }

    async fn put_timer<'c>(
        &'c self,
        session: &'c mut ClientSession,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        boxed(self.publisher.put_timer(session, timer)).await
    }

    async fn take_timers<'c>(
        &'c self,
        session: &'c mut ClientSession,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        boxed(self.publisher.take_timers(session, names, now)).await
    }

    async fn list_timers(&self, query: &TimerQuery) -> Result<Vec<StoredTimer>> {
        boxed(self.publisher.list_timers(query)).await
    }

    async fn turn(&self, session: &mut MongoSession, request: &TurnRequest<'_>) -> Result<Turn> {
        let turn = boxed(self.sessions.turn(session, request)).await;
        self.sessions.track_session_loss(session, turn)
    }

    async fn complete_in(
        &self,
        transaction: &mut MongoTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        outlined!(
            self.sessions
                .complete_in(transaction, &completed.lease, now)
        )
        .await
    }

    async fn complete_all_in(
        &self,
        transaction: &mut MongoTransaction,
        completed: &[Completed],
        now: Timestamp,
    ) -> Result<bool> {
        let leases: Vec<&Lease> = completed.iter().map(|one| &one.lease).collect();
        outlined!(self.sessions.complete_all_in(transaction, &leases, now)).await
    }

    async fn close_session(&self, session: MongoSession, _now: Timestamp) -> Result<()> {
        outlined!(self.sessions.close_session(session)).await
    }

    async fn server_time(&self) -> Result<Option<Timestamp>> {
        outlined!(self.db.connections.hello()).await.map(Some)
    }

    async fn watch(&self, wake: WakeUp) -> Result<Option<WatchGuard>> {
        let connections = self
            .db
            .options
            .change_streams
            .then_some(&self.db.connections);
        Ok(Some(
            outlined!(self.db.wakeups.watch(connections, wake)).await,
        ))
    }

    async fn close(&self) -> Result<()> {
        self.lifecycle.close().await;
        Ok(())
    }

    fn force_close(&self) {
        self.lifecycle.force_close();
    }
}
