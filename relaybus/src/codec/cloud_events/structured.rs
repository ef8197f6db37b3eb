//! Structured mode: one JSON document with the attributes and the payload.

use super::attributes::{Attributes, VERSION};
use super::binary::{self, CONTENT_TYPE, key_of, time_of};
use super::{behind, media_type};
use crate::codec::json::{Object, Said, push_text, said};
use crate::codec::message::is_own_amqp_header;
use crate::codec::{Binding, Message, Refusal};
use crate::envelope::Envelope;

const STRUCTURED: &str = "application/cloudevents+json";

pub(super) fn encode(event: &Envelope, binding: Binding) -> Result<Message<'_>, Refusal> {
    binary::check(event)?;
    let mut message = Message::new(binding);
    message.body = Some(document(event)?.into_bytes().into());
    match binding {
        Binding::Kafka => {
            message.key = key_of(event);
            message.push_header(CONTENT_TYPE, STRUCTURED);
            binary::write_kafka_headers(&mut message, event);
        }
        Binding::Amqp => {
            message.mirror(event, event.event_type.as_str());
            message.properties.content_type = Some(STRUCTURED.into());
            for (name, value) in event.headers.iter() {
                if is_own_amqp_header(name) {
                    return Err(Refusal::new(format!(
                        "the event header `{name}` has a name that is reserved for the broker, so consumers \
                         would drop it: rename the header"
                    )));
                }
                message.push_header(name, value);
            }
        }
    }
    Ok(message)
}

fn document(event: &Envelope) -> Result<String, Refusal> {
    let time = time_of(event)?;
    let attributes = [
        ("specversion", Some(VERSION)),
        ("id", Some(event.id.as_str())),
        ("type", Some(event.event_type.as_str())),
        ("source", Some(&*event.source)),
        ("time", Some(time.as_str())),
        ("subject", event.key.as_ref().map(|key| key.as_str())),
        ("datacontenttype", Some("application/json")),
        ("correlationid", Some(&*event.correlation_id)),
        ("causationid", event.causation_id.as_deref()),
    ];
    let mut out = String::with_capacity(event.payload.as_str().len() + 320);
    for (name, value) in attributes {
        let Some(value) = value else { continue };
        out.push(if out.is_empty() { '{' } else { ',' });
        push_text(&mut out, name);
        out.push(':');
        push_text(&mut out, value);
    }
    out.push_str(",\"data\":");
    out.push_str(event.payload.as_str());
    out.push('}');
    Ok(out)
}

/// Whether a message says that it is a document.
pub(super) fn is_one(message: &Message<'_>) -> bool {
    media_type(message).is_some_and(|media| media.eq_ignore_ascii_case(STRUCTURED))
}

pub(super) fn decode(message: &Message<'_>) -> Result<Envelope, Refusal> {
    let document = Object::read(message.text()?)
        .ok_or("the message is not a CloudEvent: it has no attribute headers, and its body is not a JSON object")?;
    let mut attributes = Attributes::default();
    let mut data = None;
    for (name, value) in document.iter() {
        match (name, said(value)) {
            ("data", _) => data = Some(value),
            ("data_base64", _) => {
                return Err(
                    "the CloudEvent's payload is binary (`data_base64`), expected JSON".into(),
                );
            }
            (_, Said::Text(text)) => attributes.set(name, text)?,
            (_, Said::Nothing | Said::Other) => {}
        }
    }
    let data = data
        .ok_or("the CloudEvent has no `data` field, which must contain the event's JSON payload")?;
    attributes.into_event(message, data, headers(message))
}

fn headers(message: &Message<'_>) -> Vec<(String, String)> {
    match message.binding {
        Binding::Kafka => binary::own_headers(message),
        Binding::Amqp => message.plain_headers(|name| behind(name, "cloudEvents:").is_some()),
    }
}
