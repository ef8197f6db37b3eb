//! Deletes expired events and dead letters, and erases payloads.

mod erase;
pub(super) mod purge;
pub(super) mod removal;

use std::sync::{Arc, Mutex};

use relaybus::event::EventId;
use relaybus::store::operate::{Answer, Page};
use relaybus::store::{EraseRequest, PurgeRequest, Purged, RetentionStore};

use super::connection::lock;
use super::db::Db;
use super::transaction::Transactions;

/// Purges and erases finished events.
#[derive(Debug)]
pub(crate) struct Retention {
    db: Arc<Db>,
    transactions: Arc<Transactions>,
    /// Where an unfinished purge of old events resumes: the storage time and the position (the number that orders
    /// stored events) of the last event that it examined.
    purge_cursor: Mutex<Option<(i64, i64)>>,
}

impl Retention {
    pub(crate) fn new(db: Arc<Db>, transactions: Arc<Transactions>) -> Self {
        Self {
            db,
            transactions,
            purge_cursor: Mutex::default(),
        }
    }

    /// Sets where the next purge resumes. An admin step calls this once its own purge has committed.
    pub(crate) fn set_cursor(&self, cursor: purge::PurgeCursor) {
        *lock(&self.purge_cursor) = cursor;
    }
}

impl RetentionStore for Retention {
    fn purge<'a>(&'a self, request: &'a PurgeRequest) -> Answer<'a, Purged> {
        Box::pin(self.purge_once(request))
    }

    fn erase_payloads<'a>(&'a self, request: &'a EraseRequest<'a>) -> Answer<'a, u64> {
        Box::pin(self.erase(request))
    }

    fn unerased_events<'a>(&'a self, after: Option<&'a str>) -> Answer<'a, Page<EventId>> {
        Box::pin(self.unerased_page(after))
    }
}
