//! Deletes expired events and dead letters, and erases payloads.

mod erase;
pub(super) mod purge;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use relaybus::event::EventId;
use relaybus::store::operate::{Answer, Page};
use relaybus::store::{EraseRequest, PurgeRequest, Purged, RetentionStore};

use super::db::Db;
pub(super) use erase::secure_delete;

/// Purges and erases finished events.
#[derive(Debug)]
pub(crate) struct Retention {
    db: Arc<Db>,
    /// The event sequence number after which the next purge continues its scan.
    purge_cursor: AtomicI64,
}

impl Retention {
    pub(crate) fn new(db: Arc<Db>) -> Self {
        Self {
            db,
            purge_cursor: AtomicI64::new(0),
        }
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
