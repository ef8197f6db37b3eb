//! The dispatchers' sessions. `claim` runs the dispatch cycle, `lease` opens, renews and takes over sessions, and `settle`
//! records the results of attempts. `scan` decides where the next search for due deliveries starts.

pub(super) mod claim;
pub(super) mod lease;
pub(super) mod scan;
pub(super) mod settle;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use super::append::Publisher;
use super::db::Db;
use super::schema::Schema;
use super::transaction::Transactions;
use crate::lanes::expired_leases::LeaseObservations;

/// Runs the dispatchers' sessions, and owns the state that they share.
#[derive(Debug)]
pub(crate) struct Sessions {
    db: Arc<Db>,
    schema: Arc<Schema>,
    transactions: Arc<Transactions>,
    publisher: Arc<Publisher>,
    lease_observations: Mutex<LeaseObservations>,
    /// The time of the last heartbeat of each of this store's sessions that was taken over and has not been replaced
    /// yet. The replacement session uses it to tell whether missed heartbeats caused the takeover.
    lost_heartbeats: Mutex<Vec<relaybus::clock::Timestamp>>,
    /// Whether `heads_query` in `claim::scan`, which pages through the head of every ordering key, needs an explicit
    /// sort. At first the query relies on the server returning the keys in index order. The flag is set permanently
    /// when a full page arrives out of order.
    heads_need_sort: AtomicBool,
}

impl Sessions {
    pub(crate) fn new(
        db: Arc<Db>,
        schema: Arc<Schema>,
        transactions: Arc<Transactions>,
        publisher: Arc<Publisher>,
    ) -> Self {
        Self {
            db,
            schema,
            transactions,
            publisher,
            lease_observations: Mutex::default(),
            lost_heartbeats: Mutex::default(),
            heads_need_sort: AtomicBool::new(false),
        }
    }
}
