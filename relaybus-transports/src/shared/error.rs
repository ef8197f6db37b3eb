//! Constructors for a transport's errors.

use relaybus::Error;

/// The bus sends the event again.
pub(crate) fn retryable(code: &'static str, message: String) -> Error {
    Error::Transport {
        message,
        code,
        retryable: true,
        source: None,
    }
}

/// The bus dead-letters the event.
pub(crate) fn permanent(code: &'static str, message: String) -> Error {
    Error::Transport {
        message,
        code,
        retryable: false,
        source: None,
    }
}
