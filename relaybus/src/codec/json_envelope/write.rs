//! From an event to a message with a JSON envelope.

use std::borrow::Cow;

use super::mapping::{HeadersIn, Mapping, Part, TimeFormat, Tree};
use crate::codec::message::is_brokers;
use crate::codec::rfc3339;
use crate::codec::wire_names::WireNames;
use crate::codec::{Binding, Message, Refusal};
use crate::event::Envelope;
use crate::text::json::{self, Object, push_text};

/// Has the event's id on Kafka and NATS when the mapping has no place for it.
pub(super) const EVENT_ID: &str = "relaybus-event-id";
/// Has the event's time there in the same case. Kafka would delete a record with an old timestamp before it is read.
pub(super) const EVENT_TIME: &str = "relaybus-event-time";
pub(super) const CONTENT_TYPE: &str = "content-type";

/// An event and what the mapping makes of some of its values.
struct Values<'e> {
    event: &'e Envelope,
    wire_name: &'e str,
    time: String,
    /// The payload without the fields that go to the top level.
    payload: Cow<'e, str>,
    extras: Vec<serde_json::Value>,
}

pub(super) fn encode<'e>(
    mapping: &'e Mapping,
    names: &'e WireNames,
    event: &'e Envelope,
    binding: Binding,
) -> Result<Message<'e>, Refusal> {
    let wire_name = match &mapping.fixed_type {
        None => names.name_of(&event.event_type)?,
        Some(fixed) if *fixed == event.event_type => fixed.as_str(),
        Some(fixed) => {
            return Err(Refusal::new(format!(
                "the event's type is `{}`, but this codec supports only `{fixed}`",
                event.event_type
            )));
        }
    };
    let mut message = Message::new(binding);
    let mut values = Values {
        event,
        wire_name,
        time: time_of(mapping, event)?,
        payload: Cow::Borrowed(event.payload.as_str()),
        extras: mapping.extras.iter().map(|value| value(event)).collect(),
    };
    message.body = Some(if mapping.is_bare {
        event.payload.as_str().as_bytes().into()
    } else {
        body_of(mapping, &mut values)?.into_bytes().into()
    });
    write_headers(mapping, &values, &mut message)?;
    match binding {
        Binding::Kafka | Binding::Nats => {
            message.key = match &mapping.record_key {
                None => event.key.as_ref().map(|key| key.as_str().as_bytes().into()),
                Some(key) => key(event).map(|key| key.into_bytes().into()),
            };
        }
        Binding::Amqp => {
            message.mirror(event, wire_name);
            message.properties.content_type = mapping.content_type.as_deref().map(Into::into);
        }
    }
    Ok(message)
}

fn time_of(mapping: &Mapping, event: &Envelope) -> Result<String, Refusal> {
    let millis = event.occurred_at.as_millis();
    match mapping.time {
        _ if !mapping.is_mapped(Part::OccurredAt) => Ok(String::new()),
        TimeFormat::Rfc3339 => rfc3339(event),
        TimeFormat::EpochMillis => Ok(millis.to_string()),
        TimeFormat::EpochSeconds => Ok(millis.div_euclid(1000).to_string()),
    }
}

impl Values<'_> {
    /// A value as text. None when the event has none.
    fn text(&self, part: Part) -> Option<Cow<'_, str>> {
        let event = self.event;
        let text = match part {
            Part::Type => self.wire_name,
            Part::Id => event.id.as_str(),
            Part::Key => event.key.as_ref()?.as_str(),
            Part::Source => &event.source,
            Part::OccurredAt => &self.time,
            Part::CorrelationId => &event.correlation_id,
            Part::CausationId => event.causation_id.as_deref()?,
            Part::Payload => &self.payload,
            Part::Headers => event.headers.as_json(),
            Part::Extra(number) => {
                let value = self.extras.get(number)?;
                return Some(match value.as_str() {
                    Some(text) => Cow::Borrowed(text),
                    None => Cow::Owned(value.to_string()),
                });
            }
        };
        Some(Cow::Borrowed(text))
    }

    /// Writes a value as JSON. `false` when the event has none.
    fn write(&self, mapping: &Mapping, part: Part, out: &mut String) -> bool {
        if let Part::Extra(number) = part {
            let extra = self.extras.get(number).map(ToString::to_string);
            out.push_str(extra.as_deref().unwrap_or("null"));
            return true;
        }
        let Some(text) = self.text(part) else {
            return false;
        };
        let is_number = part == Part::OccurredAt && mapping.time != TimeFormat::Rfc3339;
        if is_number || matches!(part, Part::Payload | Part::Headers) {
            out.push_str(&text);
        } else {
            push_text(out, &text);
        }
        true
    }
}

fn body_of(mapping: &Mapping, values: &mut Values<'_>) -> Result<String, Refusal> {
    let event = values.event;
    let payload = event.payload.as_str();
    let mut others = Vec::new();
    if let Some(field) = &mapping.other_fields
        && let Some(members) = Object::read(payload)
        && let Some(kept) = members.get(field)
    {
        others = others_of(kept, field)?;
        let rest = members.iter().filter(|(name, _)| name != field);
        values.payload = Cow::Owned(json::object(rest));
    }
    let value = |part, out: &mut String| values.write(mapping, part, out);
    let Tree::Object(members) = &mapping.body else {
        return Ok(String::from("{}"));
    };
    let mut fields: Vec<(Cow<'_, str>, String)> = Vec::new();
    for (name, member) in members {
        let mut text = String::new();
        if member.write(&mut text, &value) {
            fields.push((Cow::Borrowed(name), text));
        }
    }
    if mapping.headers == HeadersIn::TopLevel {
        for (name, value) in event.headers.iter() {
            let mut text = String::new();
            push_text(&mut text, value);
            fields.push((Cow::Borrowed(name), text));
        }
    }
    fields.extend(others);
    if mapping.headers == HeadersIn::TopLevel || mapping.other_fields.is_some() {
        refuse_twice(&fields)?;
    }
    let place = |name: &str| mapping.field_order.iter().position(|other| other == name);
    if !mapping.field_order.is_empty() {
        fields.sort_by_key(|(name, _)| place(name).unwrap_or(usize::MAX));
    }
    Ok(json::object(
        fields.iter().map(|(name, text)| (&**name, text.as_str())),
    ))
}

fn refuse_twice(fields: &[(Cow<'_, str>, String)]) -> Result<(), Refusal> {
    let mut names: Vec<&str> = fields.iter().map(|(name, _)| &**name).collect();
    names.sort_unstable();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(Refusal::new(format!(
            "the event's header or field `{}` has a name that the message format already uses: rename it",
            pair[0]
        ))),
        None => Ok(()),
    }
}

/// The members of a field of the payload, which go to the top level.
fn others_of<'p>(kept: &'p str, field: &str) -> Result<Vec<(Cow<'p, str>, String)>, Refusal> {
    let kept = Object::read(kept).ok_or_else(|| {
        Refusal::new(format!(
            "the payload field `{field}` is not a JSON object, so it cannot be expanded into top-level fields"
        ))
    })?;
    let members = kept.into_members().into_iter();
    Ok(members
        .map(|(name, text)| (name, text.to_owned()))
        .collect())
}

fn write_headers<'e>(
    mapping: &'e Mapping,
    values: &Values<'e>,
    message: &mut Message<'e>,
) -> Result<(), Refusal> {
    for (part, name) in &mapping.message_headers {
        if let Some(value) = values.text(*part) {
            message.push_header(name.as_str(), value.into_owned());
        }
    }
    if message.binding != Binding::Amqp {
        if !mapping.is_mapped(Part::Id) {
            message.push_header(EVENT_ID, values.event.id.as_str());
        }
        if !mapping.is_mapped(Part::OccurredAt) {
            message.push_header(EVENT_TIME, rfc3339(values.event)?);
        }
        if let Some(content_type) = &mapping.content_type {
            message.push_header(CONTENT_TYPE, content_type.as_str());
        }
    }
    if mapping.headers != HeadersIn::Message {
        return Ok(());
    }
    for (name, value) in values.event.headers.iter() {
        let is_taken = mapping.has_header(name)
            || is_brokers(name, message.binding)
            || (message.binding != Binding::Amqp && is_transports(name));
        if is_taken {
            return Err(Refusal::new(format!(
                "the event header `{name}` has a name that the message format already uses: rename the header"
            )));
        }
        message.push_header(name, value);
    }
    Ok(())
}

/// Whether a header of a record is no header of its event.
pub(super) fn is_transports(name: &str) -> bool {
    [EVENT_ID, EVENT_TIME, CONTENT_TYPE]
        .iter()
        .any(|own| name.eq_ignore_ascii_case(own))
}

/// Whether a field of the top level that nobody mapped is a header.
pub(super) fn is_header(value: &str) -> bool {
    value.starts_with('"')
}
