//! Tracks the sessions of a running bus's dispatchers, so that they do not take over each other's work.
//!
//! After an outage or a freeze that is longer than the lease, all of the bus's sessions have expired. If the first
//! dispatcher to recover took over the others, it would rerun deliveries that had succeeded and count crashes that
//! never happened. Each dispatch cycle therefore lists the sessions whose dispatchers are alive. A dispatcher that
//! panics is removed from the list, and its session is taken over as usual.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::panics::lock;

/// Maps each dispatcher's number to its session's owner name, or to `None` if it could not open a session.
#[derive(Debug, Default)]
pub(crate) struct BusSessions(Mutex<BTreeMap<usize, Option<String>>>);

impl BusSessions {
    /// Whether any dispatcher failed to open its session. The store may still be responding to the others.
    pub(crate) fn lacks_a_session(&self) -> bool {
        lock(&self.0).values().any(Option::is_none)
    }

    pub(super) fn enter(&self, dispatcher: usize, owner: Option<String>) {
        lock(&self.0).insert(dispatcher, owner);
    }

    pub(super) fn leave(&self, dispatcher: usize) {
        lock(&self.0).remove(&dispatcher);
    }

    /// The owner names of the other dispatchers' sessions.
    pub(crate) fn beside(&self, dispatcher: usize) -> Vec<String> {
        let bus_sessions = lock(&self.0);
        let others = bus_sessions
            .iter()
            .filter(|(number, _)| **number != dispatcher);
        others.filter_map(|(_, owner)| owner.clone()).collect()
    }
}
