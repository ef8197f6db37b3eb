//! How an attempt ended.

use std::time::Duration;

use crate::error::{Error, ErrorInfo, Steering, Wait, causes};
use crate::panics::{dropped, guarded_sync};
use crate::registry::CancelSource;
use crate::store::{AnyStore, StoreFault};

/// How an attempt ended. `F` describes a failure: it is the error itself inside the slot, and a [`Failure`] summary
/// outside it.
#[derive(Debug)]
pub(crate) enum Ending<F = Box<Failure>> {
    /// The handler succeeded; its completion is still to be written.
    Succeeded,
    /// The handler succeeded and its transaction has committed the completion.
    Committed,
    /// The response to the handler's commit was lost, and the delivery no longer exists. If the session is still alive,
    /// the commit succeeded.
    FoundGone,
    /// The handler failed.
    Failed(F),
    /// The store failed before or after the handler ran. The attempt is not counted.
    Impossible(Error),
    /// The handler succeeded, but its transaction's connection was lost. Either the handler or the database may have
    /// caused this.
    Broken(Error),
    /// The handler was cancelled by a shutdown, or was never called. The attempt is not counted.
    Stopped,
    /// The lease was lost, so another worker may own the delivery regardless of the handler's result.
    LeaseLost,
}

/// A summary of the error of a failed attempt.
///
/// The error itself never leaves the slot. It is user code, and a panic in its `Display` or `Drop` implementation would
/// otherwise crash the dispatcher.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(super) info: ErrorInfo,
    pub(super) is_retryable: bool,
    /// The handler did not run, because crashes had used up the attempts, it does not accept the event type, or the
    /// payload was erased.
    pub(super) never_ran: bool,
    /// The handler does not take the event's type, so the later events of its key do not depend on it.
    pub(super) is_unwanted: bool,
    /// Set if the delivery is left to another worker. It is postponed for this long, without an attempt.
    pub(super) left_for: Option<(Successor, Duration)>,
    /// The error that such a delivery keeps in the store instead of `info`, as JSON.
    pub(super) stored_error: Option<String>,
    /// Set if the database caused the error.
    pub(super) fault: Option<StoreFault>,
    /// Set if the handler asked to wait instead of failing.
    pub(super) wait: Option<Wait>,
}

/// The kind of worker that a delivery is left to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Successor {
    /// A worker of another version, which can read the event.
    OtherVersion,
    /// A worker on which the handler is not failing.
    Healthy,
}

impl Failure {
    pub(crate) fn of(error: &Error) -> Self {
        let never_ran = matches!(
            error,
            Error::AttemptsExhausted { .. }
                | Error::EventTypeMismatch { .. }
                | Error::PayloadErased
        );
        Self {
            info: ErrorInfo::of(error),
            is_retryable: error.is_retryable(),
            never_ran,
            is_unwanted: matches!(error, Error::EventTypeMismatch { .. }),
            left_for: None,
            stored_error: None,
            fault: None,
            wait: Wait::of(error),
        }
    }

    pub(super) fn for_another_worker(
        successor: Successor,
        wait: Duration,
        message: String,
    ) -> Self {
        Self {
            left_for: Some((successor, wait)),
            ..Self::of(&Error::lifecycle(message))
        }
    }

    /// Dead-letters the delivery, because its transaction has ended early and a retry could repeat its writes.
    pub(super) fn forbid_retry(&mut self) {
        (self.is_retryable, self.fault, self.wait) = (false, None, None);
        self.info.message.insert_str(0, MAY_HAVE_WRITTEN);
    }

    pub(super) fn kept(error: Error, store: &AnyStore) -> Self {
        let kept = guarded_sync(|| {
            let mut failure = Self {
                fault: fault_of(&error, store),
                ..Self::of(&error)
            };
            if failure.fault == Some(StoreFault::Aborted) {
                failure.info.message.insert_str(0, ABORTED);
            }
            Ok(failure)
        });
        dropped(error);
        kept.unwrap_or_else(|panic| Self::of(&panic))
    }
}

impl Ending<Error> {
    /// Converts the result of a guarded future to an ending.
    pub(super) fn of(answer: Result<Result<(), Error>, Self>) -> Self {
        match answer {
            Ok(Ok(())) => Self::Succeeded,
            Ok(Err(error)) => Self::Failed(error),
            Err(interrupted) => interrupted,
        }
    }

    /// The ending of a cancelled attempt, which depends on the reason for the cancellation.
    pub(super) fn of_cancelled(cancel: &CancelSource) -> Self {
        if cancel.is_stopping() {
            Self::Stopped
        } else {
            Self::LeaseLost
        }
    }

    /// The error to report to observers and tracers.
    pub(super) fn error(&self) -> Option<&Error> {
        match self {
            Self::Succeeded | Self::Committed | Self::FoundGone => None,
            Self::Failed(error) | Self::Impossible(error) | Self::Broken(error) => Some(error),
            Self::Stopped => Some(&Error::DispatcherStopped),
            Self::LeaseLost => Some(&Error::LeaseLost),
        }
    }

    /// Replaces the handler's error with its summary, and drops the error.
    pub(super) fn kept(self, store: &AnyStore) -> Ending {
        match self {
            Self::Failed(error) => Ending::Failed(Box::new(Failure::kept(error, store))),
            Self::Succeeded => Ending::Succeeded,
            Self::Committed => Ending::Committed,
            Self::FoundGone => Ending::FoundGone,
            Self::Impossible(error) => Ending::Impossible(error),
            Self::Broken(error) => Ending::Broken(error),
            Self::Stopped => Ending::Stopped,
            Self::LeaseLost => Ending::LeaseLost,
        }
    }
}

impl<F> Ending<F> {
    /// Whether the handler succeeded, so that the next delivery of its key may start.
    pub(crate) fn is_success(&self) -> bool {
        matches!(self, Self::Succeeded | Self::Committed | Self::FoundGone)
    }
}

impl Ending {
    /// The same ending for another delivery. Endings that cannot be copied never apply to more than one.
    pub(super) fn copy(&self) -> Option<Self> {
        match self {
            Self::Succeeded => Some(Self::Succeeded),
            Self::Committed => Some(Self::Committed),
            Self::FoundGone => Some(Self::FoundGone),
            Self::Failed(failure) => Some(Self::Failed(failure.clone())),
            Self::Impossible(_) | Self::Broken(_) | Self::Stopped | Self::LeaseLost => None,
        }
    }

    /// Whether the next delivery of the same handler cannot succeed either, because the store is unavailable or the
    /// whole handler is rate limited.
    pub(crate) fn affects_handler(&self) -> bool {
        match self {
            Self::Failed(failure) => matches!(
                failure.wait,
                Some(Wait::RateLimited {
                    of_tenant: false,
                    ..
                })
            ),
            ending => matches!(ending, Self::Impossible(_)),
        }
    }
}

/// Precedes the error of an attempt whose transaction the database has aborted.
const ABORTED: &str = "the database aborted the handler's transaction, which may have exceeded the server's time limit \
    (`transactionLifetimeLimitSeconds` on MongoDB) or ignored a failed operation: ";

/// Precedes the error of an attempt whose writes may have committed without its completion.
const MAY_HAVE_WRITTEN: &str = "some of the handler's writes may have committed, so check them before you requeue the delivery: ";

/// Returns the database fault that caused a handler's error, if any. A non-retryable error is never treated as a
/// database fault, so it is still dead-lettered.
pub(super) fn fault_of(error: &Error, store: &AnyStore) -> Option<StoreFault> {
    if !error.is_retryable() {
        return None;
    }
    causes(error).find_map(|cause| {
        if Steering::of(cause) != Some(Steering::Rerun) {
            // A write that the store rejected after an early end is the handler's fault.
            let has_ended = matches!(error, Error::TransactionEnded { .. });
            return store
                .backend()
                .fault_in(cause)
                .filter(|fault| !(has_ended && *fault == StoreFault::Broken));
        }
        match cause
            .source()
            .and_then(|source| store.backend().fault_in(source))
        {
            Some(StoreFault::Aborted) => Some(StoreFault::Aborted),
            _ => Some(StoreFault::Conflict),
        }
    })
}
