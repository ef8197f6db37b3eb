//! Publishes in a transaction that the bus has opened itself, to fire timers or to announce dead letters.

use std::time::Duration;

use super::{Appending, Engine, TimerBody};
use crate::error::{Error, Result};
use crate::event::EventType;
use crate::observe::Interest;
use crate::store::{AnyTransaction, AppendBatch, EventStore};

impl Engine {
    /// Chooses the events' handlers, and appends them. `timers` has the timer of each event, or is empty.
    pub(crate) async fn append_in(
        &self,
        transaction: &mut AnyTransaction,
        batch: &mut AppendBatch,
        timers: &[TimerBody],
    ) -> Result {
        batch.by_store_clock = true;
        let mut appending = Appending::fired(self, timers);
        appending.address(batch);
        while !batch.events.is_empty()
            && let Err(error) = self.store.append(transaction, batch).await
        {
            let read = match error {
                Error::SubscriptionsChanged { .. } => {
                    self.store.subscriptions_in(transaction, batch).await?
                }
                _ => None,
            };
            appending.correct(batch, error, read).await?;
        }
        Ok(())
    }

    /// Reports the events of such a transaction after it has committed.
    pub(crate) fn report_committed(&self, batch: &AppendBatch, began: Duration) {
        if batch.events.is_empty() {
            return;
        }
        self.committed();
        for event in batch
            .events
            .iter()
            .filter(|event| event.handlers.is_empty())
        {
            self.warn_unrouted(&event.envelope.event_type);
        }
        if self.observers.want(Interest::PUBLISH) {
            let event_types: Vec<EventType> = batch
                .events
                .iter()
                .map(|event| event.envelope.event_type.clone())
                .collect();
            let duration: Duration = self.clock.monotonic().saturating_sub(began);
            self.report_publish(&event_types, Some(duration), None);
        }
    }
}
