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
mod outbox;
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
use relaybus::store::timers::{StoredTimer, TimerFound, TimerWrite};
use relaybus::store::{self, AppendBatch, Appended, Completed, EventStore, Lease, Parts, Settled};
use relaybus::{Result, clock::Timestamp};

pub use append::MAX_EVENT_BYTES;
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
use outbox::StoreOutbox;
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
    sessions: Arc<Sessions>,
    parts: Parts,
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
    /// `setup` waits only for the unique indexes, and for those that serve claims and the count of dead letters.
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
        let outbox = Arc::new(StoreOutbox::new(
            db.clone(),
            publisher.clone(),
            sessions.clone(),
        ));
        let parts = Parts::new(lifecycle, outbox, retention, operator.clone(), operator).shared();
        Ok(Self {
            db,
            schema,
            transactions,
            publisher,
            sessions,
            parts,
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

    fn parts(&self) -> &Parts {
        &self.parts
    }

    async fn begin(&self, options: &store::TransactionOptions) -> Result<Self::Transaction> {
        outlined!(self.transactions.begin(options)).await
    }

    async fn append<'c>(
        &'c self,
        session: &'c mut ClientSession,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        boxed(self.publisher.append(session, batch)).await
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
}
