//! The trait for a handler's input: a single event type or a whole catalog.

use std::any::Any;

use crate::error::Result;
use crate::event::{Envelope, Event, HashedType, RawPayload};

/// A type that a handler can consume: an event, or a catalog of events. A catalog is an enum of event types. Events are
/// ordered per handler, so a handler that takes a whole catalog receives events with the same ordering key in order,
/// even if their types differ.
///
/// The macros provide all implementations. Do not implement this trait yourself.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an event",
    label = "not an event",
    note = "to make your own type an event, derive `relaybus::Event`, `serde::Serialize` and `serde::Deserialize`, and add `#[event(\"order.placed.v1\")]`; wrap another crate's type in such an event",
    note = "to handle several event types in one consumer, put them in an enum with `#[relaybus::catalog]` and use that enum as the consumer's event"
)]
pub trait Consumable: Any + Send + Sync + Sized {
    /// The event types that this type covers.
    const TYPES: &'static [HashedType];

    /// Decodes an envelope that has one of these event types.
    ///
    /// # Errors
    /// Returns `RELAYBUS_EVENT_VALIDATION` if the event has another type, or if its payload cannot be decoded or fails
    /// validation.
    fn decode_from(envelope: &Envelope<RawPayload>) -> Result<Envelope<Self>>;
}

#[diagnostic::do_not_recommend]
impl<E: Event> Consumable for E {
    const TYPES: &'static [HashedType] = &[HashedType::of::<E>()];

    fn decode_from(envelope: &Envelope<RawPayload>) -> Result<Envelope<Self>> {
        envelope.decode()
    }
}
