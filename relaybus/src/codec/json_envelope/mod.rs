//! A configurable codec for the JSON envelope formats of other services.

mod builder;
mod location;
mod mapping;
mod read;
mod write;

pub use builder::{JsonEnvelopeBuilder, NeedsId, NeedsPayload};
pub use location::{Location, body, header};
pub use mapping::TimeFormat;

use std::sync::Arc;

use super::wire_names::WireNames;
use super::{Binding, Codec, Message, Refusal};
use crate::error::{Error, Result};
use crate::event::{Envelope, EventType};
use crate::transport::WireType;
use mapping::{Mapping, Part};

/// A codec for a custom JSON envelope format, such as one that your other services already use. You describe the format
/// by mapping each event field to a location in the message.
///
/// Map the event type, the id and the payload first, in that order; omitting one is a compile error. The body's fields
/// are written in the order in which you map them.
///
/// ```
/// use relaybus::codec::{Binding, Codec, JsonEnvelope, body};
/// # use relaybus::{Envelope, clock::Timestamp, event::{EventId, EventType, RawPayload}};
///
/// let codec = JsonEnvelope::typed_by(body("eventName"))
///     .id(body("messageId"))
///     .payload("data")
///     .correlation_id(body("meta.correlationId"))
///     .occurred_at(body("meta.occurredAt"))
///     .headers("meta.headers")
///     .build()?;
/// # let mut event = Envelope::new(EventId::new("m-1")?, EventType::new("order.placed.v1")?, "shop",
/// #     RawPayload::new(r#"{"total":12.50}"#)?, Timestamp::EPOCH);
/// # event.correlation_id = "flow-1".into();
/// let message = codec.encode(&event, Binding::Kafka)?;
/// assert_eq!(
///     message.text()?,
///     r#"{"eventName":"order.placed.v1","messageId":"m-1","data":{"total":12.50},"meta":{"correlationId":"flow-1","occurredAt":"1970-01-01T00:00:00.000Z","headers":{}}}"#
/// );
/// # Ok::<(), relaybus::Error>(())
/// ```
///
/// This codec uses the payload as the whole body, and puts the event type in a header:
///
/// ```
/// use relaybus::codec::{JsonEnvelope, header};
/// let codec = JsonEnvelope::typed_by(header("event-type")).broker_id().whole_body().build()?;
/// # Ok::<(), relaybus::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct JsonEnvelope {
    mapping: Arc<Mapping>,
    names: WireNames,
}

impl JsonEnvelope {
    /// Starts building a codec for a format that stores the event type at `location` in each message.
    pub fn typed_by(location: Location) -> NeedsId {
        NeedsId(JsonEnvelopeBuilder::new(None).at(Part::Type, location))
    }

    /// Starts building a codec for a format that has no event type field, because every message has the type
    /// `event_type`. Encoding an event of any other type fails.
    pub fn fixed_type(event_type: EventType) -> NeedsId {
        NeedsId(JsonEnvelopeBuilder::new(Some(event_type)))
    }
}

impl Codec for JsonEnvelope {
    fn encode<'e>(&'e self, event: &'e Envelope, binding: Binding) -> Result<Message<'e>, Refusal> {
        write::encode(&self.mapping, &self.names, event, binding)
    }

    fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal> {
        read::decode(&self.mapping, &self.names, message)
    }

    fn with_wire_types(&self, names: &[WireType]) -> Result<Arc<dyn Codec>> {
        if let Some(event_type) = &self.mapping.fixed_type {
            return Err(Error::WireTypesUnsupported {
                message: format!(
                    "this codec has the fixed type `{event_type}`, so it does not support wire names: map the \
                     event type with `JsonEnvelope::typed_by`"
                ),
            });
        }
        let mut more = self.clone();
        more.names.add(names)?;
        Ok(Arc::new(more))
    }
}
