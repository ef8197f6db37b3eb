//! Appends a prepared batch: chooses its handlers, applies the policy for unrouted events, and repeats an append that
//! the store rejected for a reason that the bus can correct.
//!
//! If the batch's version of the subscriptions is outdated, the store rejects the batch without breaking the caller's
//! transaction. The bus then reloads the subscriptions, through that transaction if the store can, and writes the batch
//! again. The bus corrects a batch in the same way when the store reports that an event's id belongs to another source.

use super::target::Target;
use crate::engine::{Appending, Engine, UnroutedEvents};
use crate::error::{Error, Result};
use crate::event::EventType;
use crate::store::{AppendBatch, Appended, EventStore, HandleOf, NewEvent};

pub(super) async fn append<S: EventStore, H: HandleOf<S::Family> + ?Sized>(
    engine: &Engine,
    mut target: Target<'_, S, H>,
    batch: &mut AppendBatch,
) -> Result<Appended> {
    let _publishing = engine.publishing(batch);
    let mut appending = Appending::published(engine, matches!(target, Target::Handle(..)));
    appending.address(batch);
    loop {
        if appending.has_stored_nothing() {
            check_routed(engine, &mut target, &appending, batch).await?;
        }
        match target.append(batch).await {
            Ok(appended) => return Ok(appending.finish(batch, appended)),
            Err(error @ (Error::TransactionTimeout { .. } | Error::Store { .. })) => {
                return Err(engine.with_key_wait(error));
            }
            Err(error) => {
                let read = match error {
                    Error::SubscriptionsChanged { .. } => {
                        Box::pin(target.subscriptions(batch)).await?
                    }
                    _ => None,
                };
                Box::pin(appending.correct(batch, error, read)).await?;
            }
        }
    }
}

/// Applies the policy for unrouted events to a batch whose handlers are set.
pub(super) async fn check_routed<S: EventStore, H: HandleOf<S::Family> + ?Sized>(
    engine: &Engine,
    target: &mut Target<'_, S, H>,
    appending: &Appending<'_>,
    batch: &mut AppendBatch,
) -> Result {
    let is_unrouted = |event: &NewEvent| is_reported_as_unrouted(engine, event);
    if batch.events.iter().any(is_unrouted) {
        // An outdated cache may lack the handler.
        let read = Box::pin(target.subscriptions(batch)).await?;
        Box::pin(appending.address_again(batch, read)).await?;
        for event in batch.events.iter().filter(|event| is_unrouted(event)) {
            report_unrouted(engine, &event.envelope.event_type)?;
        }
    }
    Ok(())
}

fn is_reported_as_unrouted(engine: &Engine, event: &NewEvent) -> bool {
    event.handlers.is_empty()
        && match engine.options.unrouted {
            UnroutedEvents::Warn => !engine.has_warned_unrouted(&event.envelope.event_type),
            UnroutedEvents::Reject => true,
        }
}

fn report_unrouted(engine: &Engine, event_type: &EventType) -> Result<()> {
    match engine.options.unrouted {
        UnroutedEvents::Warn => {
            engine.warn_unrouted(event_type);
            Ok(())
        }
        UnroutedEvents::Reject => {
            let forgotten = engine
                .forgotten_handler_of(event_type)
                .map_or_else(String::new, |handler| format!(" ({handler})"));
            Err(Error::configuration(format!(
                "event `{event_type}` has no handler and no route{forgotten}: register one, or allow unrouted events with `.unrouted_events(..)` on the bus builder"
            )))
        }
    }
}
