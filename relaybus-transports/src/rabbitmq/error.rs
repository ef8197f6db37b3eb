//! The errors of the transport, each with its code.

use lapin::ErrorKind;
use relaybus::Error;

use crate::shared::error::{permanent, retryable};
use crate::shared::invalid::ErrorClass;

pub(super) const MALFORMED: ErrorClass = ErrorClass {
    name: "MalformedMessageError",
    code: "RELAYBUS_RABBITMQ_MALFORMED_MESSAGE",
};

pub(super) const ACCESS_REFUSED: u16 = 403;
pub(super) const NOT_FOUND: u16 = 404;
pub(super) const RESOURCE_LOCKED: u16 = 405;
pub(super) const PRECONDITION_FAILED: u16 = 406;
pub(super) const NOT_ALLOWED: u16 = 530;

/// The code with which the broker has closed a channel or a connection.
pub(super) fn reply_code(error: &lapin::Error) -> Option<u16> {
    match error.kind() {
        ErrorKind::ProtocolError(error) => Some(error.get_id()),
        _ => None,
    }
}

/// Whether a queue exists but its node is down. Only the text distinguishes that from a missing queue or exchange.
pub(super) fn is_queue_down(error: &lapin::Error) -> bool {
    reply_code(error) == Some(NOT_FOUND) && !error.to_string().contains("NOT_FOUND - no ")
}

pub(super) fn is_missing(error: &lapin::Error) -> bool {
    reply_code(error) == Some(NOT_FOUND) && !is_queue_down(error)
}

/// Converts a failure to connect or to declare. A failure that no retry can fix becomes a configuration error.
pub(super) fn cannot(what: &str, error: &lapin::Error) -> Error {
    let advice = match reply_code(error) {
        Some(ACCESS_REFUSED | NOT_ALLOWED) => {
            "check the username, the password and the user's permissions in the virtual host"
        }
        Some(PRECONDITION_FAILED) => {
            "it already exists with different options, and the transport never alters it; use the same options or a different name, or consume it as it is with `existing_queue`"
        }
        _ => return unavailable(format!("cannot {what} ({error})")),
    };
    Error::configuration(format!("cannot {what} ({error}): {advice}"))
}

pub(super) fn unavailable(message: impl Into<String>) -> Error {
    retryable("RELAYBUS_RABBITMQ_UNAVAILABLE", message.into())
}

/// Ends work on a channel for a reason that is not the broker's.
pub(super) fn aborted(reason: impl ToString) -> lapin::Error {
    std::io::Error::other(reason.to_string()).into()
}

pub(super) fn rejected(routing_key: &str) -> Error {
    let message = format!(
        "the broker rejected a message for `{routing_key}`: check whether a queue is full or unavailable"
    );
    retryable("RELAYBUS_RABBITMQ_PUBLISH_REJECTED", message)
}

pub(super) fn unroutable(exchange: &str, routing_key: &str) -> Error {
    let message = format!(
        "no queue is bound to `{routing_key}` at the exchange `{exchange}`: start the service that consumes these events so that it binds its queue, or set `allow_unroutable`"
    );
    retryable("RELAYBUS_RABBITMQ_UNROUTABLE_MESSAGE", message)
}

pub(super) fn unencodable(reason: &str) -> Error {
    let message = format!("the event cannot be written as a message: {reason}");
    permanent("RELAYBUS_RABBITMQ_UNENCODABLE_EVENT", message)
}

pub(super) fn limit_exceeded(message: String) -> Error {
    permanent("RELAYBUS_RABBITMQ_AMQP_LIMIT_EXCEEDED", message)
}
