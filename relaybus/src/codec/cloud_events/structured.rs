//! Structured mode: one JSON document with the attributes and the payload.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::attributes::{Attributes, VERSION};
use super::binary::{self, CONTENT_TYPE, key_of};
use super::{NO_DATA, behind, check_is_json, media_type, source, without_parameters};
use crate::codec::message::is_brokers;
use crate::codec::rfc3339;
use crate::codec::{Binding, Message, Refusal};
use crate::event::Envelope;
use crate::text::json::{Object, Said, push_text, said};

const STRUCTURED: &str = "application/cloudevents+json";
const NOT_BASE64: &str = "the CloudEvent's `data_base64` is not a Base64 string";

pub(super) fn encode(event: &Envelope, binding: Binding) -> Result<Message<'_>, Refusal> {
    binary::check(event)?;
    let mut message = Message::new(binding);
    message.body = Some(document(event)?.into_bytes().into());
    match binding {
        Binding::Kafka | Binding::Nats => {
            message.key = key_of(event).filter(|_| binding == Binding::Kafka);
            message.push_header(CONTENT_TYPE, STRUCTURED);
            binary::write_own_headers(&mut message, event);
        }
        Binding::Amqp => {
            message.mirror(event, event.event_type.as_str());
            message.properties.content_type = Some(STRUCTURED.into());
            for (name, value) in event.headers.iter() {
                if is_brokers(name, binding) {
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
    let time = rfc3339(event)?;
    let uri: Cow<'_, str> = source::as_uri(&event.source);
    let attributes = [
        ("specversion", Some(VERSION)),
        ("id", Some(event.id.as_str())),
        ("type", Some(event.event_type.as_str())),
        ("source", Some(&*uri)),
        (source::NAME, source::name_of(&event.source)),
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

/// Whether the body looks like a document. SDKs for NATS send one without any header.
pub(super) fn has_version(message: &Message<'_>) -> bool {
    let document = message.text().ok().and_then(Object::read);
    document.is_some_and(|document| document.get("specversion").is_some())
}

pub(super) fn decode(message: &Message<'_>) -> Result<Envelope, Refusal> {
    let document = Object::read(message.text()?)
        .ok_or("the message is not a CloudEvent: it has no attribute headers, and its body is not a JSON object")?;
    let mut attributes = Attributes::default();
    let (mut data, mut encoded): (Option<&str>, Option<Cow<'_, str>>) = (None, None);
    for (name, value) in document.iter() {
        match (name, said(value)) {
            (_, Said::Nothing) => {}
            ("data", _) => data = Some(value),
            ("data_base64", Said::Text(text)) => encoded = Some(text),
            ("data_base64", Said::Other) => return Err(NOT_BASE64.into()),
            (_, Said::Text(text)) => attributes.set(name, text)?,
            // A boolean, or a value for which CloudEvents has no type.
            (_, Said::Other) => attributes
                .extensions
                .push((name.to_owned(), value.to_owned())),
        }
    }
    let payload: Result<Cow<'_, str>, Refusal> = match (data, encoded) {
        (Some(_), Some(_)) => Err("the CloudEvent has both `data` and `data_base64`".into()),
        (None, Some(encoded)) => decode_base64(&encoded, &attributes).map(Cow::Owned),
        (data, None) => Ok(data.unwrap_or(NO_DATA).into()),
    };
    let payload: Cow<'_, str> = payload.map_err(|refusal| attributes.refuse(refusal))?;
    attributes.into_event(message, &payload, headers(message))
}

fn decode_base64(encoded: &str, attributes: &Attributes<'_>) -> Result<String, Refusal> {
    check_is_json(
        attributes
            .data_content_type
            .as_deref()
            .map(without_parameters),
    )?;
    let bytes: Vec<u8> = STANDARD_NO_PAD
        .decode(encoded.trim_end_matches('='))
        .map_err(|_| NOT_BASE64)?;
    if bytes.is_empty() {
        return Ok(NO_DATA.to_owned());
    }
    String::from_utf8(bytes)
        .map_err(|_| "the CloudEvent's `data_base64` is not UTF-8, expected JSON".into())
}

fn headers(message: &Message<'_>) -> Vec<(String, String)> {
    match message.binding {
        Binding::Kafka | Binding::Nats => binary::own_headers(message),
        Binding::Amqp => message.plain_headers(|name| behind(name, "cloudEvents:").is_some()),
    }
}
