//! The errors with which the stores reject a timer operation before they send anything.

use relaybus::{Error, Result};

/// The name of `put_timer` in error messages, as in "could not set or cancel a timer".
#[cfg(any(feature = "mongodb-any-bson", feature = "sqlite"))]
pub(crate) const WRITING: &str = "set or cancel a timer";

pub(crate) fn require_enabled(is_enabled: bool, store: &str) -> Result {
    if is_enabled {
        return Ok(());
    }
    Err(Error::configuration(format!(
        "the {store} store has no timers: call `.timers(true)` when you configure it"
    )))
}

#[cfg(any(feature = "mongodb-any-bson", feature = "sqlite"))]
pub(crate) fn no_transaction() -> Error {
    Error::TransactionRequired {
        message: format!(
            "cannot {WRITING}, because the connection or session has no open transaction: begin one on it; if you began one, it has ended"
        ),
    }
}
