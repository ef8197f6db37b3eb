//! Deletes expired events and dead letters, and erases payloads.

mod erase;
pub(super) mod purge;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use super::db::Db;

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
