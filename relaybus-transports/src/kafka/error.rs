//! The errors of the Kafka transport, with their codes. Only `unencodable` dead-letters an event.

use std::fmt::Display;
use std::time::Duration;

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use relaybus::Error;

use crate::shared::error::{permanent, retryable};
use crate::shared::invalid::ErrorClass;

pub(super) const PUBLISH_REJECTED: &str = "RELAYBUS_KAFKA_PUBLISH_REJECTED";
pub(super) const INVALID_MESSAGE: ErrorClass = ErrorClass {
    name: "InvalidKafkaMessageError",
    code: "RELAYBUS_KAFKA_INVALID_MESSAGE",
};

pub(super) fn unencodable(topic: &str, reason: impl Display) -> Error {
    let message = format!("the event cannot be written to the topic `{topic}`: {reason}");
    permanent("RELAYBUS_KAFKA_UNENCODABLE_EVENT", message)
}

/// The error for a record of `bytes` bytes that the broker has rejected permanently.
pub(super) fn refused_for_good(topic: &str, code: Code, bytes: usize) -> Error {
    let advice = advice(code);
    unencodable(
        topic,
        format!("Kafka rejected its record of {bytes} bytes with `{code:?}`: {advice}"),
    )
}

pub(super) fn refused(topic: &str, code: Code) -> Error {
    let message = format!(
        "Kafka rejected a record for the topic `{topic}` with `{code:?}`: {}",
        advice(code)
    );
    retryable(PUBLISH_REJECTED, message)
}

fn advice(code: Code) -> &'static str {
    match code {
        Code::UnknownTopic | Code::UnknownTopicOrPartition | Code::UnknownPartition => {
            "create the topic"
        }
        Code::TopicAuthorizationFailed | Code::ClusterAuthorizationFailed => {
            "grant this user write access to the topic"
        }
        Code::MessageSizeTooLarge => "raise the topic's `max.message.bytes`",
        Code::MessageBatchTooLarge => "raise the topic's `segment.bytes`",
        Code::InvalidRecord => {
            "check the topic's requirements for records; for example, a compacted topic requires a key"
        }
        Code::InvalidTimestamp => {
            "check the event's time against the topic's `message.timestamp.*` settings"
        }
        Code::Inconsistent => {
            "the broker returned no offset, so the record may not have been written and will be sent again"
        }
        _ => "check the broker's log if the error persists",
    }
}

pub(super) fn publish_timeout(topic: &str, limit: Duration, cause: &str) -> Error {
    let message =
        format!("Kafka did not confirm a record for the topic `{topic}` within {limit:?}: {cause}");
    retryable("RELAYBUS_KAFKA_PUBLISH_TIMEOUT", message)
}

pub(super) fn join_timeout(group: &str, limit: Duration, cause: &str) -> Error {
    let message =
        format!("the consumer did not join the group `{group}` within {limit:?}: {cause}");
    retryable("RELAYBUS_KAFKA_GROUP_JOIN_TIMEOUT", message)
}

pub(super) fn closed() -> Error {
    let message = "the Kafka transport is closed: build a new transport".to_owned();
    retryable("RELAYBUS_KAFKA_TRANSPORT_CLOSED", message)
}

pub(super) fn callback_failed(cause: impl Display) -> Error {
    let message = format!("the callback for invalid messages failed: {cause}");
    retryable("RELAYBUS_KAFKA_HANDLER_FAILED", message)
}

/// Converts librdkafka's configuration error. The original is dropped, because it quotes the setting's value, which may
/// be a secret.
pub(super) fn unusable(error: KafkaError) -> Error {
    let message: String = match error {
        KafkaError::ClientConfig(_, why, name, _) => {
            format!("the Kafka client rejects the setting `{name}`: {why}")
        }
        other => format!("the Kafka client could not be created with these settings: {other}"),
    };
    let features: [(&str, &str); 3] = [
        ("libcurl", "kafka-oidc"),
        ("OpenSSL not available", "kafka-tls"),
        ("No provider for SASL mechanism SCRAM", "kafka-tls"),
    ];
    Error::configuration(
        match features.iter().find(|(words, _)| message.contains(words)) {
            Some((_, feature)) => {
                format!("{message}: enable the Cargo feature `{feature}` of `relaybus-transports`")
            }
            None => message,
        },
    )
}

/// Rejects an invalid topic name. The client would treat some as patterns, and panic on others.
pub(super) fn check_topic(name: &str) -> Result<(), Error> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.len() > 249 || matches!(name, "" | "." | "..") || !name.bytes().all(is_legal) {
        return Err(Error::configuration(format!(
            "`{name}` is not a valid Kafka topic name: use up to 249 letters, digits, dots, dashes and underscores"
        )));
    }
    Ok(())
}
