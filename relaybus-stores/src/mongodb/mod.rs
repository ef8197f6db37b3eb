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
//! For setup and operation, see `relaybus::docs::mongodb`. This page has the details, and describes the implementation from
//! "Invariant" on.
//!
//! # Session settings
//!
//! The store's client, `bus.transaction` and transactional handlers get the same settings as any client and transaction for
//! your URL, except for the following. **The bus's transactions ignore the read concern, write concern and read preference of
//! the URL and the client,** even stricter ones. Set the concerns and the commit's timeout with `transaction_options` instead.
//!
//! - Read concern `level`: `snapshot`. The isolation level repeatable read always uses it. A transaction reads one state of
//!   the database. To create a collection or an index explicitly in a transaction, choose `local`.
//! - Write concern `w`, `j` and `wtimeout`: `w: "majority"` and nothing else. Handlers always use it. A failover must not undo
//!   a commit.
//! - `readPreference`: Always `primary`. Transactions cannot read from a secondary.
//! - The commit's `maxTimeMS`: The bus's `transaction_timeout`, or the handler's timeout (plus 1 s if events share the
//!   transaction), but at most 30 s. Unset if there is no timeout. A commit does not wait indefinitely for a majority.
//! - Read concern `afterClusterTime`: In a handler, the time of its session's previous transaction. Handlers reuse their
//!   sessions, so that a takeover can abort their transactions.
//! - The client's `max_pool_size`: 100 on the store's own client, unless the URL sets `maxPoolSize`. The driver's default is
//!   too small.
//!
//! The store sends its own commands to the primary with a majority write concern, regardless of the client's defaults. An
//! event is not handled until a majority of the replica set has it. Each process runs up to four admin queries at a time. If
//! the change stream takes the client's last connection, the store logs a warning and polls instead. While the stream is
//! broken, events from other processes wait for the next poll.
//!
//! # Write conflicts and aborted transactions
//!
//! A publish that is its transaction's first command waits for a conflicting transaction. The wait ends at the transaction
//! timeout, or within a minute if there is none. In a transactional handler, it waits for its process's other publishers of
//! the key. If a handler keeps conflicting, it logs a warning at most once a minute. With a single worker, `concurrency = 1`
//! also ends the conflicts between the handler's calls.
//!
//! Under repeatable read, a retry first waits, up to the transaction timeout, for its process's other publishers of the key,
//! so only another process can cause a second conflict on it.
//!
//! Any failed write aborts its transaction. The server also aborts a transaction that runs longer than
//! `transactionLifetimeLimitSeconds`. If you ignore the failure and continue, the next command fails with `NoSuchTransaction`.
//! If the server aborts a handler's transaction without a write conflict, which an election also causes, the failure counts
//! toward the attempt limit from the fourth consecutive time. The error then names the server's limit.
//!
//! # Subscriptions
//!
//! Publishers cache the subscriptions' version for two seconds, so a new subscription's catch-up waits that long, and then
//! for open transactions. MongoDB does not report what a transaction has written, so this includes read-only transactions, in
//! every database of the deployment. A crashed client's transaction delays a new handler until it is aborted.
//! `relaybus unsubscribe` waits for the same transactions.
//!
//! Without the privilege `inprog`, a user sees only its own transactions. If any process has ever used the store as another
//! user, the wait therefore lasts 1.5 times the server's `transactionLifetimeLimitSeconds`. A user that cannot read that
//! parameter assumes its default of 60.
//!
//! A publish that writes a single document uses no transaction, so a subscribing worker cannot wait for it. If that write
//! stalls while a worker subscribes, the publisher adds the missing delivery before the call returns. If the publisher crashes
//! first, only a backfill adds it.
//!
//! # Crashes and stalls
//!
//! When a process crashes with an open transaction, no other process can write the keys, event ids, timers and other documents
//! that it changed. An inbox that receives such an event waits, and so do the messages behind it. The transaction is aborted
//! as follows:
//!
//! - A transactional handler's is aborted by the takeover, within 5 s.
//! - The takeover also aborts up to 256 concurrent transactions that relaybus has opened in a worker: to store a received,
//!   detached or recurring event, to set or fire timers, to complete deliveries, to end a session, or for an admin action.
//! - The server aborts those of a process without a running dispatcher, such as the CLI, a bus without handlers, or one that
//!   is still starting. It also aborts the application's, including `bus.transaction`.
//!
//! A publish, inbox or admin action that has been blocked for five seconds logs a warning.
//!
//! While several workers run, each writes a heartbeat at every poll. A worker that starts after a crash takes over too. The
//! running deliveries of plain handlers and routes stay reserved for the silent worker until its lease would have expired,
//! because it may still be running them. If it returns within its lease:
//!
//! - **Non-transactional handlers and routes finish,** and the stall costs them no attempt. The worker keeps renewing their
//!   reservations, and claims nothing new until they have finished. Admin queries show them as delayed deliveries meanwhile.
//! - **The owner of a global limit cancels its calls,** because a standby may have replaced it. Their deliveries run when its
//!   lease would have expired.
//! - **Transactional handlers use up one attempt.** They cannot commit, and can overlap with their next attempt. Raise
//!   `silence_limit` if they must survive such a stall.
//!
//! The worker then logs a warning, and is judged by its lease for a while. Handlers that keep blocking the runtime's threads
//! therefore cause only one such takeover.
//!
//! In these cases, recovery waits for the lease and the `takeover_margin`:
//!
//! - The dead worker, or every other worker, has a `poll_interval` above a third of its `silence_limit`.
//! - The dead worker had recently been taken over after a stall.
//! - `silence_limit` is not less than the `lease`. Use this to turn heartbeats off.
//!
//! Workers abort transactions with `killSessions`, which needs no privilege beyond `readWrite`. It has no effect on another
//! database user's transactions, and the strict Stable API rejects it. Recovery then waits until the server aborts them.
//!
//! If a member is down during an upgrade, `setup` builds indexes as soon as a majority can. If the primary freezes or is cut
//! off, a detached publish continues on the new primary once the driver has found it.
//!
//! # Administration
//!
//! - Workers learn of an admin action through the change stream, or else at their next poll. For this, the action inserts and
//!   deletes a small outbox document, which your own change streams see too.
//! - An admin action can miss a claim in progress, so a handler can start just as an operator dead-letters or reassigns the
//!   delivery. The admin action wins, and a transactional handler's writes are rolled back. Likewise, a plain handler can run
//!   twice if its retry becomes due during `run-now`.
//! - A CLI whose user cannot read `relaybus_rate_limits` shows no rate limits and cannot end them. It reports an error only if
//!   you pass `--scheduling`.
//! - The counter document of an ordering key is deleted after seven days without an event.
//! - Leave `relaybus_timers` unsharded.
//!
//! # Data of the TypeScript package
//!
//! `relaybus::docs::mongodb_upgrade` has the steps, which are untested on a database that the package wrote. Versions before
//! 0.3 store deliveries to brokers under handler ids that the Rust service's routes do not use.
//!
//! The store copies up to 200 events per transaction, and several processes can start at the same time. A bus built with
//! `setup_store(false)` copies nothing, and fails to start until the copy is complete. The store recognizes the TypeScript
//! data by the index on `(eventId, handler)` of `relaybus_deliveries`, so restore any copy with its indexes. Without that
//! index, `start` fails. **If the user may not list the collection's indexes, `start` cannot see the old data, and copies
//! nothing.**
//!
//! - An event: It keeps its id and envelope. The payload and headers are stored as `JSON.stringify` would write them.
//! - The events of one ordering key: They keep their order, and newly published events follow them.
//! - A `pending` delivery: It stays pending, with its due time, attempt count and last error.
//! - A `processing` delivery: It becomes due immediately. The interrupted attempt still counts toward the attempt limit.
//! - A `dead` delivery: It becomes a dead letter that you can requeue.
//! - A `completed` delivery: Its handler does not run again if the same event arrives again. It is listed if you enable
//!   `completion_history(true)`.
//! - The `completed_deliveries` collection of later versions: It is not copied.
//!
//! The TypeScript documents need these fields, with all times stored as BSON dates:
//!
//! - An event needs `_id`, `type`, `source`, `occurredAt` and `payload`. An event with a `key` also needs `sequence`.
//! - A delivery needs `eventId`, `handler`, `status`, `attempts` and `createdAt`. A pending delivery also needs `dueAt`.
//!
//! If such a field is missing or has the wrong type, `bus.start()` fails with `RELAYBUS_CONFIGURATION` and names the event and
//! the field. A delivery whose event is missing is skipped.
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
use relaybus::store::operate::Delivery;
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
use operate::Operator;
use retention::Retention;
use schema::Schema;
use transaction::Transactions;

/// The MongoDB store. See the [module documentation](self) for its guarantees.
///
/// Cloning is cheap, and all clones share the same client. Several buses can use clones of one store. When the last of
/// those buses stops, the store closes, and so do all of its clones.
#[derive(Clone)]
pub struct MongoStore {
    assembly: Arc<Assembly>,
    parts: Parts,
}

/// The parts on which `lifecycle` implements `Backend`, and `outbox` implements `Outbox`.
#[derive(Debug)]
struct Assembly {
    db: Arc<Db>,
    schema: Arc<Schema>,
    transactions: Arc<Transactions>,
    publisher: Arc<Publisher>,
    sessions: Arc<Sessions>,
    /// Whether the store created its MongoDB client, and therefore shuts it down.
    owns_client: bool,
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
        boxed(self.assembly.schema.setup(Goal::Complete)).await
    }

    /// Returns the database that contains the store's collections.
    #[must_use]
    pub fn db(&self) -> &Database {
        self.assembly.db.connections.database()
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
        let retention = Arc::new(Retention::new(db.clone(), transactions.clone()));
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
        let assembly = Arc::new(Assembly {
            db,
            schema,
            transactions,
            publisher,
            sessions,
            owns_client,
        });
        let parts = Parts::new(assembly.clone(), retention, operator).shared();
        Ok(Self { assembly, parts })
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
            let options: ClientOptions = connection::url::client_options(url).await?;
            let client: Client = Client::with_options(options)
                .map_err(|error| connection::url::error_of(url, error))?;
            MongoStore::open(self, &client, true)
        })
    }
}

impl fmt::Debug for MongoStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MongoStore")
            .field("database", &self.db().name())
            .field("options", &self.assembly.db.options)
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
        outlined!(self.assembly.transactions.begin(options)).await
    }

    async fn append<'c>(
        &'c self,
        session: &'c mut ClientSession,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        boxed(self.assembly.publisher.append(session, batch)).await
    }

    async fn put_timer<'c>(
        &'c self,
        session: &'c mut ClientSession,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        boxed(self.assembly.publisher.put_timer(session, timer)).await
    }

    async fn take_timers<'c>(
        &'c self,
        session: &'c mut ClientSession,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        boxed(self.assembly.publisher.take_timers(session, names, now)).await
    }

    async fn mark_announced<'c>(
        &'c self,
        handle: &'c mut ClientSession,
        letters: &'c [&'c Delivery],
    ) -> Result<bool> {
        boxed(self.assembly.publisher.mark_announced(handle, letters)).await
    }

    async fn complete_in(
        &self,
        transaction: &mut MongoTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        let sessions = &self.assembly.sessions;
        outlined!(sessions.complete_in(transaction, &completed.lease, now)).await
    }

    async fn complete_all_in(
        &self,
        transaction: &mut MongoTransaction,
        completed: &[Completed],
        now: Timestamp,
    ) -> Result<bool> {
        let leases: Vec<&Lease> = completed.iter().map(|one| &one.lease).collect();
        let sessions = &self.assembly.sessions;
        outlined!(sessions.complete_all_in(transaction, &leases, now)).await
    }
}
