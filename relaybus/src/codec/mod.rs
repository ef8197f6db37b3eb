//! Codecs convert events to broker messages and back.
//!
//! | Codec | Encodes | Decodes |
//! | --- | --- | --- |
//! | [`CloudEvents::Binary`] (default) | Attributes as headers, the payload as the body | Binary mode, and structured mode if the content type says so |
//! | [`CloudEvents::Structured`] | One JSON document | Binary and structured mode |
//! | [`JsonEnvelope`] | A custom JSON envelope, or only the payload | The same format |
//! | [`PlainJson`] | CloudEvents in binary mode | Any JSON body, and CloudEvents |
//! | Your own [`Codec`] | Any format | Any format |
//!
//! The payload's JSON text is passed through unchanged, so a number such as `12.50` keeps its exact digits. The exception is
//! the `other_fields` option of `JsonEnvelope`, which rewrites the payload.
//!
//! ```
//! use relaybus::codec::{Binding, CloudEvents, Codec};
//! # use relaybus::{Envelope, clock::Timestamp, event::{EventId, EventType, RawPayload}};
//! # let event = Envelope::new(EventId::new("e-1")?, EventType::new("order.placed.v1")?, "shop",
//! #     RawPayload::new(r#"{"total":12.50}"#)?, Timestamp::EPOCH);
//! let message = CloudEvents::Binary.encode(&event, Binding::Kafka)?;
//! assert_eq!(message.header("ce_type"), Some("order.placed.v1"));
//! assert_eq!(CloudEvents::Binary.decode(&message)?, event);
//! # Ok::<(), relaybus::Error>(())
//! ```

mod cloud_events;
mod json_envelope;
mod message;
mod plain_json;
mod wire_names;

pub use cloud_events::CloudEvents;
pub use json_envelope::{
    JsonEnvelope, JsonEnvelopeBuilder, Location, NeedsId, NeedsPayload, TimeFormat, body, header,
};
pub use message::{Message, Position, Properties};
pub use plain_json::{PlainJson, fixed, from_field, from_header};

use std::fmt;
use std::sync::Arc;

use crate::clock::formats;
use crate::error::{Error, Result};
use crate::event::{Envelope, EventType, fault_of};
use crate::transport::WireType;

/// How much of an invalid type name [`Refusal::for_type`] keeps.
const MAX_SUBSTITUTE_CHARACTERS: usize = 200;

/// The broker protocol of a message, which determines where a codec can put the event's fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Binding {
    /// Kafka records, which have a key, a value and headers.
    Kafka,
    /// AMQP 0-9-1 messages, as used by RabbitMQ, which have a body, headers and a fixed set of properties.
    Amqp,
    /// NATS JetStream messages, which have a body and headers. A codec reads and writes plain header values, and the
    /// transport escapes them. The transport also carries a record key, in the header `relaybus-key`.
    Nats,
}

/// Encodes events as broker messages, and decodes broker messages into events.
///
/// Both methods must be pure functions. In particular, decoding a redelivered message must produce the same event id,
/// because the inbox deduplicates events by source and id. The manual has a
/// [complete example](crate::docs::joining).
///
/// ```
/// use relaybus::Envelope;
/// use relaybus::codec::{Binding, CloudEvents, Codec, Message, Refusal};
///
/// /// Writes CloudEvents, and reads what the old order service sends: `reference;payload`.
/// struct LegacyOrders;
///
/// impl Codec for LegacyOrders {
///     fn encode<'e>(&'e self, event: &'e Envelope, binding: Binding) -> Result<Message<'e>, Refusal> {
///         CloudEvents::Binary.encode(event, binding)
///     }
///
///     fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal> {
///         let (id, payload) = message.text()?.split_once(';').ok_or("the body has no `;`")?;
///         // Source, key and time are filled in from the message.
///         message.event(id, "order.placed.v1", payload, None)
///     }
/// }
/// ```
#[doc(alias("serializer", "deserializer"))]
pub trait Codec: Send + Sync + 'static {
    /// Encodes an event as a message.
    ///
    /// # Errors
    /// Fails if the event can never be encoded. The delivery is then dead-lettered without a retry, so do not return an
    /// error for a temporary condition.
    fn encode<'e>(&'e self, event: &'e Envelope, binding: Binding) -> Result<Message<'e>, Refusal>;

    /// Decodes a message into an event.
    ///
    /// # Errors
    /// Fails if the message can never be decoded. The transport then sends it to the broker's dead-letter queue.
    fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal>;

    /// Returns a copy of this codec that uses the given wire names instead of the event types. The names come from
    /// catalogs and routes.
    ///
    /// The default implementation returns an error, because most formats cannot map names.
    ///
    /// # Errors
    /// Returns `RELAYBUS_WIRE_TYPES_UNSUPPORTED` if the codec cannot map names, and `RELAYBUS_WIRE_TYPE_COLLISION` if
    /// the names conflict with wire names that the codec already has.
    fn with_wire_types(&self, names: &[WireType]) -> Result<Arc<dyn Codec>> {
        Err(Error::WireTypesUnsupported {
            message: format!(
                "this codec does not support wire names, but {} event types have one: use a `JsonEnvelope` \
                 with the type in the body or in a header, or remove the wire names",
                names.len()
            ),
        })
    }
}

/// A permanent codec error: the reason why an event cannot be encoded or a message cannot be decoded.
#[doc(alias = "CodecError")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    reason: String,
    event_type: Option<EventType>,
}

impl Refusal {
    /// Creates a codec error. `reason` should say what is wrong with the message or event, such as
    /// `the message has no id`.
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            event_type: None,
        }
    }

    /// Records the event type of a message that cannot be decoded. If the receiving service has no handler for that
    /// type, the transport ignores the message instead of dead-lettering it.
    ///
    /// No handler can take a name that is not a valid [`EventType`]. Such a name is recorded with the prefix `invalid:`
    /// and with `_` for each invalid character, so `Parcel#Lost` becomes `invalid:Parcel_Lost`. An empty name has no
    /// effect.
    #[must_use]
    pub fn for_type(mut self, event_type: &str) -> Self {
        let substitute = || {
            let is_valid = |character: &char| EventType::new(*character).is_ok();
            let characters = event_type.chars().take(MAX_SUBSTITUTE_CHARACTERS);
            let name: String = characters
                .map(|character| Some(character).filter(is_valid).unwrap_or('_'))
                .collect();
            EventType::new(format!("invalid:{name}"))
        };
        if !event_type.is_empty() {
            self.event_type = EventType::new(event_type).or_else(|_| substitute()).ok();
        }
        self
    }

    /// Returns the event type of the message, if the codec could read it.
    #[must_use]
    pub fn event_type(&self) -> Option<&EventType> {
        self.event_type.as_ref()
    }

    /// Returns the reason.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for Refusal {}

impl From<&str> for Refusal {
    fn from(reason: &str) -> Self {
        Self::new(reason)
    }
}

/// Lets a codec use `?` on `serde_json`'s results. The reason omits the offending value, because it is logged.
impl From<serde_json::Error> for Refusal {
    fn from(error: serde_json::Error) -> Self {
        Self::new(format!("unexpected JSON ({})", fault_of(&error)))
    }
}

/// Lets a codec use `?` when it creates an event's key or headers.
impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        match error {
            Error::InvalidEnvelope { reason } => Self::new(reason),
            other => Self::new(other.to_string()),
        }
    }
}

/// Converts the codec error into [`Error::InvalidEnvelope`], which the inbox also returns for an invalid message.
impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::InvalidEnvelope {
            reason: refusal.reason,
        }
    }
}

fn rfc3339(event: &Envelope) -> Result<String, Refusal> {
    formats::write(event.occurred_at).ok_or_else(|| {
        "the event's time is outside the years 0 to 9999, so it cannot be written as RFC 3339"
            .into()
    })
}
