//! CloudEvents 1.0, in binary and structured content mode.
//!
//! On Kafka, the codec follows the CloudEvents Kafka protocol binding. There is no binding for AMQP 0-9-1, which
//! RabbitMQ uses, so there the codec uses the header names of the AMQP 1.0 binding.

mod attributes;
mod binary;
mod structured;

use std::borrow::Cow;

use super::{Binding, Codec, Message, Refusal};
use crate::envelope::Envelope;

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
/// When decoding, unknown extension attributes, such as `ce_traceparent`, become headers of the event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CloudEvents {
    /// Binary mode: attributes are message headers, and the payload is the body. Decoding accepts only binary mode, so
    /// a producer that sends another format is noticed immediately. This is the default.
    #[default]
    Binary,
    /// Structured mode: the body is one JSON document that contains the attributes, with the payload under `data`.
    /// Decoding accepts both modes, so you can migrate a topic from one mode to the other.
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
        let is_document = || structured::is_one(message) || !binary::is_one(message);
        match self {
            Self::Structured if is_document() => structured::decode(message),
            Self::Structured | Self::Binary => binary::decode(message),
        }
    }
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
        Binding::Kafka => of_headers(),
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
