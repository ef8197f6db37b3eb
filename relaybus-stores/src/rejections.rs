//! The errors with which every store rejects a request without breaking the caller's transaction.

use relaybus::Error;

/// Whether an append was rejected as a whole, so that the caller's transaction must stay usable.
pub(crate) fn is_rejected_append(error: &Error) -> bool {
    matches!(
        error,
        Error::EventIdConflict { .. }
            | Error::EventIdTaken { .. }
            | Error::SubscriptionsChanged { .. }
    )
}

/// The error for a kind of change that was added to `relaybus` after this version of the stores.
pub(crate) fn unknown_change() -> Error {
    Error::configuration(
        "the store does not know this admin action: use the same version of `relaybus` and `relaybus-stores`",
    )
}
