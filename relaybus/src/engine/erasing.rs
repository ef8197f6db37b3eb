//! Erases the payloads of finished events, if the retention option `payloads` asks for it.
//!
//! Each bus collects the events whose deliveries it has finished, and erases them in batches. The store skips an event
//! that has other unfinished deliveries; the bus that finishes the last one erases it. The regular purge walks over all
//! events, and erases what a crash or an operator has left behind. An event that has had no delivery keeps its payload,
//! because it waits for the first handler of its type.

use std::sync::{Mutex, PoisonError};

use tokio::sync::Notify;

use super::{Engine, Records, Retention};
use crate::error::Result;
use crate::event::EventId;
use crate::store::EraseRequest;
use crate::subscriptions::announce::TIMEOUT;
use crate::subscriptions::catch_up::catch_up;

/// The number of collected events at which they are erased early.
const BATCH: usize = 10_000;
/// If erasing falls this far behind, further events are left to the purge, so that memory stays bounded.
const MAX_COLLECTED: usize = 10 * BATCH;
/// The number of events in one store call.
const CALL: usize = 2_000;

/// The events of which this bus has finished a delivery since it last erased payloads.
#[derive(Debug, Default)]
pub(crate) struct FinishedEvents {
    ids: Mutex<Vec<EventId>>,
    full: Notify,
}

impl FinishedEvents {
    /// Waits until a whole batch has been collected.
    pub(crate) async fn full(&self) {
        self.full.notified().await;
    }

    fn add(&self, id: &EventId) {
        let mut ids = self.ids.lock().unwrap_or_else(PoisonError::into_inner);
        if ids.len() < MAX_COLLECTED {
            ids.push(id.clone());
        }
        if ids.len() == BATCH {
            self.full.notify_one();
        }
    }

    fn take(&self) -> Vec<EventId> {
        std::mem::take(&mut self.ids.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Engine {
    /// Records that a delivery of the event has completed or has been dead-lettered.
    pub(crate) fn delivery_finished(&self, event: &EventId) {
        if self.erases_payloads() {
            self.finished_events.add(event);
        }
    }

    /// Erases the collected events.
    pub(crate) async fn erase_finished(&self) -> Result {
        let events = self.finished_events.take();
        if events.is_empty() {
            return Ok(());
        }
        let records: Records = Records::read(self.store.state()).await?;
        let retention = records.applied_to(self.options.retention.settings());
        if !retention.erases() {
            return Ok(());
        }
        self.erase(&events, retention).await
    }

    /// Erases every finished event in the store.
    pub(crate) async fn erase_all(&self, retention: Retention) -> Result {
        let mut after: Option<String> = None;
        loop {
            let page = self
                .store
                .retention()
                .unerased_events(after.as_deref())
                .await?;
            self.erase(&page.items, retention).await?;
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Completes every catch-up, because a new subscription may be owed events that look finished.
    pub(crate) async fn catch_up(&self) -> Result {
        Box::pin(catch_up(&self.store, self.clock.as_ref(), Some(TIMEOUT))).await
    }

    async fn erase(&self, events: &[EventId], retention: Retention) -> Result {
        if !events.is_empty() {
            self.catch_up().await?;
        }
        for events in events.chunks(CALL) {
            let mut request = EraseRequest::new(events);
            request.keeps_dead = !retention.erases_dead();
            self.store.retention().erase_payloads(&request).await?;
        }
        Ok(())
    }
}
