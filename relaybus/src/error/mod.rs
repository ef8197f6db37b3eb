//! The crate's error type. Each error has a stable code for use in alerts and retry rules.
//!
//! A message says what happened and how to fix it. The underlying cause is kept as `source` and is not repeated in the
//! message. [`Error::code`] and [`Error::is_retryable`] match on every variant, so a new variant has to define both.

pub(crate) mod info;
mod message;
mod steering;

pub(crate) use info::chain;
pub(crate) use message::KeyWait;
use std::time::Duration;

pub(crate) use self::steering::{Steering, Wait};
use crate::event::{EventId, EventType, HandlerId};
pub(crate) use info::ErrorInfo;

/// A boxed error returned by a handler, a store or a user-supplied closure.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;

/// This crate's result type. The value defaults to `()` and the error to [`Error`].
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// The error type of relaybus. Use [`Error::code`] to identify an error in alerts and logs.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// A user with view-only or read-only access tried to perform an admin action.
    Forbidden {
        /// The user's name.
        actor: String,
    },

    /// An option or argument is invalid, or the bus cannot start with its current configuration.
    Configuration {
        /// The problem and how to fix it.
        message: String,
    },
    /// A catalog route defines a wire name for an event type that the route does not send.
    UnknownCatalogEvent {
        /// The problem and how to fix it.
        message: String,
    },
    /// A catalog route sends an event type to a destination that another route already sends it to.
    DuplicateRouteEvent {
        /// The problem and how to fix it.
        message: String,
    },
    /// An event type has two wire names on a transport, or two event types share one.
    WireTypeCollision {
        /// The problem and how to fix it.
        message: String,
    },
    /// Wire names were declared for a transport that cannot map type names.
    WireTypesUnsupported {
        /// The problem and how to fix it.
        message: String,
    },
    /// A call was made outside the transaction that it belongs in. Either an event was published on a connection with
    /// no open transaction, or a call tried to open a second transaction inside the first and would have deadlocked
    /// waiting for it.
    TransactionRequired {
        /// The call that failed and how to fix it.
        message: String,
    },
    /// A transaction was committed or rolled back before the bus had finished with it. The bus stores no further event
    /// and completes no delivery through that transaction.
    #[non_exhaustive]
    TransactionEnded {
        /// The database's error, if the database noticed the end.
        source: Option<BoxError>,
    },
    /// A transaction exceeded its timeout and was rolled back.
    TransactionTimeout {
        /// The timeout that was exceeded.
        budget: Duration,
        /// The database's error, if the database ended the transaction.
        source: Option<BoxError>,
    },
    /// A function tried to join a running transaction that has a different isolation level than the function requires.
    TransactionIsolationConflict {
        /// The requested isolation level.
        wanted: &'static str,
        /// The isolation level of the running transaction.
        running: &'static str,
    },
    /// A handler failed permanently. The delivery is dead-lettered immediately, without further attempts.
    NonRetryable {
        /// The reason that the handler gave.
        message: String,
        /// The handler's error.
        source: Option<BoxError>,
    },
    /// A payload cannot be serialized or decoded as its event type, or the event's `validate` method rejected it.
    EventValidation {
        /// The type of the event.
        event_type: EventType,
        /// The kind of problem and its position. It never contains payload data.
        reason: String,
        /// The decoder's or validator's error.
        source: Option<BoxError>,
    },
    /// An event was published or received with an id that already belongs to an event of a different type. Nothing was
    /// stored, and the publisher's transaction can continue.
    EventIdConflict {
        /// The id that both events have.
        id: EventId,
        /// The type of the event that is already stored.
        stored: EventType,
        /// The type of the rejected event.
        refused: EventType,
    },
    /// A delivery has an event type that its handler does not accept. This happens when the event type was renamed, or
    /// when the handler reuses the id of an earlier handler. The delivery was dead-lettered without running the
    /// handler.
    EventTypeMismatch {
        /// The handler's id.
        handler: HandlerId,
        /// The event types that the handler accepts.
        takes: Vec<EventType>,
        /// The type of the delivery's event.
        event_type: EventType,
    },
    /// A message received from a broker is not a valid event.
    InvalidEnvelope {
        /// Why the message is invalid.
        reason: String,
    },
    /// The worker lost the lease on the delivery that it was processing, so another worker may now own the delivery.
    LeaseLost,
    /// A handler did not finish within its timeout.
    HandlerTimeout {
        /// The timeout.
        timeout: Duration,
    },
    /// The bus shut down before the handler finished. The delivery was released so that it can run again.
    DispatcherStopped,
    /// Worker crashes have used up all of a delivery's attempts, so it is dead-lettered without running again. The
    /// event may be a poison message: an event that crashes the worker that handles it.
    #[doc(alias = "poison message")]
    AttemptsExhausted {
        /// The number of attempts counted so far.
        attempts: u32,
        /// The handler's attempt limit.
        max_attempts: u32,
    },
    /// A method was called while the bus was in a state that does not allow it, such as starting a stopped bus.
    Lifecycle {
        /// The call that failed, the state of the bus, and how to fix it.
        message: String,
    },
    /// `drain` still found due deliveries after its maximum number of batches.
    DrainIncomplete {
        /// The number of batches that ran.
        batches: usize,
    },
    /// A handler panicked, which counts as a failed attempt.
    HandlerPanicked {
        /// The panic message.
        message: String,
    },
    /// An observer hook panicked. Event processing is not affected.
    ObserverPanicked {
        /// The panic message.
        message: String,
    },
    /// A handler returned an application error.
    Handler {
        /// The handler's error.
        source: BoxError,
    },
    /// A store operation failed.
    Store {
        /// The operation that failed and how to fix it.
        message: String,
        /// Whether the same call may succeed later.
        retryable: bool,
        /// The database's error.
        source: Option<BoxError>,
    },
    /// This worker's session with the store has ended, and another worker has taken over its deliveries.
    SessionLost,
    /// The database aborted the transaction with a serialization failure. The whole transaction can be retried.
    SerializationFailure {
        /// The database's error.
        source: Option<BoxError>,
    },
    /// A store rejected a batch of events because the publisher's copy of the durable subscriptions is outdated. The
    /// bus handles this error itself: it reloads the subscriptions and stores the events again.
    #[non_exhaustive]
    SubscriptionsChanged {
        /// The indexes of the events that the store had already written when it noticed the change. Only a store that
        /// cannot check the version in the same statement reports any.
        stored: Vec<usize>,
    },
    /// A store rejected a batch because some of its ids belong to different events, such as events from another
    /// source. The bus handles this error itself: it stores those events under their
    /// [aliases](crate::store::NewEvent::alias).
    #[non_exhaustive]
    EventIdTaken {
        /// The indexes of the events that need their aliases.
        events: Vec<usize>,
    },
    /// A handler asked to run its delivery later. See [`Error::postponed`].
    #[non_exhaustive]
    Postponed {
        /// How long the delivery waits.
        delay: Duration,
    },
    /// A handler met a rate limit. See [`Error::rate_limited`] and [`Error::tenant_rate_limited`].
    #[non_exhaustive]
    RateLimited {
        /// How long the limit lasts.
        delay: Duration,
        /// Whether the limit applies only to the event's tenant.
        of_tenant: bool,
    },
    /// An event's payload was erased, so its delivery cannot run.
    PayloadErased,
    /// The bus could not encrypt or decrypt a payload. See [`crate::seal`].
    #[non_exhaustive]
    Seal {
        /// The problem and how to fix it.
        message: String,
        /// The sealer's error.
        source: Option<BoxError>,
    },
    /// A transport could not send an event.
    Transport {
        /// A description of the failure.
        message: String,
        /// The code of the transport's error, such as `RELAYBUS_KAFKA_PUBLISH_TIMEOUT`.
        code: &'static str,
        /// Whether the same send may succeed later.
        retryable: bool,
        /// The broker client's error.
        source: Option<BoxError>,
    },
}

impl Error {
    /// Creates an [`Error::Configuration`].
    pub fn configuration(message: impl Into<String>) -> Self {
        Self::Configuration {
            message: message.into(),
        }
    }

    /// The error that a handler or a layer returned: ours as it is, anything else as
    /// [`Error::Handler`].
    pub(crate) fn of_handler(error: BoxError) -> Self {
        match error.downcast::<Self>() {
            Ok(ours) => *ours,
            Err(source) => Self::Handler { source },
        }
    }

    /// Creates an [`Error::Lifecycle`].
    pub fn lifecycle(message: impl Into<String>) -> Self {
        Self::Lifecycle {
            message: message.into(),
        }
    }

    /// Creates an [`Error::Store`] for a transient failure, such as a lost connection, a busy database or a full disk.
    pub fn store_retryable(message: impl Into<String>, source: impl Into<BoxError>) -> Self {
        Self::Store {
            message: message.into(),
            retryable: true,
            source: Some(source.into()),
        }
    }

    /// Creates an [`Error::Store`] for a permanent failure, which retrying the call will not fix.
    pub fn store(message: impl Into<String>, source: Option<BoxError>) -> Self {
        Self::Store {
            message: message.into(),
            retryable: false,
            source,
        }
    }

    /// Creates an [`Error::TransactionEnded`].
    #[must_use]
    pub fn transaction_ended(source: Option<BoxError>) -> Self {
        Self::TransactionEnded { source }
    }

    /// Creates an [`Error::SubscriptionsChanged`]. `stored` has the indexes of the events that were written anyway.
    #[must_use]
    pub fn subscriptions_changed(stored: Vec<usize>) -> Self {
        Self::SubscriptionsChanged { stored }
    }

    /// Creates an [`Error::EventIdTaken`] for the events with these indexes in the batch.
    #[must_use]
    pub fn event_id_taken(events: Vec<usize>) -> Self {
        Self::EventIdTaken { events }
    }

    /// Creates an [`Error::NonRetryable`]. Return it from a handler to dead-letter the delivery immediately, without
    /// further attempts.
    ///
    /// ```
    /// # use relaybus::Error;
    /// let error = Error::non_retryable("the account is closed");
    /// assert_eq!(error.code(), "RELAYBUS_NON_RETRYABLE");
    /// ```
    #[doc(alias("dead_letter", "permanent"))]
    pub fn non_retryable(message: impl Into<String>) -> Self {
        Self::NonRetryable {
            message: message.into(),
            source: None,
        }
    }

    /// Return this from a handler to run the delivery again after `delay`, or after 100 ms if that is longer. The attempt
    /// does not count toward the attempt limit. Like a retry, a postponed delivery blocks its ordering key.
    ///
    /// After a delay of more than ten seconds, an idle worker can take one more poll interval to start the delivery.
    #[doc(alias("snooze", "defer"))]
    #[must_use]
    pub fn postponed(delay: Duration) -> Self {
        Self::Postponed { delay }
    }

    /// Return this from a handler to pause the handler for `delay`, which is kept between 100 ms and 365 days. The
    /// attempt does not count toward the attempt limit, and the delivery keeps its place.
    ///
    /// If the store has scheduling, the pause applies to all workers, and an operator can end it early by resuming the
    /// handler. Otherwise it applies only to this bus.
    ///
    /// The waiting deliveries continue within about one poll interval after the limit ends.
    #[doc(alias("throttle", "retry_after"))]
    #[must_use]
    pub fn rate_limited(delay: Duration) -> Self {
        Self::RateLimited {
            delay,
            of_tenant: false,
        }
    }

    /// Like [`Error::rate_limited`], but pauses the handler only for the event's tenant. If the event has no tenant,
    /// only its delivery and the later ones of its ordering key wait, as after [`Error::postponed`].
    ///
    /// A batch handler's call is split unless all its events have the same tenant, or no tenant and the same key.
    ///
    /// An operator cannot end the limit of one tenant alone. After a resume of the handler, these deliveries stay
    /// postponed to the end of the limit, unless you use `relaybus run-now`: those with an ordering key, those of a
    /// handler that does not use scheduling, those that stayed in the default queue when you enabled scheduling, and
    /// those that were claimed while PostgreSQL built its index.
    #[must_use]
    pub fn tenant_rate_limited(delay: Duration) -> Self {
        Self::RateLimited {
            delay,
            of_tenant: true,
        }
    }

    /// Returns the machine-readable error code, such as `RELAYBUS_CONFIGURATION`. Codes are never renamed or reused.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Configuration { .. } => "RELAYBUS_CONFIGURATION",
            Self::UnknownCatalogEvent { .. } => "RELAYBUS_CATALOG_UNKNOWN_EVENT",
            Self::DuplicateRouteEvent { .. } => "RELAYBUS_ROUTE_DUPLICATE_EVENT",
            Self::WireTypeCollision { .. } => "RELAYBUS_WIRE_TYPE_COLLISION",
            Self::WireTypesUnsupported { .. } => "RELAYBUS_WIRE_TYPES_UNSUPPORTED",
            Self::TransactionRequired { .. } => "RELAYBUS_TRANSACTION_REQUIRED",
            Self::TransactionEnded { .. } => "RELAYBUS_TRANSACTION_ENDED",
            Self::TransactionTimeout { .. } => "RELAYBUS_TRANSACTION_TIMEOUT",
            Self::TransactionIsolationConflict { .. } => "RELAYBUS_TRANSACTION_ISOLATION_CONFLICT",
            Self::NonRetryable { .. } => "RELAYBUS_NON_RETRYABLE",
            Self::EventValidation { .. } => "RELAYBUS_EVENT_VALIDATION",
            Self::EventIdConflict { .. } => "RELAYBUS_EVENT_ID_CONFLICT",
            Self::EventTypeMismatch { .. } => "RELAYBUS_EVENT_TYPE_MISMATCH",
            Self::InvalidEnvelope { .. } => "RELAYBUS_INVALID_ENVELOPE",
            Self::LeaseLost => "RELAYBUS_LEASE_LOST",
            Self::HandlerTimeout { .. } => "RELAYBUS_HANDLER_TIMEOUT",
            Self::DispatcherStopped => "RELAYBUS_DISPATCHER_STOPPED",
            Self::AttemptsExhausted { .. } => "RELAYBUS_ATTEMPTS_EXHAUSTED",
            Self::Forbidden { .. } => "RELAYBUS_FORBIDDEN",
            Self::Lifecycle { .. } => "RELAYBUS_LIFECYCLE",
            Self::DrainIncomplete { .. } => "RELAYBUS_DRAIN_INCOMPLETE",
            Self::Postponed { .. } => "RELAYBUS_POSTPONED",
            Self::RateLimited { .. } => "RELAYBUS_RATE_LIMITED",
            Self::PayloadErased => "RELAYBUS_PAYLOAD_ERASED",
            Self::Seal { .. } => "RELAYBUS_SEAL",
            Self::Transport { code, .. } => code,
            Self::HandlerPanicked { .. }
            | Self::ObserverPanicked { .. }
            | Self::Handler { .. }
            | Self::Store { .. }
            | Self::SessionLost
            | Self::SubscriptionsChanged { .. }
            | Self::EventIdTaken { .. }
            | Self::SerializationFailure { .. } => "RELAYBUS_ERROR",
        }
    }

    /// Whether a delivery is retried when its handler fails with this error. If not, it is dead-lettered immediately.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            // An error that a handler returned may carry one of ours inside, as a cause.
            Self::Handler { source } => {
                let mut ours = causes(source.as_ref()).filter_map(Steering::of);
                ours.next() != Some(Steering::DeadLetter)
            }
            Self::Transport { retryable, .. } => *retryable,
            Self::NonRetryable { .. }
            | Self::EventValidation { .. }
            | Self::EventIdConflict { .. }
            | Self::EventTypeMismatch { .. }
            | Self::InvalidEnvelope { .. }
            | Self::Forbidden { .. }
            | Self::PayloadErased
            | Self::AttemptsExhausted { .. } => false,
            // This includes every store error: a rejection inside a handler, such as of a payload that is too large, may
            // depend on the handler's own state.
            _ => true,
        }
    }

    /// Whether this is a store error after which the same call may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Store { retryable, .. } if *retryable)
    }

    /// Returns the name of the error's class, such as `ConfigurationError`. Like the code, the name never changes.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Configuration { .. } => "ConfigurationError",
            Self::UnknownCatalogEvent { .. } => "UnknownCatalogEventError",
            Self::DuplicateRouteEvent { .. } => "DuplicateRouteEventError",
            Self::WireTypeCollision { .. } => "WireTypeCollisionError",
            Self::WireTypesUnsupported { .. } => "WireTypesUnsupportedError",
            Self::TransactionRequired { .. } => "TransactionRequiredError",
            Self::TransactionEnded { .. } => "TransactionEndedError",
            Self::TransactionTimeout { .. } => "TransactionTimeoutError",
            Self::TransactionIsolationConflict { .. } => "TransactionIsolationConflictError",
            Self::NonRetryable { .. } => "NonRetryableError",
            Self::EventValidation { .. } => "EventValidationError",
            Self::EventIdConflict { .. } => "EventIdConflictError",
            Self::EventTypeMismatch { .. } => "EventTypeMismatchError",
            Self::InvalidEnvelope { .. } => "InvalidEnvelopeError",
            Self::LeaseLost => "LeaseLostError",
            Self::HandlerTimeout { .. } => "HandlerTimeoutError",
            Self::DispatcherStopped => "DispatcherStoppedError",
            Self::AttemptsExhausted { .. } => "AttemptsExhaustedError",
            Self::Forbidden { .. } => "ForbiddenError",
            Self::Lifecycle { .. } => "LifecycleError",
            Self::DrainIncomplete { .. } => "DrainIncompleteError",
            Self::HandlerPanicked { .. } | Self::ObserverPanicked { .. } => "Panic",
            Self::Handler { .. } => "Error",
            Self::Store { .. } | Self::SubscriptionsChanged { .. } | Self::EventIdTaken { .. } => {
                "StoreError"
            }
            Self::SessionLost => "SessionLostError",
            Self::SerializationFailure { .. } => "SerializationFailureError",
            Self::Postponed { .. } => "PostponedError",
            Self::RateLimited { .. } => "RateLimitedError",
            Self::PayloadErased => "PayloadErasedError",
            Self::Seal { .. } => "SealError",
            Self::Transport { .. } => "TransportError",
        }
    }
}

/// Most causes of an error that are looked at: a foreign one may name itself as its cause.
const MAX_CAUSES: usize = 64;

/// An error and its causes.
pub(crate) fn causes<'e>(
    error: &'e (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'e (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| error.source()).take(MAX_CAUSES)
}
