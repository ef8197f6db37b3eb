//! The builder for [`JsonEnvelope`], which validates the mapping when the codec is built.

use std::sync::Arc;

use super::mapping::{HeadersIn, Mapping, Part, TimeFormat, Tree};
use super::{JsonEnvelope, Location};
use crate::codec::wire_names::WireNames;
use crate::error::{Error, Result};
use crate::event::{Envelope, EventType};
use crate::transport::WireType;

/// A [`JsonEnvelope`] builder stage: the event type is mapped, and the event id must be mapped next.
#[must_use = "the codec is incomplete: map the id and the payload, then call `build`"]
#[derive(Debug)]
pub struct NeedsId(pub(super) JsonEnvelopeBuilder);

/// A [`JsonEnvelope`] builder stage: the event type and id are mapped, and the payload must be mapped next.
#[must_use = "the codec is incomplete: map the payload, then call `build`"]
#[derive(Debug)]
pub struct NeedsPayload(JsonEnvelopeBuilder);

impl NeedsId {
    /// Sets where in the message the event id is stored. Decoding rejects a message that has no id at `location`.
    pub fn id(self, location: Location) -> NeedsPayload {
        NeedsPayload(self.0.at(Part::Id, location))
    }

    /// Sets where in the message the event id is stored. If a message has no id at `location`, for example because an
    /// older producer sent it, the codec uses the id that the broker provides (see
    /// [`Message::broker_id`](crate::codec::Message::broker_id)).
    pub fn id_or_broker_id(self, location: Location) -> NeedsPayload {
        NeedsPayload(self.broker_id().0.at(Part::Id, location))
    }

    /// Uses the broker's message id as the event id. Choose this for a format that has no id field. On RabbitMQ, the id
    /// is the `message_id` property. On Kafka, it is the record's position, such as `kafka:orders:0:17`. When this
    /// codec itself writes a Kafka record, it adds the event id as the `relaybus-event-id` header. Decoding uses that
    /// header instead of the position.
    ///
    /// If another producer sends an event to Kafka twice, the records have different positions and are not
    /// deduplicated.
    pub fn broker_id(mut self) -> NeedsPayload {
        self.0.mapping.takes_broker_id = true;
        NeedsPayload(self.0)
    }
}

impl NeedsPayload {
    /// Maps the payload to `path` in the body.
    pub fn payload(self, path: impl Into<String>) -> JsonEnvelopeBuilder {
        self.0.at(Part::Payload, Location::Body(path.into()))
    }

    /// Uses the whole message body as the event's payload. Any other event field that you map, such as the id, must
    /// then be stored in a message header.
    pub fn whole_body(mut self) -> JsonEnvelopeBuilder {
        self.0.mapping.is_bare = true;
        self.0
    }
}

/// The last stage of building a [`JsonEnvelope`] codec. The event type, id and payload already have a location in the
/// message, and you can now give locations to optional event fields. A field without a location is not sent, unless the
/// broker has a built-in place for it, such as Kafka's record key.
#[must_use = "call `build` to create the codec"]
#[derive(Debug)]
pub struct JsonEnvelopeBuilder {
    /// Lacks its `body`, `paths` and `message_headers`, which `build` derives from `locations`.
    mapping: Mapping,
    locations: Vec<(Part, Location)>,
    names: Vec<WireType>,
}

impl JsonEnvelopeBuilder {
    pub(super) fn new(fixed_type: Option<EventType>) -> Self {
        let mapping = Mapping {
            fixed_type,
            body: Tree::Object(Vec::new()),
            content_type: Some("application/json".to_owned()),
            ..Mapping::default()
        };
        Self {
            mapping,
            locations: Vec::new(),
            names: Vec::new(),
        }
    }

    pub(super) fn at(mut self, part: Part, location: Location) -> Self {
        self.locations.push((part, location));
        self
    }

    /// Sets where in the message the event's ordering key is stored. Defaults to the record key on Kafka. On RabbitMQ,
    /// messages carry no ordering key unless you set this.
    pub fn key(self, location: Location) -> Self {
        self.at(Part::Key, location)
    }

    /// Sets where in the message the event's source (the name of the publishing service) is stored. Defaults to the
    /// topic on Kafka, and to the `app_id` property on RabbitMQ.
    pub fn source(self, location: Location) -> Self {
        self.at(Part::Source, location)
    }

    /// Sets where in the message the time of the event is stored. On Kafka and NATS, it defaults to the header
    /// `relaybus-event-time`, and a message without that header has the broker's time. On RabbitMQ, it defaults to the
    /// message timestamp, which has a resolution of one second.
    pub fn occurred_at(self, location: Location) -> Self {
        self.at(Part::OccurredAt, location)
    }

    /// Sets the format of the `occurred_at` field. Defaults to RFC 3339.
    pub fn time_format(mut self, format: TimeFormat) -> Self {
        self.mapping.time = format;
        self
    }

    /// Sets where in the message the event's correlation id is stored.
    pub fn correlation_id(self, location: Location) -> Self {
        self.at(Part::CorrelationId, location)
    }

    /// Sets where in the message the causation id (the id of the event or command that caused this event) is stored.
    pub fn causation_id(self, location: Location) -> Self {
        self.at(Part::CausationId, location)
    }

    /// Maps the event's headers to a JSON object at `path` in the body. By default, they are sent as message headers.
    pub fn headers(mut self, path: impl Into<String>) -> Self {
        self.mapping.headers = HeadersIn::Body;
        self.at(Part::Headers, Location::Body(path.into()))
    }

    /// Stores the event's headers as top-level fields of the JSON body. When decoding, every top-level string field
    /// becomes a header, except fields that are mapped to another part of the event, such as its id.
    pub fn headers_at_top_level(mut self) -> Self {
        self.mapping.headers = HeadersIn::TopLevel;
        self
    }

    /// Keeps the top-level fields of the JSON body that are not mapped to any part of the event. By default, decoding
    /// ignores these fields. With this option, decoding collects them into one object and stores it in the payload
    /// under the name `payload_field`. Encoding moves them back to the top level of the body.
    pub fn other_fields(mut self, payload_field: impl Into<String>) -> Self {
        self.mapping.other_fields = Some(payload_field.into());
        self
    }

    /// Adds a value that your closure computes to each outgoing message, at `location`, for example
    /// `.extra(body("provider"), |_| "shop".into())`. The value is ignored when decoding.
    pub fn extra(
        mut self,
        location: Location,
        value: impl Fn(&Envelope) -> serde_json::Value + Send + Sync + 'static,
    ) -> Self {
        self.mapping.extras.push(Box::new(value));
        let number = self.mapping.extras.len() - 1;
        self.at(Part::Extra(number), location)
    }

    /// Sets the order of the body's top-level fields, for consumers that compare messages byte by byte. Fields that are
    /// not listed follow in their default order.
    pub fn field_order<N: Into<String>>(mut self, names: impl IntoIterator<Item = N>) -> Self {
        self.mapping.field_order = names.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the content type of outgoing messages. Defaults to `application/json`.
    pub fn content_type(mut self, content_type: impl Into<String>) -> Self {
        self.mapping.content_type = Some(content_type.into());
        self
    }

    /// Omits the content type from outgoing messages.
    pub fn without_content_type(mut self) -> Self {
        self.mapping.content_type = None;
        self
    }

    /// Sets a function that computes the Kafka record key. By default, the record key is the event's ordering key.
    /// Return `None` to send a record without a key. Kafka keeps records in order by record key, so if you use a
    /// different key, consumers may receive events with the same ordering key out of order.
    pub fn record_key(
        mut self,
        key: impl Fn(&Envelope) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.mapping.record_key = Some(Box::new(key));
        self
    }

    /// Renames event types in broker messages. Each entry of `names` gives an event type and the name that messages
    /// carry instead (its wire name). Other event types are sent unchanged. A bus adds the names of its catalogs
    /// by itself; see [`catalog::wire_types`](crate::catalog::wire_types).
    pub fn wire_types(mut self, names: impl IntoIterator<Item = WireType>) -> Self {
        self.names.extend(names);
        self
    }

    /// Validates the mapping and builds the codec.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if two fields are mapped to the same location, or if the whole body is the
    /// payload and another field is mapped into the body. Returns `RELAYBUS_WIRE_TYPE_COLLISION` if wire names
    /// conflict.
    pub fn build(mut self) -> Result<JsonEnvelope> {
        if let (Some(fixed), false) = (&self.mapping.fixed_type, self.names.is_empty()) {
            return Err(refused(&format!(
                "cannot combine `fixed_type` (here `{fixed}`) with `wire_types`, because its messages have no event type field to rename: remove one of the two"
            )));
        }
        let mut names = WireNames::default();
        names.add(&self.names)?;
        let spreads =
            self.mapping.headers == HeadersIn::TopLevel || self.mapping.other_fields.is_some();
        if self.mapping.is_bare && spreads {
            return Err(refused(
                "uses the whole body as its payload, so it cannot have other top-level fields: give the payload a path with `.payload(..)` instead of `.whole_body()`",
            ));
        }
        self.locate()?;
        Ok(JsonEnvelope {
            mapping: Arc::new(self.mapping),
            names,
        })
    }

    /// The locations, sorted into body and headers.
    fn locate(&mut self) -> Result<()> {
        let mapping: &mut Mapping = &mut self.mapping;
        for (part, location) in &self.locations {
            match location {
                Location::Body(path) if mapping.is_bare => {
                    return Err(refused(&format!(
                        "uses the whole body as its payload, so no other field can be stored in the body at `{path}`: map that field to a message header instead"
                    )));
                }
                Location::Body(path) => {
                    let steps: Vec<String> = path.split('.').map(str::to_owned).collect();
                    if steps.iter().any(String::is_empty) || !mapping.body.insert(&steps, *part) {
                        return Err(refused(&format!(
                            "has an empty segment in the path `{path}`, or maps two fields there: give each \
                             field its own valid path"
                        )));
                    }
                    mapping.paths.push((*part, steps));
                }
                Location::Header(name) => {
                    if name.is_empty()
                        || name.eq_ignore_ascii_case(super::write::EVENT_ID)
                        || name.eq_ignore_ascii_case(super::write::CONTENT_TYPE)
                        || mapping.has_header(name)
                    {
                        return Err(refused(&format!(
                            "cannot map a field to the header `{name}`, because that name is empty, reserved \
                             or already mapped: use another header"
                        )));
                    }
                    mapping.message_headers.push((*part, name.clone()));
                }
            }
        }
        Ok(())
    }
}

fn refused(what: &str) -> Error {
    Error::configuration(format!("a JSON envelope {what}"))
}
