//! Chooses the handlers of a batch of events, and corrects the batch when the store rejects it.
//!
//! A store rejects a batch if the cached subscriptions are outdated, or if an id belongs to an event from another
//! source. In both cases the caller's transaction stays usable, so the corrected batch is appended again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Engine, Known, Origin, TimerBody};
use crate::error::{Error, Result};
use crate::event::EventType;
use crate::store::subscriptions::Versioned;
use crate::store::{AppendBatch, AppendOutcome, Appended, NewEvent};

/// How often one batch is corrected before its error is returned.
const MAX_CORRECTIONS: u32 = 16;

/// The state of one append across its attempts.
pub(crate) struct Appending<'e> {
    engine: &'e Engine,
    origin: Origin,
    /// The timer of each event, if the events are those of timers.
    timers: &'e [TimerBody],
    /// The events that an earlier attempt has stored.
    stored: Vec<usize>,
    corrections: u32,
}

impl<'e> Appending<'e> {
    pub(crate) fn published(engine: &'e Engine, is_in_transaction: bool) -> Self {
        if is_in_transaction {
            engine.has_published.store(true, Ordering::Relaxed);
        }
        Self::fired(engine, &[])
    }

    pub(crate) fn fired(engine: &'e Engine, timers: &'e [TimerBody]) -> Self {
        Self {
            timers,
            engine,
            origin: Origin::Published,
            stored: Vec::new(),
            corrections: 0,
        }
    }

    pub(crate) fn received(engine: &'e Engine) -> Self {
        Self {
            origin: Origin::Received,
            ..Self::published(engine, false)
        }
    }

    /// Sets the handlers of each event from the cached subscriptions.
    pub(crate) fn address(&self, batch: &mut AppendBatch) {
        self.address_from(&self.engine.subscribers.known(), batch);
    }

    fn address_from(&self, known: &Known, batch: &mut AppendBatch) {
        // A wrapper that hides the subscriptions of its inner store still passes the batch on to it.
        batch.subscriptions_version = Some(known.version);
        for (index, event) in batch.events.iter_mut().enumerate() {
            let event_type = &event.envelope.event_type;
            event.handlers = known.handlers_of(&self.engine.handlers, event_type, self.origin);
            // A worker that upgrades late then keeps the event, as a pending delivery or a dead letter.
            let timer: Option<&TimerBody> = self.timers.get(index);
            let formerly: &[EventType] = timer.map_or(event.formerly, |timer| &timer.formerly);
            for late in known
                .subscribers_of(formerly)
                .chain(timer.into_iter().flat_map(|timer| &timer.handlers))
            {
                if let Err(place) = event.handlers.binary_search(late) {
                    let mut handlers = event.handlers.to_vec();
                    handlers.insert(place, late.clone());
                    event.handlers = handlers.into();
                }
            }
        }
    }

    /// Updates the cached subscriptions, from the store unless the caller has `read` them, and sets the handlers again.
    pub(crate) async fn address_again(
        &self,
        batch: &mut AppendBatch,
        read: Option<Versioned>,
    ) -> Result {
        // Another publisher can replace the cache with an older list at any time.
        let known: Arc<Known> = match read {
            Some(read) => self.engine.subscribers.replace(read, &self.engine.handlers),
            None => self.engine.reload_subscriptions().await?,
        };
        self.address_from(&known, batch);
        Ok(())
    }

    /// Whether no attempt has stored anything yet.
    pub(crate) fn has_stored_nothing(&self) -> bool {
        self.stored.is_empty()
    }

    /// Corrects the batch that the store rejected with `error`. Returns any other error unchanged.
    pub(crate) async fn correct(
        &mut self,
        batch: &mut AppendBatch,
        error: Error,
        read: Option<Versioned>,
    ) -> Result {
        self.corrections += 1;
        match error {
            error if self.corrections > MAX_CORRECTIONS => Err(error),
            Error::SubscriptionsChanged { stored } => {
                // Appending a stored event again adds the deliveries that it lacks.
                for &index in &stored {
                    if let Some(event) = batch.events.get_mut(index) {
                        (event.fresh_id, event.extends_known) = (false, true);
                    }
                }
                self.stored.extend(stored);
                self.address_again(batch, read).await
            }
            Error::EventIdTaken { events } => events.into_iter().try_for_each(|index| {
                let event = batch.events.get_mut(index);
                event.map_or(Ok(()), |event| self.use_alias(event))
            }),
            error => Err(error),
        }
    }

    /// A sealer authenticates the id, so a sealed event is sealed again under its alias.
    fn use_alias(&self, event: &mut NewEvent) -> Result {
        let Some(opened) = self.engine.opened(&event.envelope)? else {
            return event.use_alias();
        };
        event.envelope = opened;
        event.use_alias()?;
        match self.origin {
            Origin::Published => self.engine.seal(&mut event.envelope),
            Origin::Received => self.engine.seal_received(&mut event.envelope),
        }
    }

    /// The result of the whole append, given that of its last attempt.
    pub(crate) fn finish(self, batch: &AppendBatch, mut appended: Appended) -> Appended {
        for index in self.stored {
            if let Some((outcome, event)) = appended
                .outcomes
                .get_mut(index)
                .zip(batch.events.get(index))
            {
                let deliveries = event.handlers.len();
                *outcome = AppendOutcome::Stored { deliveries };
            }
        }
        appended
    }
}
