//! The dispatchers' sessions. `claim` runs the dispatch cycle, `lease` opens, renews and takes over sessions, and `settle`
//! records the results of attempts.

pub(super) mod claim;
pub(super) mod lease;
pub(super) mod settle;

use std::sync::{Arc, Mutex};

use self::lease::held::HeldLeases;
use self::lease::liveness_lock::LivenessLocks;
use super::db::Db;

/// Runs the dispatchers' sessions, and owns the state that they share.
#[derive(Debug)]
pub(crate) struct Sessions {
    db: Arc<Db>,
    held: Mutex<HeldLeases>,
    liveness_locks: LivenessLocks,
}

impl Sessions {
    pub(crate) fn new(db: Arc<Db>) -> Self {
        Self {
            held: Mutex::default(),
            liveness_locks: LivenessLocks::new(db.connections.path()),
            db,
        }
    }

    pub(crate) fn liveness_locks(&self) -> &LivenessLocks {
        &self.liveness_locks
    }
}
