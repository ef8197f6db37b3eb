//! The dispatchers' sessions. `claim` runs the dispatch cycle, `lease` opens, renews and takes over sessions, and `settle`
//! records the results of attempts. `scan` decides where the next search for due deliveries starts.

pub(super) mod claim;
pub(super) mod lease;
pub(super) mod scan;
pub(super) mod settle;

use std::sync::{Arc, Mutex};

use self::scan::low_water_marks::LowWaterMarks;
use super::db::Db;
use super::retention::Retention;
use crate::lanes::expired_leases::LeaseObservations;

/// Runs the dispatchers' sessions, and owns the state that they share.
#[derive(Debug)]
pub(crate) struct Sessions {
    db: Arc<Db>,
    retention: Arc<Retention>,
    /// The names of the sessions that a failover has ended, until they are released.
    failed_over: Mutex<Vec<String>>,
    /// What this process has observed of other sessions' leases, from which it decides when they have expired.
    lease_observations: Mutex<LeaseObservations>,
    /// The low-water marks from which the admin query that counts each handler's deliveries starts, so that it skips
    /// dead index entries while vacuum is held back. See [`Self::count_marks`].
    marks: Mutex<Option<LowWaterMarks>>,
}

impl Sessions {
    pub(crate) fn new(db: Arc<Db>, retention: Arc<Retention>) -> Self {
        Self {
            db,
            retention,
            failed_over: Mutex::default(),
            lease_observations: Mutex::default(),
            marks: Mutex::default(),
        }
    }
}
