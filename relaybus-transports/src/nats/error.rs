//! The errors of the NATS transport, with their codes. Only `unencodable` dead-letters an event.

use std::fmt::Display;

use relaybus::Error;

use crate::shared::error::{permanent, retryable};
use crate::shared::invalid::ErrorClass;

pub(super) const INVALID_MESSAGE: ErrorClass = ErrorClass {
    name: "InvalidNatsMessageError",
    code: "RELAYBUS_NATS_INVALID_MESSAGE",
};

pub(super) fn unavailable(message: impl Into<String>) -> Error {
    retryable("RELAYBUS_NATS_UNAVAILABLE", message.into())
}

pub(super) fn closed() -> Error {
    unavailable("the NATS transport is closed: build a new transport")
}

pub(super) fn unexpected(request: &str) -> Error {
    unavailable(format!(
        "NATS gave an unexpected response to `{request}`: check the server's log if the error persists"
    ))
}

pub(super) fn rejected(subject: &str, reason: impl Display) -> Error {
    let message = format!("cannot send to the subject `{subject}`: {reason}");
    retryable("RELAYBUS_NATS_PUBLISH_REJECTED", message)
}

pub(super) fn unencodable(subject: &str, reason: impl Display) -> Error {
    let message = format!("the message cannot be written to the subject `{subject}`: {reason}");
    permanent("RELAYBUS_NATS_UNENCODABLE_EVENT", message)
}

pub(super) fn store_went_back() -> Error {
    unavailable("the database has lost received events, as in a failover: they are read again")
}
