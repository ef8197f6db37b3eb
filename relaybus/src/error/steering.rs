//! Finds out what an error asks of the bus, even through a wrapper that hides the error's type.
//!
//! A boxed `anyhow::Error` and `#[error(transparent)]` cannot be downcast to the error inside, but they forward
//! `source()` to it. So [`Error`]'s `source()` leaves a note for the calling thread, and [`Steering::of`] calls that method
//! and reads the note. Unlike a marker among the causes, this adds nothing to the chain that users print or search.

use std::cell::Cell;
use std::time::Duration;

use super::Error;

thread_local! {
    static NOTE: Cell<Option<Steering>> = const { Cell::new(None) };
}

/// What one of our errors asks the bus to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Steering {
    Retry,
    DeadLetter,
    /// Run the whole transaction again, after a serialization failure.
    Rerun,
    Wait(Wait),
}

/// A handler's request to run a delivery later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Postponed(Duration),
    RateLimited { delay: Duration, of_tenant: bool },
}

impl Steering {
    /// Returns `None` unless `error` is one of ours or a transparent wrapper of one. Its causes are not searched.
    pub(crate) fn of(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        NOTE.set(None);
        let _cause: Option<&dyn std::error::Error> = error.source();
        NOTE.take()
    }
}

impl Wait {
    /// Finds the request among an error's causes. A non-retryable error around it takes precedence.
    pub(crate) fn of(error: &Error) -> Option<Self> {
        let wait: Option<Self> =
            super::causes(error).find_map(|cause| match Steering::of(cause)? {
                Steering::Wait(wait) => Some(wait),
                Steering::Retry | Steering::DeadLetter | Steering::Rerun => None,
            });
        wait.filter(|_| error.is_retryable())
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        NOTE.set(Some(match *self {
            // The handler's own error decides.
            Self::Handler { ref source } => return Some(&**source),
            Self::Postponed { delay } => Steering::Wait(Wait::Postponed(delay)),
            Self::RateLimited { delay, of_tenant } => {
                Steering::Wait(Wait::RateLimited { delay, of_tenant })
            }
            Self::SerializationFailure { .. } => Steering::Rerun,
            _ if self.is_retryable() => Steering::Retry,
            _ => Steering::DeadLetter,
        }));
        match self {
            Self::TransactionEnded { source, .. }
            | Self::TransactionTimeout { source, .. }
            | Self::NonRetryable { source, .. }
            | Self::EventValidation { source, .. }
            | Self::Store { source, .. }
            | Self::SerializationFailure { source, .. }
            | Self::Seal { source, .. }
            | Self::Transport { source, .. } => Some(source.as_deref()?),
            _ => None,
        }
    }
}
