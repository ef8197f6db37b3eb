//! What the dispatchers of a running bus know of each other.
//!
//! After an outage or a pause beyond the lease, all their sessions have expired. The first one back
//! must not take over the others: it would run again what has succeeded, and charge crashes that never
//! were. So each turn names the sessions whose dispatchers live. One that has panicked leaves the
//! roster, and is taken over like any other.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// By the number of the dispatcher: the owner of its session, or none where it could not open one.
#[derive(Debug, Default)]
pub(crate) struct Roster(Mutex<BTreeMap<usize, Option<String>>>);

impl Roster {
    /// Whether one could not open its session. The store may answer the others all the same.
    pub(crate) fn lacks_a_session(&self) -> bool {
        self.lock().values().any(Option::is_none)
    }

    pub(super) fn enter(&self, dispatcher: usize, owner: Option<String>) {
        self.lock().insert(dispatcher, owner);
    }

    pub(super) fn leave(&self, dispatcher: usize) {
        self.lock().remove(&dispatcher);
    }

    /// The owners of the sessions of all others.
    pub(super) fn beside(&self, dispatcher: usize) -> Vec<String> {
        let roster = self.lock();
        let others = roster.iter().filter(|(number, _)| **number != dispatcher);
        others.filter_map(|(_, owner)| owner.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, Option<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
