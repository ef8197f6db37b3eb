//! A backlog of no-op deliveries in any store, and a session that works it off.

use std::sync::Arc;
use std::time::Duration;

use relaybus::store::{
    AppendBatch, ClaimRequest, Completed, HandlerSlots, RunPart, SessionRequest, TurnRequest,
};
use relaybus::{BoxError, clock::Timestamp, registry::HandlerId, store::EventStore};

use crate::events::event;

/// Stores `count` events, each for the next of the handlers.
pub(crate) async fn fill(
    store: &impl EventStore,
    handlers: &[HandlerId],
    count: usize,
) -> Result<(), BoxError> {
    let handlers: Vec<Arc<[HandlerId]>> = handlers
        .iter()
        .map(|handler| Arc::from([handler.clone()]))
        .collect();
    let now = Timestamp::from_micros(1_700_000_000_000_000);
    for first in (0..count).step_by(1_000) {
        let events = (first..count.min(first + 1_000))
            .map(|n| event(n, &handlers[n % handlers.len()], now))
            .collect();
        store.append_alone(&AppendBatch::new(events, now)).await?;
    }
    Ok(())
}

/// A session that takes turns.
pub(crate) struct Worker<'a, S: EventStore> {
    store: &'a S,
    session: S::Session,
    slots: Vec<HandlerSlots>,
    now: Timestamp,
}

impl<'a, S: EventStore> Worker<'a, S> {
    pub(crate) async fn open(store: &'a S, slots: Vec<HandlerSlots>) -> Result<Self, BoxError> {
        let now = Timestamp::from_micros(1_700_000_100_000_000);
        let handlers = slots.iter().map(|slots| slots.handler.clone()).collect();
        let request = SessionRequest::new("bench", handlers, Duration::from_secs(30), now);
        Ok(Self {
            store,
            session: store.open_session(&request).await?,
            slots,
            now,
        })
    }

    /// Takes turns, each settling what the one before claimed, until `count`
    /// deliveries are settled.
    pub(crate) async fn drain(&mut self, batch: usize, count: usize) -> Result<(), BoxError> {
        let mut completed: Vec<Completed> = Vec::new();
        let (mut done, mut idle) = (0, 0);
        while done < count {
            let mut request = TurnRequest::new(self.now).completing(&completed);
            // The last turn claims nothing, as that of a dispatcher that stops.
            if done + completed.len() < count {
                request = request.claiming(ClaimRequest::new(&self.slots, batch, 20));
            }
            let turn = self.store.turn(&mut self.session, &request).await?;
            done += completed.len();
            idle = if turn.runs.is_empty() && completed.is_empty() {
                idle + 1
            } else {
                0
            };
            if idle > 1_000 {
                return Err(format!("the store returned only {done} of {count} deliveries").into());
            }
            completed.clear();
            for run in turn.runs {
                completed.extend(
                    run.deliveries
                        .into_iter()
                        .map(|claimed| Completed::new(claimed.lease, RunPart::Last)),
                );
            }
        }
        Ok(())
    }

    pub(crate) async fn close(self) -> Result<(), BoxError> {
        self.store.close_session(self.session, self.now).await?;
        Ok(())
    }
}
