//! The state that all clones of a `MongoStore` share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mongodb::Client;
use mongodb::options::{ReadConcern, WriteConcern};
use relaybus::store::{IsolationLevel, Share, TransactionOptions};
use relaybus::{Error, Result};
use tokio::sync::Semaphore;

use super::append::insert_batcher::InsertBatcher;
use super::append::subscriptions_version::SubscriptionsVersion;
use super::connection::key_locks::{KeyLockGuard, KeyLocks};
use super::connection::lock;
use super::connection::server::{Server, TIMEOUT};
use super::connection::transaction::{MongoTransaction, Purpose, TransactionState, Transactions};
use super::options::{MongoOptions, with_defaults};
use super::wakeups::Wakeups;
use crate::background::timeout;
use crate::lanes::expired_leases::LeaseObservations;
use crate::optional_steps::OptionalSteps;

/// The strictest isolation level that the store supports. MongoDB's snapshot isolation is not serializable, because it
/// allows write skew: two transactions can both commit although each wrote a document that the other read.
pub(super) const STRICTEST: Option<IsolationLevel> = Some(IsolationLevel::RepeatableRead);

/// The maximum number of concurrent admin queries. Each occupies a connection, and the driver's default pool has only
/// ten.
const MAX_ADMIN_QUERIES: usize = 4;

pub(super) struct Inner {
    pub(super) options: MongoOptions,
    pub(super) server: Arc<Server>,
    pub(super) wakeups: Arc<Wakeups>,
    pub(super) transactions: Arc<Transactions>,
    pub(super) key_locks: KeyLocks,
    pub(super) subscriptions_version: Arc<SubscriptionsVersion>,
    /// The lowest position that this store may give to the next event. Positions are the numbers that order stored
    /// events. They are derived from the clock, and this value keeps them increasing if the clock jumps back.
    pub(super) next_position: Mutex<i64>,
    /// Where an unfinished purge of old events resumes: the storage time and the position (the number that orders
    /// stored events) of the last event that it examined.
    pub(super) purge_cursor: Mutex<Option<(i64, i64)>>,
    pub(super) lease_observations: Mutex<LeaseObservations>,
    /// The time of the last heartbeat of each of this store's sessions that was taken over and has not been replaced
    /// yet. The replacement session uses it to tell whether missed heartbeats caused the takeover.
    pub(super) lost_heartbeats: Mutex<Vec<relaybus::clock::Timestamp>>,
    /// Whether `heads_query` in `claim::scan`, which pages through the head of every ordering key, needs an explicit
    /// sort. At first the query relies on the server returning the keys in index order. The flag is set permanently
    /// when a full page arrives out of order.
    pub(super) heads_need_sort: AtomicBool,
    pub(super) insert_batcher: Arc<InsertBatcher>,
    pub(super) admin_query_permits: Semaphore,
    pub(super) share: Share,
    pub(super) optional_steps: OptionalSteps,
}

impl Inner {
    pub(super) fn open(options: MongoOptions, client: &Client) -> Result<Self> {
        let named = options.database.as_ref().map(|name| client.database(name));
        let db = named.or_else(|| client.default_database()).ok_or_else(|| {
            Error::configuration("the MongoDB store has no database: name one in the URL, as in `mongodb://localhost/shop`, or with `MongoOptions::database`")
        })?;
        options.check(db.name())?;
        let (server, wakeups) = (Arc::new(Server::new(db, &options.prefix)), Arc::default());
        Ok(Self {
            transactions: Transactions::new(Arc::clone(&server), Arc::clone(&wakeups)),
            subscriptions_version: SubscriptionsVersion::new(Arc::clone(&server)),
            options,
            server,
            wakeups,
            key_locks: KeyLocks::default(),
            next_position: Mutex::default(),
            purge_cursor: Mutex::default(),
            lease_observations: Mutex::default(),
            lost_heartbeats: Mutex::default(),
            heads_need_sort: AtomicBool::new(false),
            insert_batcher: Arc::default(),
            admin_query_permits: Semaphore::new(MAX_ADMIN_QUERIES),
            share: Share::default(),
            optional_steps: OptionalSteps::default(),
        })
    }

    pub(super) async fn begin(&self, requested: &TransactionOptions) -> Result<MongoTransaction> {
        if requested.isolation > STRICTEST {
            return Err(Error::configuration(
                "MongoDB has no isolation level above `repeatable read`: request `repeatable read` instead",
            ));
        }
        let mut options = self.options.transactions.clone();
        if requested.isolation == STRICTEST {
            options.read_concern = Some(ReadConcern::snapshot());
        }
        if requested.completes {
            options.write_concern = Some(WriteConcern::majority());
        }
        let purpose = match (requested.completes, requested.is_for_timers) {
            (true, _) => Purpose::Handler,
            (_, true) => Purpose::Timers,
            _ => Purpose::Application,
        };
        let transaction = self.transactions.begin(options, requested, purpose).await?;
        let state: &TransactionState = transaction.state();
        let lock_keys = async {
            for &key in &requested.contended_keys {
                let guard: Option<KeyLockGuard> = self.key_locks.wait(key, &state.name).await;
                lock(&state.key_locks).extend(guard);
            }
        };
        timeout(requested.budget.unwrap_or(TIMEOUT), lock_keys).await;
        Ok(transaction)
    }

    /// Begins a transaction for the store's internal work. It ignores the user's `transaction_options`, and always uses
    /// snapshot read concern and majority write concern.
    pub(super) async fn begin_internal(
        &self,
        budget: Option<Duration>,
    ) -> Result<MongoTransaction> {
        let mut requested: TransactionOptions = TransactionOptions::default();
        requested.budget = budget;
        self.transactions
            .begin(
                with_defaults(Default::default()),
                &requested,
                Purpose::Internal,
            )
            .await
    }
}
