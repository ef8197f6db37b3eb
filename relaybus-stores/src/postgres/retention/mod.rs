//! Deletes expired events and dead letters, and erases payloads.

pub(super) mod candidates;
mod erase;
mod purge;

use std::sync::{Arc, Mutex};

use relaybus::event::EventId;
use relaybus::store::operate::{Answer, Page};
use relaybus::store::{EraseRequest, PurgeRequest, Purged, RetentionStore};

use self::candidates::Candidates;
use super::background::lock;
use super::db::Db;

/// Purges and erases finished events.
#[derive(Debug)]
pub(crate) struct Retention {
    db: Arc<Db>,
    /// The expired events that a purge has found and not yet deleted. A purge deletes in batches, and its next batch
    /// continues with these instead of searching again.
    purge_candidates: Mutex<Option<Candidates>>,
    /// Whether erasing payloads can find all deliveries of an event by index lookups, instead of scanning the
    /// deliveries. `None` until that has been checked.
    lookup_finds_all: Mutex<Option<bool>>,
}

impl Retention {
    pub(crate) fn new(db: Arc<Db>) -> Self {
        Self {
            db,
            purge_candidates: Mutex::default(),
            lookup_finds_all: Mutex::default(),
        }
    }

    /// A failover can undo completions, so the events that were found may be unfinished again.
    pub(crate) fn forget_candidates(&self) {
        *lock(&self.purge_candidates) = None;
    }
}

impl RetentionStore for Retention {
    fn purge<'a>(&'a self, request: &'a PurgeRequest) -> Answer<'a, Purged> {
        self.db.connections.answer(self.purge_once(request))
    }

    fn erase_payloads<'a>(&'a self, request: &'a EraseRequest<'a>) -> Answer<'a, u64> {
        self.db.connections.answer(self.erase(request))
    }

    fn unerased_events<'a>(&'a self, after: Option<&'a str>) -> Answer<'a, Page<EventId>> {
        self.db.connections.answer(self.unerased_page(after))
    }
}
