//! The errors with which every store rejects a request without breaking the caller's transaction.

use relaybus::Error;

/// Whether `error` means that the store rejected a whole batch of events, in which case the caller's transaction must
/// stay usable.
pub(crate) fn is_rejected_append(error: &Error) -> bool {
    matches!(
        error,
        Error::EventIdConflict { .. }
            | Error::EventIdTaken { .. }
            | Error::SubscriptionsChanged { .. }
    )
}

/// The error of an event that was published through a connection without an open transaction.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) fn without_transaction(event: &relaybus::store::NewEvent) -> Error {
    Error::TransactionRequired {
        message: format!(
            "cannot publish `{}`, because the connection has no open transaction: begin one on it, or use `publish_detached`; if you began one, it has ended, for example because a nested transaction was cancelled or failed",
            event.envelope.event_type
        ),
    }
}
