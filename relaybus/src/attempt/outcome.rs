//! How an attempt ended.

use super::guarded::Interrupted;
use crate::cancel::CancelSource;
use crate::error::{Error, ErrorInfo, causes};
use crate::observe::AttemptInfo;
use crate::panics::{dropped, guarded_sync};
use crate::store::{AnyStore, Claimed, EventStore, StoreFault};

/// How an attempt ended. `F` is what is known of a failure: the error itself while the slot has it,
/// then what is kept.
#[derive(Debug)]
pub(crate) enum Ending<F = Failure> {
    /// The handler succeeded; its completion is still to be written.
    Succeeded,
    /// The handler succeeded and its transaction has committed the completion.
    Committed,
    /// The answer to the handler's commit was lost and the delivery is gone: its commit did that,
    /// if the session still stands.
    FoundGone,
    /// The handler failed.
    Failed(F),
    /// The attempt could not be made: the store failed around it. Nothing is charged.
    Impossible(Error),
    /// The handler succeeded, but the connection of its transaction was lost: by its own
    /// doing, or the store's.
    Broken(Error),
    /// The handler was cancelled because the bus stops, or was never called. Nothing is charged.
    Stopped,
    /// The lease was lost: whatever the handler did, the delivery belongs to somebody else.
    LeaseLost,
}

/// What is kept of the error of a failed attempt.
///
/// The error itself does not leave the slot: it is the handler's own code, and a panic of its texts
/// or of its drop would otherwise end the dispatcher.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(super) info: ErrorInfo,
    pub(super) is_retryable: bool,
    /// The handler was not run: crashes had used up its attempts, or the event was
    /// not one of its own.
    pub(super) never_ran: bool,
    /// The error is of the database's doing.
    pub(super) fault: Option<StoreFault>,
}

impl Failure {
    pub(crate) fn of(error: &Error) -> Self {
        let never_ran = matches!(
            error,
            Error::AttemptsExhausted { .. } | Error::EventTypeMismatch { .. }
        );
        Self {
            info: ErrorInfo::of(error),
            is_retryable: error.is_retryable(),
            never_ran,
            fault: None,
        }
    }

    fn kept(error: Error, store: &AnyStore) -> Self {
        let kept = guarded_sync(|| {
            Ok(Self {
                fault: fault_of(&error, store),
                ..Self::of(&error)
            })
        });
        dropped(error);
        kept.unwrap_or_else(|panic| Self::of(&panic))
    }
}

impl Ending<Error> {
    /// What the answer of a guarded future means.
    pub(super) fn of(
        answer: Result<Result<(), Error>, Interrupted>,
        cancel: &CancelSource,
    ) -> Self {
        match answer {
            Ok(Ok(())) => Self::Succeeded,
            Ok(Err(error)) => Self::Failed(error),
            Err(Interrupted::TimedOut(timeout)) => Self::Failed(Error::HandlerTimeout { timeout }),
            Err(Interrupted::Cancelled) => Self::of_cancelled(cancel),
        }
    }

    /// What the cancellation means for an attempt that it met.
    pub(super) fn of_cancelled(cancel: &CancelSource) -> Self {
        if cancel.is_stopping() {
            Self::Stopped
        } else {
            Self::LeaseLost
        }
    }

    /// What observers and tracers are told has gone wrong.
    pub(super) fn error(&self) -> Option<&Error> {
        match self {
            Self::Succeeded | Self::Committed | Self::FoundGone => None,
            Self::Failed(error) | Self::Impossible(error) | Self::Broken(error) => Some(error),
            Self::Stopped => Some(&Error::DispatcherStopped),
            Self::LeaseLost => Some(&Error::LeaseLost),
        }
    }

    /// The ending without the error, which is dropped.
    pub(super) fn kept(self, store: &AnyStore) -> Ending {
        match self {
            Self::Failed(error) => Ending::Failed(Failure::kept(error, store)),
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

/// An attempt that ended.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) claimed: Claimed,
    pub(crate) ending: Ending,
}

/// Whether a handler's error is of the database's doing. Who asked for the dead letters gets them.
pub(super) fn fault_of(error: &Error, store: &AnyStore) -> Option<StoreFault> {
    if !error.is_retryable() {
        return None;
    }
    causes(error).find_map(|cause| match cause.downcast_ref::<Error>() {
        Some(Error::SerializationFailure { .. }) => Some(StoreFault::Conflict),
        _ => store.fault_in(cause),
    })
}

impl Outcome {
    pub(crate) fn info(&self) -> AttemptInfo<'_> {
        self.claimed.info()
    }
}
