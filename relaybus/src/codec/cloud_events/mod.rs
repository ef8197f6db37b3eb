//! CloudEvents 1.0, in binary and structured content mode.
//!
//! On Kafka and NATS, the codec follows the CloudEvents protocol bindings. There is no binding for AMQP 0-9-1, which
//! RabbitMQ uses, so there the codec uses the header names of the AMQP 1.0 binding.

mod attributes;
mod binary;
mod source;
mod structured;

use std::borrow::Cow;

use super::{Binding, Codec, Message, Refusal};
use crate::event::Envelope;

const JSON: &str = "application/json";
/// The payload of an event without data.
const NO_DATA: &str = "null";

/// Encodes and decodes events as CloudEvents 1.0, a format that has SDKs in many languages.
///
/// In binary mode, the event's fields map to the message as follows:
///
/// | Event field | Kafka | RabbitMQ |
/// | --- | --- | --- |
/// | id, type, source | `ce_id`, `ce_type`, `ce_source` | `cloudEvents:id`, `cloudEvents:type`, `cloudEvents:source`, and AMQP properties |
/// | time, in milliseconds | `ce_time` | `cloudEvents:time` |
/// | key | the record's key, `ce_subject` | `cloudEvents:subject` |
/// | correlation, causation | `ce_correlationid`, `ce_causationid` | `cloudEvents:correlationid`, `cloudEvents:causationid` |
/// | headers | `<name>`, or `x-relaybus-h-<name>` if the name is reserved | `relaybus:<name>` |
///
/// NATS has the headers of Kafka, with `ce-` in place of `ce_`, and no record key.
///
/// On RabbitMQ, the headers `traceparent`, `tracestate` and `baggage` are also sent and read without the prefix. A
/// source that is not a URI reference is percent-encoded, and is sent unchanged in the attribute `relaybussource`.
///
/// When decoding, `dataschema` and extension attributes such as `ce_traceparent` become headers of the event. A Kafka
/// record's key is the ordering key, and a subject that differs from it becomes the header `subject`. An event without
/// data has the payload `null`, which a unit struct accepts. The codec also reads JSON from `data_base64`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CloudEvents {
    /// Binary mode: attributes are message headers, and the payload is the body. Decoding also accepts a message
    /// in structured mode if its content type is `application/cloudevents+json`, or if only its body has a
    /// `specversion`. This is the default.
    #[default]
    Binary,
    /// Structured mode: the body is one JSON document that contains the attributes, with the payload under `data`.
    /// Decoding accepts both modes, and also a document that has no content type.
    Structured,
}

impl Codec for CloudEvents {
    fn encode<'e>(&'e self, event: &'e Envelope, binding: Binding) -> Result<Message<'e>, Refusal> {
        match self {
            Self::Binary => binary::encode(event, binding),
            Self::Structured => structured::encode(event, binding),
        }
    }

    fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal> {
        // The content type decides: a document may have its attributes as headers too.
        let is_document = || *self == Self::Structured || structured::has_version(message);
        if structured::is_one(message) || !binary::is_one(message) && is_document() {
            structured::decode(message)
        } else {
            binary::decode(message)
        }
    }
}

/// A payload without a media type is tried as JSON, because SDKs leave the type out.
fn check_is_json(media: Option<&str>) -> Result<(), Refusal> {
    let stated: &str = media.unwrap_or_default();
    let media: String = stated.to_ascii_lowercase();
    let is_json: bool = media == JSON || media == "text/json" || media.ends_with("+json");
    if media.is_empty() || is_json && !media.starts_with("application/cloudevents") {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "the message's content type is `{stated}`, expected `{JSON}`"
    )))
}

/// Whether a message says that it is a CloudEvent, in either mode.
pub(super) fn is_one(message: &Message<'_>) -> bool {
    binary::is_one(message) || structured::is_one(message)
}

/// The content type of a message, without its parameters.
fn media_type<'m>(message: &'m Message<'_>) -> Option<&'m str> {
    let of_headers = || {
        let named = |(name, _): &&(Cow<'_, str>, Cow<'_, [u8]>)| {
            name.eq_ignore_ascii_case(binary::CONTENT_TYPE)
        };
        let (_, value) = message.headers.iter().rfind(named)?;
        std::str::from_utf8(value).ok()
    };
    let stated = match message.binding {
        Binding::Kafka | Binding::Nats => of_headers(),
        Binding::Amqp => message.properties.content_type.as_deref(),
    };
    stated.map(without_parameters)
}

fn without_parameters(content_type: &str) -> &str {
    content_type
        .split(';')
        .next()
        .unwrap_or_default()
        .trim_ascii()
}

/// The end of a text behind a beginning in any case.
fn behind<'t>(text: &'t str, beginning: &str) -> Option<&'t str> {
    let (start, rest) = text.split_at_checked(beginning.len())?;
    start.eq_ignore_ascii_case(beginning).then_some(rest)
}
