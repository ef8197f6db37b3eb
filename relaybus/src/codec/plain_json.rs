//! A codec that decodes plain JSON messages without an envelope, and encodes CloudEvents.

use super::cloud_events::{self, CloudEvents};
use super::message::{headers_of, non_empty};
use super::{Binding, Codec, Message, Refusal};
use crate::clock::Timestamp;
use crate::event::{Envelope, OrderingKey};
use crate::text::json::{Object, Said, said};

type Pick = Box<dyn Fn(&Message<'_>) -> Option<String> + Send + Sync>;
type PickTime = Box<dyn Fn(&Message<'_>) -> Option<Timestamp> + Send + Sync>;

/// A codec for plain JSON messages without an envelope. It uses the whole body as the payload, and calls extractor
/// functions that you supply for the other fields. If the extractor for an optional field returns `None` or an empty
/// string, that field gets its default. The codec also recognizes and decodes CloudEvents messages, so a topic can
/// contain both plain JSON and CloudEvents.
///
/// Outgoing events are encoded as CloudEvents in binary mode.
///
/// ```
/// use relaybus::clock::Timestamp;
/// use relaybus::codec::{Codec, Message, PlainJson, from_field, from_header};
///
/// let codec = PlainJson::typed_by(from_header("event-type")).id(from_field("reference"));
/// let message = Message::kafka("orders")
///     .with_header("event-type", "order.placed.v1")
///     .with_body(r#"{"reference":"o-1","total":12.50}"#)
///     .with_timestamp(Timestamp::EPOCH);
/// let event = codec.decode(&message)?;
/// assert_eq!((event.id.as_str(), &*event.source), ("o-1", "orders"));
/// # Ok::<(), relaybus::Error>(())
/// ```
pub struct PlainJson {
    event_type: Pick,
    id: Option<Pick>,
    key: Option<Pick>,
    source: Option<Pick>,
    occurred_at: Option<PickTime>,
}

impl PlainJson {
    /// Creates a codec that gets each message's event type from the function `event_type`. See [`from_header`],
    /// [`from_field`] and [`fixed`].
    pub fn typed_by(
        event_type: impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            event_type: Box::new(event_type),
            id: None,
            key: None,
            source: None,
            occurred_at: None,
        }
    }

    /// Sets the function that reads the event id from a received message. Defaults to [`Message::broker_id`]. Prefer an
    /// id that the producer assigns: an event that is sent twice can get two different broker ids, and is then not
    /// deduplicated.
    #[must_use]
    pub fn id(
        mut self,
        id: impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.id = Some(Box::new(id));
        self
    }

    /// Sets the function that reads the ordering key from a received message. Defaults to the Kafka record key.
    #[must_use]
    pub fn key(
        mut self,
        key: impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.key = Some(Box::new(key));
        self
    }

    /// Sets the function that reads the event's source (the name of the publishing service) from a received message.
    /// Defaults to the AMQP `app_id` property if it is set, and otherwise to the topic or routing key.
    #[must_use]
    pub fn source(
        mut self,
        source: impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.source = Some(Box::new(source));
        self
    }

    /// Sets the function that reads the time of the event from a received message. Defaults to the message timestamp.
    #[must_use]
    pub fn occurred_at(
        mut self,
        at: impl Fn(&Message<'_>) -> Option<Timestamp> + Send + Sync + 'static,
    ) -> Self {
        self.occurred_at = Some(Box::new(at));
        self
    }
}

/// Returns a function for [`PlainJson`] that reads the message header `name`.
pub fn from_header(
    name: impl Into<String>,
) -> impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static {
    let name = name.into();
    move |message| message.header(&name).map(str::to_owned)
}

/// Returns a function for [`PlainJson`] that reads a field of the JSON body by its dot-separated path, such as
/// `order.reference`.
///
/// A value that is neither a string nor `null` is returned as its JSON text, so a 64-bit integer id keeps all of its
/// digits.
pub fn from_field(
    path: impl Into<String>,
) -> impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static {
    let path: Vec<String> = path.into().split('.').map(str::to_owned).collect();
    move |message| {
        let value = Object::read(message.text().ok()?)?.at(&path)?;
        match said(value) {
            Said::Text(text) => Some(text.into_owned()),
            Said::Other => Some(value.to_owned()),
            Said::Nothing => None,
        }
    }
}

/// Returns a function for [`PlainJson`] that ignores the message and always returns `value`, for example when all
/// messages have the same event type.
pub fn fixed(
    value: impl Into<String>,
) -> impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static {
    let value = value.into();
    move |_| Some(value.clone())
}

fn found(pick: Option<&Pick>, message: &Message<'_>) -> Option<String> {
    pick.and_then(|pick| pick(message))
        .filter(|text| !text.is_empty())
}

impl Codec for PlainJson {
    fn encode<'e>(&'e self, event: &'e Envelope, binding: Binding) -> Result<Message<'e>, Refusal> {
        CloudEvents::Binary.encode(event, binding)
    }

    fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal> {
        if cloud_events::is_one(message) {
            return CloudEvents::Structured.decode(message);
        }
        let event_type =
            found(Some(&self.event_type), message).ok_or("the message has no event type")?;
        self.decode_as(&event_type, message)
            .map_err(|refusal| refusal.for_type(&event_type))
    }
}

impl PlainJson {
    fn decode_as(&self, event_type: &str, message: &Message<'_>) -> Result<Envelope, Refusal> {
        let id = found(self.id.as_ref(), message)
            .or_else(|| message.broker_id())
            .ok_or("the message has no id, and the broker provides no stable id for it")?;
        let occurred_at = self.occurred_at.as_ref().and_then(|pick| pick(message));
        let mut event = message.event(&id, event_type, message.text()?, occurred_at)?;
        if let Some(key) = found(self.key.as_ref(), message) {
            event.key = Some(OrderingKey::new(key)?);
        }
        if let Some(source) = found(self.source.as_ref(), message) {
            event.set_source(source);
        }
        if let Some(correlation) = non_empty(message.properties.correlation_id.as_deref()) {
            event.correlation_id = correlation.into();
        }
        event.headers = headers_of(message.plain_headers(|_| false))?;
        Ok(event)
    }
}
