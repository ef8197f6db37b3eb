//! Builds the event that announces a dead letter.

use super::draft::Draft;
use super::prepare::{PublishSettings, prepare};
use crate::dead_lettered::DeadLettered;
use crate::engine::Engine;
use crate::error::{Error, ErrorInfo, Result};
use crate::event::{Envelope, EventId, OrderingKey};
use crate::store::operate::Delivery;
use crate::store::{NewEvent, stable_hash};

/// Returns the sealed event, which has no handlers yet. `original` is the dead letter's event. `is_id_taken` says that an
/// earlier death has the same [`announcement_id`].
pub(crate) fn announcement(
    engine: &Engine,
    dead: &Delivery,
    key: Option<OrderingKey>,
    original: Option<&Envelope>,
    is_id_taken: bool,
) -> Result<Option<NewEvent>> {
    let unknown = || ErrorInfo::of(&Error::non_retryable("the error was not recorded"));
    let letter = DeadLettered {
        handler: dead.id.handler().clone(),
        event_id: dead.id.event_id().clone(),
        event_type: dead.event_type.clone(),
        key,
        attempts: dead.attempts,
        error: dead.error.clone().unwrap_or_else(unknown),
        died_at: dead.died_at.unwrap_or(dead.due_at),
        is_parked: dead.is_parked,
    };
    let mut settings = PublishSettings::default();
    let mut id: EventId = announcement_id(dead);
    if is_id_taken {
        id = EventId::stored(format!("{id}:{}", letter.died_at.as_micros()));
    }
    (settings.id, settings.is_global_id) = (Some(id), true);
    settings.occurred_at = Some(letter.died_at);
    settings.correlation_id = original.map(|event| event.correlation_id.clone());
    settings.causation_id = original.map(|event| event.id.as_str().into());
    let (mut batch, _) = prepare(engine, vec![Draft::of(&letter)], &mut settings, Vec::new())?;
    Ok(batch.events.pop())
}

/// Every process must derive the same id from a death, so this format never changes.
pub(crate) fn announcement_id(dead: &Delivery) -> EventId {
    let handler: u64 = stable_hash(dead.id.handler().as_str());
    // An id can be used again after its event was purged.
    let (id, stored_at) = (dead.id.event_id(), dead.stored_at.as_micros());
    let event: u64 = stable_hash(&format!("{id} {stored_at}"));
    let claims: i64 = dead.claims;
    EventId::stored(format!("dead-lettered:{handler:016x}{event:016x}:{claims}"))
}
