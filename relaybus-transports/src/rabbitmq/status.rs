//! What currently keeps a subscription from receiving, for readiness and for `relaybus status`.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::shared::background::lock;
use crate::shared::loss::Loss;

/// The part of a subscription that has a problem, with the most serious first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Connection,
    /// The bindings to an `existing_exchange`. Messages already in the queue are still consumed.
    Bindings,
    /// The move from an old queue, until the successor may be read.
    Move,
    /// The transport stays ready with this and the following problems, because a restart would not fix them.
    Inbox,
    OldQueue,
    Declarations,
}

#[derive(Default)]
pub(super) struct Status {
    parts: Mutex<BTreeMap<Part, String>>,
    pub(super) loss: Mutex<Loss>,
}

impl Status {
    /// Sets or clears the problem of `part`, and returns whether it had one.
    pub(super) fn report(&self, part: Part, problem: Option<String>) -> bool {
        let mut problems = lock(&self.parts);
        match problem {
            Some(problem) => problems.insert(part, problem).is_some(),
            None => problems.remove(&part).is_some(),
        }
    }

    /// Whether no part up to `last` has a problem.
    pub(super) fn is_healthy(&self, last: Part) -> bool {
        lock(&self.parts).range(..=last).next().is_none()
    }

    pub(super) fn problem(&self) -> Option<String> {
        let stoppage: Option<String> = lock(&self.parts).values().next().cloned();
        stoppage.or_else(|| lock(&self.loss).problem())
    }
}
