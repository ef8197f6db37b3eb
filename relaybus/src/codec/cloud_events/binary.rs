//! Binary mode: attributes as headers, the payload as the body.

use std::borrow::Cow;

use super::attributes::{Attributes, VERSION};
use super::{JSON, NO_DATA, behind, check_is_json, media_type, source, without_parameters};
use crate::codec::message::is_brokers;
use crate::codec::rfc3339;
use crate::codec::{Binding, Message, Refusal};
use crate::event::Envelope;

pub(super) const CONTENT_TYPE: &str = "content-type";

/// Names of attributes on Kafka.
const KAFKA: &str = "ce_";
/// Names of attributes on NATS.
const NATS: &str = "ce-";
/// Names that relaybus uses on Kafka and NATS.
const RESERVED: &str = "x-relaybus-";
/// In front of an event's header whose name is the protocol's.
const ESCAPED: &str = "x-relaybus-h-";

/// Names of attributes on AMQP: ours, then those that others write.
const AMQP: [&str; 3] = ["cloudEvents:", "cloudEvents_", "ce-"];
/// In front of an event's headers on AMQP.
const OURS: &str = "relaybus:";

pub(super) fn encode(event: &Envelope, binding: Binding) -> Result<Message<'_>, Refusal> {
    check(event)?;
    let mut message = Message::new(binding);
    message.body = Some(event.payload.as_str().as_bytes().into());
    match binding {
        Binding::Kafka | Binding::Nats => {
            message.key = key_of(event).filter(|_| binding == Binding::Kafka);
            write_headers(&mut message, event)?;
        }
        Binding::Amqp => {
            message.mirror(event, event.event_type.as_str());
            message.properties.content_type = Some(JSON.into());
            write_amqp(&mut message, event)?;
        }
    }
    Ok(message)
}

/// Whoever receives it would refuse it.
pub(super) fn check(event: &Envelope) -> Result<(), Refusal> {
    if event.source.is_empty() {
        return Err("the event has no source, which CloudEvents requires: set one with `.source(..)` on the bus builder".into());
    }
    Ok(())
}

pub(super) fn key_of(event: &Envelope) -> Option<Cow<'_, [u8]>> {
    let key = event.key.as_ref()?;
    Some(key.as_str().as_bytes().into())
}

fn write_headers<'e>(message: &mut Message<'e>, event: &'e Envelope) -> Result<(), Refusal> {
    let is_kafka: bool = message.binding == Binding::Kafka;
    let name = |kafka: &'static str, nats: &'static str| if is_kafka { kafka } else { nats };
    let (uri, source_name) = (
        source::as_uri(&event.source),
        source::name_of(&event.source),
    );
    let (key, cause) = (event.key.as_ref(), event.causation_id.as_deref());
    let correlation: &str = &event.correlation_id;
    message.headers.reserve(9);
    message.push_header(name("ce_specversion", "ce-specversion"), VERSION);
    message.push_header(name("ce_id", "ce-id"), event.id.as_str());
    message.push_header(name("ce_type", "ce-type"), event.event_type.as_str());
    message.push_header(name("ce_source", "ce-source"), uri);
    message.push_optional(name("ce_relaybussource", "ce-relaybussource"), source_name);
    message.push_header(name("ce_time", "ce-time"), rfc3339(event)?);
    message.push_optional("ce-datacontenttype", (!is_kafka).then_some(JSON));
    message.push_optional(name("ce_subject", "ce-subject"), key.map(AsRef::as_ref));
    message.push_optional(CONTENT_TYPE, is_kafka.then_some(JSON));
    message.push_header(name("ce_correlationid", "ce-correlationid"), correlation);
    message.push_optional(name("ce_causationid", "ce-causationid"), cause);
    write_own_headers(message, event);
    Ok(())
}

/// The event's own headers. None of them can pass for an attribute.
pub(super) fn write_own_headers<'e>(message: &mut Message<'e>, event: &'e Envelope) {
    for (name, value) in event.headers.iter() {
        if is_reserved(name, message.binding) {
            message.push_header(format!("{ESCAPED}{name}"), value);
        } else {
            message.push_header(name, value);
        }
    }
}

fn is_reserved(name: &str, binding: Binding) -> bool {
    name.eq_ignore_ascii_case(CONTENT_TYPE)
        || attribute(name, binding).is_some()
        || behind(name, RESERVED).is_some()
        || is_brokers(name, binding)
}

fn write_amqp<'e>(message: &mut Message<'e>, event: &'e Envelope) -> Result<(), Refusal> {
    message.push_header("cloudEvents:specversion", VERSION);
    message.push_header("cloudEvents:id", event.id.as_str());
    message.push_header("cloudEvents:type", event.event_type.as_str());
    message.push_header("cloudEvents:source", source::as_uri(&event.source));
    message.push_optional("cloudEvents:relaybussource", source::name_of(&event.source));
    message.push_header("cloudEvents:time", rfc3339(event)?);
    message.push_header("cloudEvents:datacontenttype", JSON);
    message.push_optional("cloudEvents:subject", event.key.as_ref().map(AsRef::as_ref));
    message.push_optional("cloudEvents:causationid", event.causation_id.as_deref());
    message.push_header("cloudEvents:correlationid", &*event.correlation_id);
    for (name, value) in event.headers.iter() {
        message.push_header(format!("{OURS}{name}"), value);
    }
    message.push_trace_headers(event);
    Ok(())
}

/// Whether a message has attributes as headers.
pub(super) fn is_one(message: &Message<'_>) -> bool {
    let mut names = message.headers.iter().map(|(name, _)| name);
    names.any(|name| {
        attribute(name, message.binding)
            .is_some_and(|name| name.eq_ignore_ascii_case("specversion"))
    })
}

/// The attribute that a header is.
fn attribute(header: &str, binding: Binding) -> Option<&str> {
    match binding {
        Binding::Kafka => behind(header, KAFKA),
        Binding::Nats => behind(header, NATS),
        Binding::Amqp => AMQP.iter().find_map(|start| behind(header, start)),
    }
}

pub(super) fn decode(message: &Message<'_>) -> Result<Envelope, Refusal> {
    let mut attributes = Attributes::default();
    for (name, value) in &message.headers {
        if let Some(attribute) = attribute(name, message.binding) {
            let text = std::str::from_utf8(value)
                .map_err(|_| Refusal::new(format!("the message header `{name}` is not UTF-8")))?;
            attributes.set(attribute, text)?;
        }
    }
    if message.binding == Binding::Amqp {
        fall_back(message, &mut attributes);
    }
    let payload: &str =
        payload(message, &attributes).map_err(|refusal| attributes.refuse(refusal))?;
    attributes.into_event(message, payload, own_headers(message))
}

fn payload<'m>(message: &'m Message<'_>, attributes: &Attributes<'_>) -> Result<&'m str, Refusal> {
    if message.body.as_deref().unwrap_or_default().is_empty() {
        return Ok(NO_DATA);
    }
    check_content_type(message, attributes)?;
    message.text()
}

/// What has no header may be a property.
fn fall_back<'m>(message: &'m Message<'_>, attributes: &mut Attributes<'m>) {
    let properties = &message.properties;
    for (attribute, property) in [
        (&mut attributes.id, &properties.message_id),
        (&mut attributes.event_type, &properties.message_type),
        (&mut attributes.source, &properties.app_id),
        (&mut attributes.correlation_id, &properties.correlation_id),
    ] {
        if attribute.is_none() {
            *attribute = property.as_deref().map(Cow::Borrowed);
        }
    }
}

fn check_content_type(message: &Message<'_>, attributes: &Attributes<'_>) -> Result<(), Refusal> {
    let names = message.headers.iter().map(|(name, _)| name);
    let mut stating = names.filter(|name| name.eq_ignore_ascii_case(CONTENT_TYPE));
    if message.binding != Binding::Amqp && stating.nth(1).is_some() {
        return Err(Refusal::new(format!(
            "the message has the header `{CONTENT_TYPE}` twice"
        )));
    }
    let by_attribute = attributes.data_content_type.as_deref();
    check_is_json(media_type(message).or_else(|| by_attribute.map(without_parameters)))
}

/// The event's own headers, under their own names.
pub(super) fn own_headers(message: &Message<'_>) -> Vec<(String, String)> {
    let mut headers = message.plain_headers(|name| match message.binding {
        Binding::Kafka | Binding::Nats => {
            is_reserved(name, message.binding) && behind(name, ESCAPED).is_none()
        }
        Binding::Amqp => !name.starts_with(OURS),
    });
    for (name, _) in &mut headers {
        let own = match message.binding {
            Binding::Kafka | Binding::Nats => behind(name, ESCAPED),
            Binding::Amqp => name.strip_prefix(OURS),
        };
        if let Some(own) = own {
            *name = own.to_owned();
        }
    }
    if message.binding == Binding::Amqp {
        message.add_trace_headers(&mut headers);
    }
    headers
}
