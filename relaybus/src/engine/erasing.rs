//! Collects finished events, so that `bus::purger` can erase their payloads if the retention option `payloads` asks for it.
//!
//! Each bus collects the events whose deliveries it has finished, and erases them in batches. The store skips an event
//! that has other unfinished deliveries; the bus that finishes the last one erases it. The regular purge walks over all
//! events, and erases what a crash or an operator has left behind. An event that has had no delivery keeps its payload,
//! because it waits for the first handler of its type.

use std::collections::HashSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

use super::Engine;
use crate::event::{EventId, HandlerId};
use crate::panics::lock;
use crate::store::DeliveryId;

/// The number of collected events at which they are erased early.
const BATCH: usize = 10_000;
/// If erasing falls this far behind, further events are left to the purge, so that memory stays bounded.
const MAX_COLLECTED: usize = 10 * BATCH;

/// The events of which this bus has finished a delivery since it last erased payloads.
#[derive(Debug, Default)]
pub(crate) struct FinishedEvents {
    ids: Mutex<Vec<EventId>>,
    full: Notify,
    /// The deliveries whose handlers have erased their own keys.
    watched: Mutex<HashSet<DeliveryId>>,
    /// How many of those have finished, so that their events must be erased too.
    pub(crate) erasers: AtomicUsize,
}

impl FinishedEvents {
    /// Waits until a whole batch has been collected, or a watched delivery has finished.
    pub(crate) async fn full(&self) {
        self.full.notified().await;
    }

    pub(crate) fn take(&self) -> Vec<EventId> {
        std::mem::take(&mut *lock(&self.ids))
    }

    pub(crate) fn watch(&self, id: &DeliveryId) {
        lock(&self.watched).insert(id.clone());
    }

    fn add(&self, id: &EventId) {
        let mut ids = lock(&self.ids);
        if ids.len() < MAX_COLLECTED {
            ids.push(id.clone());
        }
        if ids.len() == BATCH {
            self.full.notify_one();
        }
    }
}

impl Engine {
    /// Records that a delivery of the event has completed or has been dead-lettered.
    pub(crate) fn delivery_finished(&self, handler: &HandlerId, event: &EventId) {
        let finished: &FinishedEvents = &self.finished_events;
        if self.options.retention.erases_payloads() {
            finished.add(event);
        }
        let mut watched = lock(&finished.watched);
        if !watched.is_empty() && watched.remove(&DeliveryId::new(handler.clone(), event.clone())) {
            finished.erasers.fetch_add(1, Ordering::Relaxed);
            finished.full.notify_one();
        }
    }
}
