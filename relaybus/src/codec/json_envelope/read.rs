//! From a message with a JSON envelope to an event.

use std::borrow::Cow;

use super::mapping::{HeadersIn, Mapping, Part, TimeFormat};
use super::write::{EVENT_ID, EVENT_TIME, is_header, is_transports};
use crate::clock::{Timestamp, formats};
use crate::codec::message::{headers_of, non_empty};
use crate::codec::wire_names::WireNames;
use crate::codec::{Binding, Message, Refusal};
use crate::event::{Envelope, OrderingKey};
use crate::text::json::{self, Object, Said, said};

/// A message, and its body where that is more than the payload.
struct Found<'m> {
    mapping: &'m Mapping,
    message: &'m Message<'m>,
    body: Option<Object<'m>>,
}

pub(super) fn decode(
    mapping: &Mapping,
    names: &WireNames,
    message: &Message<'_>,
) -> Result<Envelope, Refusal> {
    let body = if mapping.is_bare {
        None
    } else {
        Some(Object::read(message.text()?).ok_or("the message body is not a JSON object")?)
    };
    let found = Found {
        mapping,
        message,
        body,
    };
    let event_type = match &mapping.fixed_type {
        Some(fixed) => Cow::Borrowed(fixed.as_str()),
        None => found
            .text(Part::Type)?
            .ok_or("the message has no event type")?,
    };
    let event_type: &str = names.type_of(&event_type);
    event_of(&found, event_type).map_err(|refusal| refusal.for_type(event_type))
}

fn event_of(found: &Found<'_>, event_type: &str) -> Result<Envelope, Refusal> {
    let (mapping, message) = (found.mapping, found.message);
    let payload = found.payload(message.text()?)?;
    let mut event = message.event(&found.id()?, event_type, &payload, found.occurred_at()?)?;
    if mapping.is_mapped(Part::Key) {
        let key = found.text(Part::Key)?;
        event.key = key.map(OrderingKey::new).transpose()?;
    }
    if let Some(source) = found.text(Part::Source)? {
        event.set_source(source);
    }
    if let Some(correlation) = found.text(Part::CorrelationId)? {
        event.correlation_id = correlation.into();
    }
    event.causation_id = found.text(Part::CausationId)?.map(Into::into);
    let mut headers: Vec<(String, String)> = found.headers()?;
    // A format that keeps its headers in the body may still come from a client that traces in message headers.
    if mapping.headers != HeadersIn::Message {
        message.add_trace_headers(&mut headers);
    }
    event.headers = headers_of(headers)?;
    Ok(event)
}

impl<'m> Found<'m> {
    /// A value that is text; a whole number counts as its digits, an empty text as none.
    fn text(&self, part: Part) -> Result<Option<Cow<'m, str>>, Refusal> {
        let mapping = self.mapping;
        if let Some((_, name)) = mapping.message_headers.iter().find(|(p, _)| *p == part) {
            return Ok(non_empty(self.message.header(name)).map(Cow::Borrowed));
        }
        let Some(value) = self.value(part) else {
            return Ok(None);
        };
        match said(value) {
            Said::Text(text) => Ok(Some(text).filter(|text| !text.is_empty())),
            Said::Nothing => Ok(None),
            Said::Other => Err(Refusal::new(format!(
                "the field `{}` of the message body is not a string",
                self.path(part).join(".")
            ))),
        }
    }

    /// The JSON of a value in the body.
    fn value(&self, part: Part) -> Option<&'m str> {
        self.body.as_ref()?.at(self.path(part))
    }

    fn path(&self, part: Part) -> &'m [String] {
        let mut paths = self.mapping.paths.iter();
        paths
            .find(|(mapped, _)| *mapped == part)
            .map_or(&[], |(_, path)| path)
    }

    fn id(&self) -> Result<Cow<'m, str>, Refusal> {
        let brokers = || {
            let written_here = match self.message.binding {
                Binding::Kafka | Binding::Nats => non_empty(self.message.header(EVENT_ID)),
                Binding::Amqp => None,
            };
            let id = written_here
                .map(str::to_owned)
                .or_else(|| self.message.broker_id());
            id.map(Cow::Owned)
        };
        let mut id: Option<Cow<'m, str>> = self.text(Part::Id)?;
        if self.mapping.takes_broker_id {
            id = id.or_else(brokers);
        }
        id.ok_or_else(|| "the message has no id".into())
    }

    fn occurred_at(&self) -> Result<Option<Timestamp>, Refusal> {
        let Some(text) = self.text(Part::OccurredAt)? else {
            return Ok(self.message.header(EVENT_TIME).and_then(formats::read));
        };
        let at = match self.mapping.time {
            TimeFormat::Rfc3339 => formats::read(&text),
            TimeFormat::EpochMillis => formats::read_count(&text, 1_000),
            TimeFormat::EpochSeconds => formats::read_count(&text, 1_000_000),
        };
        at.map(Some).ok_or_else(|| {
            Refusal::new(format!(
                "the message's time `{text}` is not a valid timestamp in the configured format"
            ))
        })
    }

    fn payload(&self, text: &'m str) -> Result<Cow<'m, str>, Refusal> {
        if self.mapping.is_bare {
            return Ok(Cow::Borrowed(text));
        }
        let payload = self
            .value(Part::Payload)
            .ok_or("the message has no payload")?;
        match (&self.mapping.other_fields, &self.body) {
            (Some(field), Some(body)) => self.with_others(payload, field, body),
            _ => Ok(Cow::Borrowed(payload)),
        }
    }

    /// The payload with everything that the top level has besides in a field of its own.
    fn with_others(
        &self,
        payload: &'m str,
        field: &str,
        body: &Object<'m>,
    ) -> Result<Cow<'m, str>, Refusal> {
        let takes_texts = self.mapping.headers == HeadersIn::TopLevel;
        let others = json::object(body.iter().filter(|(name, value)| {
            !(self.mapping.has_field(name) || takes_texts && is_header(value))
        }));
        let Some(members) = Object::read(payload) else {
            if others == "{}" {
                return Ok(Cow::Borrowed(payload));
            }
            return Err(
                "the codec cannot copy the message's extra top-level fields into the payload, because the payload is not a JSON object: send an object as the payload, or remove `.other_fields(..)` from the codec"
                    .into(),
            );
        };
        if members.get(field).is_some() {
            return Err(Refusal::new(format!(
                "the message's payload already has the field `{field}`, so the codec cannot copy the message's extra top-level fields into a field of that name: pass a different field name to `.other_fields(..)`"
            )));
        }
        let all = members.iter().chain([(field, others.as_str())]);
        Ok(Cow::Owned(json::object(all)))
    }

    fn headers(&self) -> Result<Vec<(String, String)>, Refusal> {
        let texts = |object: &Object<'_>, is_one: &dyn Fn(&str) -> bool| {
            let of = |(name, value): (&str, &str)| match said(value) {
                Said::Text(text) if is_header(value) && is_one(name) => {
                    Some((name.to_owned(), text.into_owned()))
                }
                _ => None,
            };
            object.iter().filter_map(of).collect()
        };
        match (self.mapping.headers, &self.body) {
            (HeadersIn::TopLevel, Some(body)) => {
                Ok(texts(body, &|name| !self.mapping.has_field(name)))
            }
            (HeadersIn::Body, _) => match self.value(Part::Headers) {
                None | Some("null") => Ok(Vec::new()),
                Some(value) => {
                    let object = Object::read(value)
                        .ok_or("the headers field of the message body is not a JSON object")?;
                    Ok(texts(&object, &|_| true))
                }
            },
            _ => Ok(self.message.plain_headers(|name| {
                self.mapping.has_header(name)
                    || (self.message.binding != Binding::Amqp && is_transports(name))
            })),
        }
    }
}
