//! Reports long-running handlers. A handler that never returns would otherwise hold its slot and block its key
//! unnoticed.
//!
//! The dispatcher checks its in-flight runs once per poll interval. It reports a handler after one lease duration, and
//! again each time the running time doubles. [`health`](crate::RelayBus::health) lists the handlers that are currently
//! overdue.
//!
//! The dispatcher runs on the same runtime as the handlers. If a handler blocks the runtime's only thread, the
//! dispatcher stalls too and cannot report it; see [`HandlerOverdue`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::in_flight::{InFlight, Running};
use crate::engine::Engine;
use crate::observe::{AttemptInfo, HandlerOverdue, Interest, log_attempt};
use crate::panics::lock;
use crate::text::Escaped;

/// A handler that is still running this long after its timeout must be blocking its thread. Otherwise its future would
/// have been dropped.
const BLOCKS_AFTER: Duration = Duration::from_secs(5);

/// The overdue handlers of each dispatcher, shared with the health check and the worker report.
#[derive(Debug, Default)]
pub(crate) struct Overdue(Mutex<BTreeMap<usize, Vec<Running>>>);

impl Overdue {
    pub(crate) fn now(&self) -> Vec<Running> {
        lock(&self.0).values().flatten().cloned().collect()
    }

    pub(super) fn replace(&self, dispatcher: usize, list: Vec<Running>) {
        lock(&self.0).insert(dispatcher, list);
    }

    /// Removes the delivery that `ended` from the list, or all of the dispatcher's entries if it is `None`.
    pub(super) fn forget(&self, dispatcher: usize, ended: Option<&Running>) {
        let same = |one: &Running| {
            ended.is_none_or(|ended| {
                Arc::ptr_eq(&one.event, &ended.event) && one.handler == ended.handler
            })
        };
        if let Some(list) = lock(&self.0).get_mut(&dispatcher) {
            list.retain(|one| !same(one));
        }
    }
}

/// Reports handlers that have run for long, and returns them.
pub(super) fn report(in_flight: &mut InFlight, engine: &Engine, now: Duration) -> Vec<Running> {
    let lease = engine.options.dispatcher.lease;
    let mut overdue = Vec::new();
    for active in in_flight.iter_mut().filter(|active| !active.is_waiting) {
        let Some(running) = &mut active.running else {
            continue;
        };
        let ran = now.saturating_sub(running.began);
        // A transactional one also waits for a connection, and runs again after conflicts. A batch runs again
        // in parts after a failure.
        let blocks = !active.spec.transactional
            && active.spec.batch.is_none()
            && active
                .spec
                .timeout
                .is_some_and(|timeout| ran > timeout.saturating_add(BLOCKS_AFTER));
        if ran < lease && !blocks {
            continue;
        }
        let next = lease.saturating_mul(1_u32.checked_shl(running.told).unwrap_or(u32::MAX));
        if ran >= next || (blocks && running.told == 0) {
            running.told += 1;
            let attempt = AttemptInfo::new(&running.handler, &running.event, running.attempt);
            let message = if blocks { BLOCKING } else { LONG };
            log_attempt!(
                warn,
                attempt,
                seconds = ran.as_secs(),
                "{message}",
                message = Escaped(&message)
            );
            let report = HandlerOverdue {
                attempt,
                duration: ran,
                blocks_its_thread: blocks,
            };
            engine.observers.call(Interest::HANDLER, |observer| {
                observer.handler_overdue(&report)
            });
        }
        overdue.push(running.clone());
    }
    overdue
}

const LONG: &str = "a handler is still running after the lease duration and may be stuck; it holds a concurrency slot and blocks later events with the same ordering key: give it a `timeout` if it can hang";
const BLOCKING: &str = "a handler is still running after its timeout because it blocks its thread: move the blocking work into `spawn_blocking`";
