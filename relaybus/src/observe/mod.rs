//! Observers: hooks for metrics and logging that the bus calls as it publishes and delivers events.
//!
//! Hooks run synchronously on the task that does the work, so keep them fast. The bus skips a hook that no observer is
//! interested in, and does not even read the clock for it. If a hook panics, the bus reports the panic to
//! [`Observer::failure`] with the stage `observer`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::text::Escaped;

mod attempt;
mod reports;

pub use crate::error::info::ErrorInfo;
pub use attempt::AttemptInfo;
pub(crate) use attempt::log_attempt;
pub use reports::{
    BacklogRead, ClaimFinished, DeliveryCompleted, DeliveryDead, FailureCaught, HandlerFinished,
    HandlerOverdue, HandlerStarted, InvalidMessage, LeaseLost, LongestAttempt, PublishFinished,
    ReceiveFinished, RetryScheduled, TransportSent, WorkerChecked,
};

/// The set of hooks that an [`Observer`] wants the bus to call. Combine values with `|`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interest(u16);

impl Interest {
    /// Selects none of the observer's hooks.
    pub const NONE: Self = Self(0);
    /// Subscribes to [`Observer::publish_finished`].
    pub const PUBLISH: Self = Self(1);
    /// Subscribes to [`Observer::claim_finished`].
    pub const CLAIM: Self = Self(1 << 1);
    /// Subscribes to [`Observer::handler_started`], [`Observer::handler_overdue`] and
    /// [`Observer::handler_finished`].
    pub const HANDLER: Self = Self(1 << 2);
    /// Subscribes to [`Observer::transport_sent`].
    pub const SEND: Self = Self(1 << 3);
    /// Subscribes to [`Observer::receive_finished`] and [`Observer::invalid_message`].
    pub const RECEIVE: Self = Self(1 << 4);
    /// Subscribes to [`Observer::backlog`], [`Observer::worker_checked`] and [`Observer::bus_stopped`].
    pub const BACKLOG: Self = Self(1 << 5);
    /// Subscribes to [`Observer::delivery_completed`], [`Observer::retry_scheduled`], [`Observer::delivery_dead`]
    /// and [`Observer::lease_lost`].
    pub const DELIVERY: Self = Self(1 << 6);
    /// Subscribes to [`Observer::failure`].
    pub const FAILURE: Self = Self(1 << 7);
    /// Selects all of the observer's hooks.
    pub const ALL: Self = Self(u16::MAX);

    const fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl std::ops::BitOr for Interest {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The operation during which the bus caught an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Stage {
    /// Registering the worker in the store, or claiming (reserving) due deliveries.
    Claim,
    /// Running a handler.
    Dispatch,
    /// Marking deliveries as completed.
    Complete,
    /// Scheduling a retry, dead-lettering a delivery or returning it to the queue.
    Settle,
    /// Renewing the lease that keeps the worker's deliveries reserved for it (the heartbeat).
    Renew,
    /// Deleting expired events and dead letters.
    Purge,
    /// Watching the store for new deliveries, or reading its clock.
    Watch,
    /// Reading backlog statistics. A panic while writing the worker's report has this stage too.
    Backlog,
    /// Calling an observer hook, which panicked.
    Observer,
    /// Shutting down.
    Stop,
    /// Running several events together. The batch is split, and no attempt is counted.
    Batch,
    /// Publishing a recurring event.
    Recurring,
    /// Firing timers.
    Timers,
    /// Creating the deliveries of past events for a new handler.
    Backfill,
    /// Publishing [`DeadLettered`](crate::DeadLettered) events.
    Announce,
}

impl Stage {
    /// Returns the name that identifies this operation in logs and metrics, such as `claim`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Claim => "claim",
            Self::Dispatch => "dispatch",
            Self::Batch => "batch",
            Self::Complete => "complete",
            Self::Settle => "settle",
            Self::Renew => "extend-lease",
            Self::Purge => "purge",
            Self::Watch => "watch",
            Self::Backlog => "backlog",
            Self::Observer => "observer",
            Self::Stop => "stop",
            Self::Recurring => "recurring",
            Self::Timers => "timers",
            Self::Backfill => "backfill",
            Self::Announce => "announce",
        }
    }
}

/// Hooks that the bus calls as it works, for example to record metrics. Every hook does nothing by default. Override
/// [`Observer::interest`] to list the hooks that you implement, so that the bus can skip the others.
#[doc(alias("hooks", "metrics", "instrumentation"))]
#[allow(
    unused_variables,
    reason = "default hooks do nothing with what they are given"
)]
pub trait Observer: Send + Sync + 'static {
    /// Returns the hooks that the bus should call. The bus calls this once, when it is built. Defaults to all hooks.
    fn interest(&self) -> Interest {
        Interest::ALL
    }

    /// Called when a publish has succeeded or failed.
    fn publish_finished(&self, report: &PublishFinished<'_>) {}
    /// Called when the dispatcher has finished a store call that claims deliveries.
    fn claim_finished(&self, report: &ClaimFinished<'_>) {}
    /// Called when a handler or route starts an attempt.
    fn handler_started(&self, report: &HandlerStarted<'_>) {}
    /// Called when a handler or route has been running for longer than the lease duration.
    fn handler_overdue(&self, report: &HandlerOverdue<'_>) {}
    /// Called when an attempt of a handler or route has succeeded or failed.
    fn handler_finished(&self, report: &HandlerFinished<'_>) {}
    /// Called when a route has sent an event to the broker, or has failed to send it.
    fn transport_sent(&self, report: &TransportSent<'_>) {}
    /// Called when a received event has been stored, ignored or rejected.
    fn receive_finished(&self, report: &ReceiveFinished<'_>) {}
    /// Called when a transport could not decode a message.
    fn invalid_message(&self, report: &InvalidMessage<'_>) {}
    /// Called with backlog statistics, at the builder's `backlog_interval`.
    fn backlog(&self, report: &BacklogRead<'_>) {}
    /// Called with this worker's state, at the builder's `backlog_interval`, even while the store is unavailable.
    fn worker_checked(&self, report: &WorkerChecked<'_>) {}
    /// Called when the bus has stopped. Its last reports of the backlog and of the worker are then out of date.
    fn bus_stopped(&self) {}
    /// Called when the store has durably recorded a delivery as completed.
    fn delivery_completed(&self, report: &DeliveryCompleted<'_>) {}
    /// Called when an attempt has failed and a retry has been scheduled.
    fn retry_scheduled(&self, report: &RetryScheduled<'_>) {}
    /// Called when a delivery has been moved to the dead-letter queue.
    fn delivery_dead(&self, report: &DeliveryDead<'_>) {}
    /// Called when the worker lost its lease on a delivery that it was processing.
    fn lease_lost(&self, report: &LeaseLost<'_>) {}
    /// Called when the bus has caught an internal error, such as a failed store call.
    fn failure(&self, report: &FailureCaught<'_>) {}
}

/// The observers of a bus, and the union of what they want.
#[derive(Clone)]
pub(crate) struct Observers {
    list: Arc<[(Interest, Arc<dyn Observer>)]>,
    wanted: Interest,
}

impl Observers {
    pub(crate) fn new(list: Vec<Arc<dyn Observer>>) -> Self {
        let list: Vec<_> = list
            .into_iter()
            .map(|observer| (observer.interest(), observer))
            .collect();
        let wanted = list
            .iter()
            .fold(Interest::NONE, |wanted, (interest, _)| wanted | *interest);
        Self {
            list: list.into(),
            wanted,
        }
    }

    /// Whether anybody wants one of these hooks: checked before a report, or a clock reading
    /// for it, is made.
    pub(crate) fn want(&self, interest: Interest) -> bool {
        self.wanted.overlaps(interest)
    }

    pub(crate) fn call(&self, interest: Interest, hook: impl Fn(&dyn Observer)) {
        if !self.want(interest) {
            return;
        }
        for (_, observer) in self
            .list
            .iter()
            .filter(|(wanted, _)| wanted.overlaps(interest))
        {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| hook(observer.as_ref()))) {
                let error = Error::ObserverPanicked {
                    message: crate::panics::panic_text(panic),
                };
                if interest == Interest::FAILURE {
                    tracing::error!(error = %Escaped(&error), "observer panicked");
                } else {
                    self.failure(Stage::Observer, &error);
                }
            }
        }
    }

    /// Reports and logs an error that the bus caught. The only place where such an error is logged.
    pub(crate) fn failure(&self, stage: Stage, error: &Error) {
        tracing::warn!(stage = stage.as_str(), code = error.code(), error = %Escaped(&ErrorInfo::of(error).message), "relaybus failure");
        self.tell_failure(stage, error, None);
    }

    /// The same for the result of background work, if it is an error.
    pub(crate) fn report(&self, stage: Stage, result: Result) {
        if let Err(error) = result {
            self.failure(stage, &error);
        }
    }

    /// The same for an error that an attempt met and is not to blame for.
    pub(crate) fn failure_of(&self, attempt: AttemptInfo<'_>, stage: Stage, error: &Error) {
        log_attempt!(warn, attempt, stage = stage.as_str(), code = error.code(), error = %Escaped(&ErrorInfo::of(error).message), "relaybus failure");
        self.tell_failure(stage, error, Some(attempt));
    }

    /// Reports the error of a batch of `size` deliveries that is run again in smaller parts. `attempt` is its first.
    pub(crate) fn batch_failure(&self, attempt: AttemptInfo<'_>, error: &Error, size: usize) {
        log_attempt!(warn, attempt, size, error = %Escaped(&ErrorInfo::of(error).message), "a batch failed and is split, without counting an attempt");
        self.tell_failure(Stage::Batch, error, Some(attempt));
    }

    pub(crate) fn tell_failure(
        &self,
        stage: Stage,
        error: &Error,
        attempt: Option<AttemptInfo<'_>>,
    ) {
        let report = &FailureCaught {
            stage,
            error,
            attempt,
        };
        self.call(Interest::FAILURE, |observer| observer.failure(report));
    }
}
