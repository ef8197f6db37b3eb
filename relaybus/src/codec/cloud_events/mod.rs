//! CloudEvents 1.0, in the two modes that brokers know.
//!
//! On Kafka as its protocol binding says. RabbitMQ speaks AMQP 0-9-1, for which there is none: there
//! the binding of AMQP 1.0 is used, with its names for headers.

mod attributes;
mod binary;
mod structured;

use std::borrow::Cow;

use super::{Binding, Codec, Message, Refusal};
use crate::envelope::Envelope;

/// CloudEvents, which their SDKs read and write in many languages.
///
/// | of the event | Kafka | RabbitMQ |
/// | --- | --- | --- |
/// | id, type, source | `ce_id`, `ce_type`, `ce_source` | `cloudEvents:id`, .. and properties |
/// | time, in milliseconds | `ce_time` | `cloudEvents:time` |
/// | key | the record's key, `ce_subject` | `cloudEvents:subject` |
/// | correlation, causation | `ce_correlationid`, `ce_causationid` | `cloudEvents:correlationid`, .. |
/// | headers | under their names; `x-relaybus-h-..` where the protocol has that name | `relaybus:..` |
///
/// Attributes that are nobody's here, such as `ce_traceparent`, become headers of the event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CloudEvents {
    /// Attributes as headers, the payload as the body. Reads this mode alone, and strictly: a
    /// producer that writes something else is found at once. The default.
    #[default]
    Binary,
    /// One JSON document with the attributes and the payload as `data`. Reads both modes, so a topic
    /// can move from one to the other.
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
