//! Plain JSON: reads what producers send that know nothing of events, and writes CloudEvents.

use super::cloud_events::{self, CloudEvents};
use super::json::{Object, Said, said};
use super::message::{headers_of, non_empty, reason_of};
use super::{Binding, Codec, Message, Refusal};
use crate::clock::Timestamp;
use crate::envelope::Envelope;
use crate::event::OrderingKey;

type Pick = Box<dyn Fn(&Message<'_>) -> Option<String> + Send + Sync>;
type PickTime = Box<dyn Fn(&Message<'_>) -> Option<Timestamp> + Send + Sync>;

/// Reads the whole body as the payload, whatever JSON it is. Functions find the rest; one that finds
/// nothing, or an empty text, leaves it to the default. A message that is a CloudEvent is read as one,
/// so both may come from one topic.
///
/// It writes CloudEvents in binary mode.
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
    /// Messages whose event type this function finds; see [`from_header`], [`from_field`] and
    /// [`fixed`].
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

    /// Where the id is. Defaults to [`Message::broker_id`]: a producer that sends an event twice gives
    /// it two, so prefer an id of the producer's.
    #[must_use]
    pub fn id(
        mut self,
        id: impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.id = Some(Box::new(id));
        self
    }

    /// Where the ordering key is. Defaults to the record's key.
    #[must_use]
    pub fn key(
        mut self,
        key: impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.key = Some(Box::new(key));
        self
    }

    /// Where the source is. Defaults to the sender that the message names, else to its topic or
    /// routing key.
    #[must_use]
    pub fn source(
        mut self,
        source: impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.source = Some(Box::new(source));
        self
    }

    /// When it happened. Defaults to the time of the message.
    #[must_use]
    pub fn occurred_at(
        mut self,
        at: impl Fn(&Message<'_>) -> Option<Timestamp> + Send + Sync + 'static,
    ) -> Self {
        self.occurred_at = Some(Box::new(at));
        self
    }
}

/// Finds a value in a header.
pub fn from_header(
    name: impl Into<String>,
) -> impl Fn(&Message<'_>) -> Option<String> + Send + Sync + 'static {
    let name = name.into();
    move |message| message.header(&name).map(str::to_owned)
}

/// Finds a value in the body, by the names of the fields that lead to it: `order.reference`.
///
/// A value that is neither a string nor `null` counts as its JSON text, so an id of 64 bits keeps its digits.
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

/// The same value for every message.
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
        let event_type = found(Some(&self.event_type), message).ok_or("it has no event type")?;
        let id = found(self.id.as_ref(), message)
            .or_else(|| message.broker_id())
            .ok_or("it has no id, and its broker gives it none that would last")?;
        let occurred_at = self.occurred_at.as_ref().and_then(|pick| pick(message));
        let mut event = message.event(&id, &event_type, message.text()?, occurred_at)?;
        if let Some(key) = found(self.key.as_ref(), message) {
            event.key = Some(OrderingKey::new(key).map_err(reason_of)?);
        }
        if let Some(source) = found(self.source.as_ref(), message) {
            event.source = source.into();
        }
        if let Some(correlation) = non_empty(message.properties.correlation_id.as_deref()) {
            event.correlation_id = correlation.into();
        }
        event.headers = headers_of(message.plain_headers(|_| false))?;
        Ok(event)
    }
}
