//! The state that all clones of a `MongoStore` share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mongodb::Client;
use mongodb::options::{ReadConcern, WriteConcern};
use relaybus::store::{IsolationLevel, Share, TransactionOptions};
use relaybus::{Error, Result};
use tokio::sync::Semaphore;

use super::append::insert_batcher::Together;
use super::append::subscriptions_version::SubscriptionsVersion;
use super::connection::key_locks::{KeyLines, Place};
use super::connection::lock;
use super::connection::server::{PATIENCE, Server};
use super::connection::transaction::{MongoTransaction, Own, Transactions};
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
const QUESTIONS: usize = 4;

pub(super) struct Inner {
    pub(super) options: MongoOptions,
    pub(super) server: Arc<Server>,
    pub(super) wakeups: Arc<Wakeups>,
    pub(super) transactions: Arc<Transactions>,
    pub(super) key_lines: KeyLines,
    pub(super) subscriptions_version: Arc<SubscriptionsVersion>,
    /// The lowest event position that this store has not assigned yet. It keeps positions increasing if the clock does
    /// not.
    pub(super) next_position: Mutex<i64>,
    /// Where an unfinished purge resumes: the storage time and the position of the last event that it examined.
    pub(super) purged_to: Mutex<Option<(i64, i64)>>,
    pub(super) lease_observations: Mutex<LeaseObservations>,
    /// The time of the last heartbeat of each session that this store lost and that no new session has replaced yet.
    pub(super) lost_after: Mutex<Vec<relaybus::clock::Timestamp>>,
    /// Set once the server has returned the keys of a per-key scan (`page` in `claim::scan`) out of order. From then
    /// on, that query sorts its results explicitly.
    pub(super) sorts_pages: AtomicBool,
    pub(super) together: Arc<Together>,
    pub(super) questions: Semaphore,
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
            key_lines: KeyLines::default(),
            next_position: Mutex::default(),
            purged_to: Mutex::default(),
            lease_observations: Mutex::default(),
            lost_after: Mutex::default(),
            sorts_pages: AtomicBool::new(false),
            together: Arc::default(),
            questions: Semaphore::new(QUESTIONS),
            share: Share::default(),
            optional_steps: OptionalSteps::default(),
        })
    }

    pub(super) async fn begin(&self, asked: &TransactionOptions) -> Result<MongoTransaction> {
        if asked.isolation > STRICTEST {
            return Err(Error::configuration(
                "MongoDB has no isolation level above `repeatable read`: request `repeatable read` instead",
            ));
        }
        let mut options = self.options.transactions.clone();
        if asked.isolation == STRICTEST {
            options.read_concern = Some(ReadConcern::snapshot());
        }
        if asked.completes {
            options.write_concern = Some(WriteConcern::majority());
        }
        let transaction: MongoTransaction = self.transactions.begin(options, asked).await?;
        let own: &Own = transaction.own();
        let take_places = async {
            for &key in &asked.contended_keys {
                let place: Option<Place> = self.key_lines.wait(key, &own.name).await;
                lock(&own.places).extend(place);
            }
        };
        timeout(asked.budget.unwrap_or(PATIENCE), take_places).await;
        Ok(transaction)
    }

    /// Begins a transaction for the store's internal work. It ignores the user's `transaction_options`, and always uses
    /// snapshot read concern and majority write concern.
    pub(super) async fn begin_own(&self, budget: Option<Duration>) -> Result<MongoTransaction> {
        let mut asked: TransactionOptions = TransactionOptions::default();
        asked.budget = budget;
        self.transactions
            .begin(with_defaults(Default::default()), &asked)
            .await
    }
}
