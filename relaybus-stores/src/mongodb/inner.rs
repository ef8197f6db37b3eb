//! What the clones of a store share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mongodb::Client;
use mongodb::options::{ReadConcern, WriteConcern};
use relaybus::store::{IsolationLevel, Share, TransactionOptions};
use relaybus::{Error, Result};
use tokio::sync::Semaphore;

use super::append::together::Together;
use super::connection::key_lines::{KeyLines, Place};
use super::connection::lock;
use super::connection::server::{PATIENCE, Server};
use super::connection::transaction::{MongoTransaction, Own, Transactions};
use super::options::{MongoOptions, with_defaults};
use super::subscriptions_version::SubscriptionsVersion;
use super::wakeups::Wakeups;
use crate::background::within;
use crate::lanes::ended_sessions::Sightings;
use crate::optional_steps::OptionalSteps;

/// A snapshot shows one state of the database, and lets two transactions commit that each wrote
/// what the other has read.
pub(super) const STRICTEST: Option<IsolationLevel> = Some(IsolationLevel::RepeatableRead);

/// Questions of operators at once. Each keeps a connection, of which the driver's default is ten.
const QUESTIONS: usize = 4;

pub(super) struct Inner {
    pub(super) options: MongoOptions,
    pub(super) server: Arc<Server>,
    pub(super) wakeups: Arc<Wakeups>,
    pub(super) transactions: Arc<Transactions>,
    pub(super) key_lines: KeyLines,
    pub(super) subscriptions_version: Arc<SubscriptionsVersion>,
    /// The least position that was not given out yet.
    pub(super) next_position: Mutex<i64>,
    /// Time and position of the last event that an unfinished purge has looked at.
    pub(super) purged_to: Mutex<Option<(i64, i64)>>,
    pub(super) sightings: Mutex<Sightings>,
    /// The last heartbeat of each lost session that has no successor yet.
    pub(super) lost_after: Mutex<Vec<relaybus::clock::Timestamp>>,
    /// The server has answered a walk over keys out of their order.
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
            sightings: Mutex::default(),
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
        within(asked.budget.unwrap_or(PATIENCE), take_places).await;
        Ok(transaction)
    }

    /// A transaction for the store's own work, which no option weakens.
    pub(super) async fn begin_own(&self, budget: Option<Duration>) -> Result<MongoTransaction> {
        let mut asked: TransactionOptions = TransactionOptions::default();
        asked.budget = budget;
        self.transactions
            .begin(with_defaults(Default::default()), &asked)
            .await
    }
}
