//! The broker message type that codecs encode to and decode from.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Binding, Refusal};
use crate::clock::Timestamp;
use crate::event::{Envelope, EventId, EventType, Headers, Identity, OrderingKey, RawPayload};
use crate::trace::{TRACEPARENT, TRACESTATE};

/// A broker message: the output of encoding an event, and the input for decoding one.
///
/// For a received message, the transport sets `destination`, `position` and `timestamp`. When encoding, a codec leaves
/// `destination` and `position` unset, because the route and the broker determine them.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Message<'m> {
    /// The broker protocol that the message uses.
    pub binding: Binding,
    /// The topic, the routing key or the subject.
    pub destination: Cow<'m, str>,
    /// The record's partition and offset. On NATS, partition 0 and the stream sequence number. Unused on AMQP.
    pub position: Option<Position>,
    /// The record key. Unused on AMQP.
    pub key: Option<Cow<'m, [u8]>>,
    /// The Kafka record value or the message body. On Kafka, `None` is a tombstone.
    pub body: Option<Cow<'m, [u8]>>,
    /// The message headers, in order. Typed values are converted to text: numbers to decimal digits, and timestamps to
    /// milliseconds since the Unix epoch.
    pub headers: Vec<(Cow<'m, str>, Cow<'m, [u8]>)>,
    /// The broker's timestamp for the message, or the time of receipt if the broker has none. When encoding, a codec
    /// can leave it unset to use the broker's default.
    pub timestamp: Option<Timestamp>,
    /// The AMQP message properties. Unused on Kafka and NATS.
    pub properties: Properties<'m>,
}

/// The position of a Kafka record in its topic, or of a NATS message in its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The partition.
    pub partition: i32,
    /// The offset within the partition.
    pub offset: i64,
}

/// The standard properties of an AMQP message, which the broker's management tools display.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Properties<'m> {
    /// The `content_type` property.
    pub content_type: Option<Cow<'m, str>>,
    /// The `message_id` property, which holds the event id.
    pub message_id: Option<Cow<'m, str>>,
    /// The `type` property, which holds the event type.
    pub message_type: Option<Cow<'m, str>>,
    /// The `app_id` property, which holds the event's source.
    pub app_id: Option<Cow<'m, str>>,
    /// The `correlation_id` property.
    pub correlation_id: Option<Cow<'m, str>>,
}

/// Longest text of a property, in bytes.
const MAX_PROPERTY: usize = 255;

/// Beginnings of the headers that brokers and transports write onto AMQP messages for themselves.
const OWN_AMQP_HEADERS: [&str; 4] = ["x-death", "x-first-death-", "x-last-death-", "x-relaybus-"];

/// The headers of W3C Trace Context and W3C Baggage, which instrumented clients read and write.
const TRACE_HEADERS: [&str; 3] = [TRACEPARENT, TRACESTATE, "baggage"];

impl<'m> Message<'m> {
    /// Creates an empty message for the given broker protocol.
    #[must_use]
    pub fn new(binding: Binding) -> Self {
        Self {
            binding,
            destination: Cow::Borrowed(""),
            position: None,
            key: None,
            body: None,
            headers: Vec::new(),
            timestamp: None,
            properties: Properties::default(),
        }
    }

    /// Creates an empty Kafka record in `topic`.
    #[must_use]
    pub fn kafka(topic: &'m str) -> Self {
        Self {
            destination: topic.into(),
            ..Self::new(Binding::Kafka)
        }
    }

    /// Creates an empty AMQP message with the given routing key.
    #[must_use]
    pub fn amqp(routing_key: &'m str) -> Self {
        Self {
            destination: routing_key.into(),
            ..Self::new(Binding::Amqp)
        }
    }

    /// Sets the record key.
    #[must_use]
    pub fn with_key(mut self, key: &'m (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.key = Some(key.as_ref().into());
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(mut self, body: &'m (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.body = Some(body.as_ref().into());
        self
    }

    /// Appends a header.
    #[must_use]
    pub fn with_header(mut self, name: &'m str, value: &'m (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.headers.push((name.into(), value.as_ref().into()));
        self
    }

    /// Sets the timestamp.
    #[must_use]
    pub fn with_timestamp(mut self, timestamp: Timestamp) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Returns the value of the last header called `name`, or `None` if there is no such header or its value is not
    /// UTF-8.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().rfind(|(other, _)| other == name)?;
        std::str::from_utf8(value).ok()
    }

    /// Returns the body as a string, without a byte order mark.
    ///
    /// # Errors
    /// Fails if the message has no body, or if the body is not UTF-8.
    pub fn text(&self) -> Result<&str, Refusal> {
        let body = self.body.as_ref().ok_or("the message has no body")?;
        let body = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
        std::str::from_utf8(body).map_err(|_| "the message body is not UTF-8".into())
    }

    /// Builds an event from the given id, type and payload, and fills in the other fields from this message. Use it to
    /// implement [`Codec::decode`](super::Codec::decode).
    ///
    /// The ordering key is the record key. The source is the `app_id` property if it is set, and otherwise the
    /// destination. The time is `occurred_at` if it is given, and otherwise the message timestamp. If the body states a
    /// source, pass it to [`Envelope::set_source`]. An AMQP message has no record key, and no headers are copied, not
    /// even `traceparent`.
    ///
    /// # Errors
    /// Fails if the id, event type, payload or record key is not valid for an event, or if there is no timestamp.
    pub fn event(
        &self,
        id: &str,
        event_type: &str,
        payload: &str,
        occurred_at: Option<Timestamp>,
    ) -> Result<Envelope, Refusal> {
        let event_type = EventType::new(event_type)
            .map_err(|error| Refusal::from(error).for_type(event_type))?;
        let id = EventId::new(id)?;
        let payload = RawPayload::new(payload)
            .map_err(|error| Refusal::from(error).for_type(event_type.as_str()))?;
        let occurred_at = occurred_at
            .or(self.timestamp)
            .ok_or("neither the message nor the broker provides a timestamp for the event")?;
        let mut event = Envelope::new(id, event_type, self.source(), payload, occurred_at);
        event.key = self.record_key()?;
        event.identity.0 = self.identity_of(event.id.as_str());
        Ok(event)
    }

    fn identity_of(&self, id: &str) -> Identity {
        if (id.starts_with("kafka:") || id.starts_with("nats:"))
            && self.binding != Binding::Amqp
            && self.broker_id().as_deref() == Some(id)
        {
            Identity::Position
        } else if non_empty(self.properties.app_id.as_deref()).is_some() {
            Identity::SourceAndId
        } else {
            Identity::Id
        }
    }

    /// Returns an id for a message whose format has no event id: its position on Kafka and NATS, or the `message_id`
    /// property on AMQP. The id stays the same when the broker redelivers the message.
    #[must_use]
    pub fn broker_id(&self) -> Option<String> {
        match self.binding {
            Binding::Kafka => {
                let Position { partition, offset } = self.position?;
                Some(format!("kafka:{}:{partition}:{offset}", self.destination))
            }
            Binding::Nats => {
                let sequence = self.position?.offset;
                Some(format!("nats:{}:{sequence}", self.destination))
            }
            Binding::Amqp => non_empty(self.properties.message_id.as_deref()).map(str::to_owned),
        }
    }

    /// Converts the message into one that owns all of its data.
    #[must_use]
    pub fn into_owned(self) -> Message<'static> {
        fn text(text: Cow<'_, str>) -> Cow<'static, str> {
            text.into_owned().into()
        }
        fn bytes(bytes: Cow<'_, [u8]>) -> Cow<'static, [u8]> {
            bytes.into_owned().into()
        }
        let properties = Properties {
            content_type: self.properties.content_type.map(text),
            message_id: self.properties.message_id.map(text),
            message_type: self.properties.message_type.map(text),
            app_id: self.properties.app_id.map(text),
            correlation_id: self.properties.correlation_id.map(text),
        };
        let headers = self.headers.into_iter();
        Message {
            binding: self.binding,
            destination: text(self.destination),
            position: self.position,
            key: self.key.map(bytes),
            body: self.body.map(bytes),
            headers: headers
                .map(|(name, value)| (text(name), bytes(value)))
                .collect(),
            timestamp: self.timestamp,
            properties,
        }
    }

    pub(super) fn push_header(
        &mut self,
        name: impl Into<Cow<'m, str>>,
        value: impl Into<Cow<'m, str>>,
    ) {
        let value = match value.into() {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        };
        self.headers.push((name.into(), value));
    }

    pub(super) fn push_optional(&mut self, name: &'m str, value: Option<&'m str>) {
        self.headers
            .extend(value.map(|value| (name.into(), value.as_bytes().into())));
    }

    /// Sets the properties that tools of the broker show. Long texts do not fit into them; codecs
    /// carry these elsewhere too.
    pub(super) fn mirror(&mut self, event: &'m Envelope, wire_name: &'m str) {
        let fitting = |text: &'m str| (text.len() <= MAX_PROPERTY).then_some(Cow::Borrowed(text));
        self.properties.message_id = Some(event.id.as_str().into());
        self.properties.message_type = fitting(wire_name);
        self.properties.app_id = fitting(&event.source);
        self.properties.correlation_id = fitting(&event.correlation_id);
        // The property counts whole seconds from 1970 on.
        let seconds = event.occurred_at.as_micros().div_euclid(1_000_000);
        self.timestamp = (seconds >= 0).then(|| Timestamp::from_micros(seconds * 1_000_000));
    }

    /// The headers that are text, as those of an event; `is_taken` tells which have another meaning.
    pub(super) fn plain_headers(&self, is_taken: impl Fn(&str) -> bool) -> Vec<(String, String)> {
        let headers = self.headers.iter();
        headers
            .filter(|(name, _)| !(is_taken(name) || is_brokers(name, self.binding)))
            .filter_map(|(name, value)| Some((name.to_string(), storable(value)?.to_owned())))
            .collect()
    }

    /// Adds the message's W3C trace headers to `headers`, unless those have them already.
    pub(super) fn add_trace_headers(&self, headers: &mut Vec<(String, String)>) {
        for trace in TRACE_HEADERS {
            if !headers.iter().any(|(name, _)| name == trace) {
                let found = self
                    .plain_headers(|name| !name.eq_ignore_ascii_case(trace))
                    .pop();
                headers.extend(found.map(|(_, value)| (trace.to_owned(), value)));
            }
        }
    }

    /// Copies the event's trace context to the headers with the W3C names, unless the message has them.
    pub(super) fn push_trace_headers(&mut self, event: &'m Envelope) {
        for name in TRACE_HEADERS {
            if let (Some(value), None) = (event.headers.get(name), self.header(name)) {
                self.push_header(name, value);
            }
        }
    }

    fn source(&self) -> &str {
        let sender = non_empty(self.properties.app_id.as_deref());
        sender.unwrap_or(&self.destination)
    }

    /// An empty key is none. One that is no text is written in base64.
    fn record_key(&self) -> Result<Option<OrderingKey>, Refusal> {
        let Some(key) = self.key.as_deref().filter(|key| !key.is_empty()) else {
            return Ok(None);
        };
        let text = storable(key).map_or_else(|| STANDARD.encode(key), str::to_owned);
        OrderingKey::new(text).map(Some).map_err(Refusal::from)
    }
}

/// Event headers from pairs of which some may have no name, which no event header lacks.
pub(super) fn headers_of(pairs: Vec<(String, String)>) -> Result<Headers, Refusal> {
    let named = pairs.into_iter().filter(|(name, _)| !name.is_empty());
    Headers::new(named).map_err(Refusal::from)
}

/// Whether a header belongs to the broker or the transport, and so is not a header of the event.
pub(super) fn is_brokers(name: &str, binding: Binding) -> bool {
    match binding {
        Binding::Kafka => false,
        Binding::Amqp => OWN_AMQP_HEADERS.iter().any(|own| name.starts_with(own)),
        Binding::Nats => name == "Nats-Msg-Id",
    }
}

pub(super) fn non_empty(text: Option<&str>) -> Option<&str> {
    text.filter(|text| !text.is_empty())
}

/// Text that every store keeps. Numbers in binary often have a zero byte and are no text.
fn storable(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    (!text.contains('\0')).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_record_key_is_encoded_as_base64() {
        let key = |bytes: &'static [u8]| {
            let key = Message::kafka("t").with_key(bytes).record_key().unwrap();
            key.map(|key| key.to_string())
        };
        assert_eq!(key(b"order-1").as_deref(), Some("order-1"));
        assert_eq!(key(&[0, 5]).as_deref(), Some("AAU="));
        assert_eq!(key(b""), None);
    }
}
