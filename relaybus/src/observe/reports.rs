//! The report types that observer hooks receive, one per hook.

use std::fmt;
use std::time::Duration;

use super::{AttemptInfo, Stage};
use crate::clock::Timestamp;
use crate::error::{Error, ErrorInfo};
use crate::event::{Envelope, EventType, RawPayload};
use crate::registry::HandlerId;
use crate::store::Statistics;
use crate::store::operate::Queue;
use crate::transport::ReceiveOutcome;

/// The result of a publish, passed to [`Observer::publish_finished`](super::Observer::publish_finished).
#[derive(Debug)]
#[non_exhaustive]
pub struct PublishFinished<'a> {
    /// The types of the published events.
    pub event_types: &'a [EventType],
    /// How long the publish took.
    pub duration: Duration,
    /// The error, if the publish failed.
    pub error: Option<&'a Error>,
}

/// The result of a store call that claims (reserves) due deliveries for this worker, passed to
/// [`Observer::claim_finished`](super::Observer::claim_finished).
#[derive(Debug)]
#[non_exhaustive]
pub struct ClaimFinished<'a> {
    /// The number of deliveries that the worker requested from the store. Consecutive deliveries with the same ordering
    /// key are fetched as a group (a run) and count as one.
    pub requested: usize,
    /// The number of deliveries that the store reserved for this worker.
    pub claimed: usize,
    /// The number of lanes that this store call touched. A lane is a partition of a handler's queue. Only some stores
    /// divide queues into lanes and assign them to workers.
    pub lanes: usize,
    /// How long the store call took.
    pub duration: Duration,
    /// The error, if the store call to reserve deliveries failed.
    pub error: Option<&'a Error>,
}

/// The start of an attempt, passed to [`Observer::handler_started`](super::Observer::handler_started).
#[derive(Debug)]
#[non_exhaustive]
pub struct HandlerStarted<'a> {
    /// The attempt.
    pub attempt: AttemptInfo<'a>,
    /// Time since the event occurred.
    pub latency: Duration,
    /// Time since the event was stored.
    pub stored_latency: Duration,
}

/// A report of a slow attempt: a handler or route that has been running for longer than the bus's configured lease
/// duration. It is reported again each time its running time doubles.
///
/// While a slow attempt runs, it counts toward the concurrency limit, and later events with the same ordering key are
/// blocked. To end a handler that is stuck in an `await`, give it a `timeout`. The bus cannot interrupt a handler that
/// blocks its thread, so move blocking work into `tokio::task::spawn_blocking`.
///
/// The bus runs on the same tokio runtime as its handlers. On a single-threaded runtime (`flavor = "current_thread"`),
/// a blocking handler also stalls the bus, its health checks and its reports of slow attempts until the handler
/// returns. The stalled bus cannot renew its lease, so another process takes over its deliveries when the lease
/// expires. The only external symptom is a health check that does not respond, so give your probe a timeout.
#[derive(Debug)]
#[non_exhaustive]
pub struct HandlerOverdue<'a> {
    /// The attempt.
    pub attempt: AttemptInfo<'a>,
    /// How long the handler has been running.
    pub duration: Duration,
    /// Whether the handler is still running after its timeout, which is only possible if it blocks its thread.
    pub blocks_its_thread: bool,
}

/// The result of an attempt, passed to [`Observer::handler_finished`](super::Observer::handler_finished).
#[derive(Debug)]
#[non_exhaustive]
pub struct HandlerFinished<'a> {
    /// The attempt.
    pub attempt: AttemptInfo<'a>,
    /// How long the attempt took.
    pub duration: Duration,
    /// The error, if the attempt failed.
    pub error: Option<&'a Error>,
}

/// The result of sending an event to a broker, passed to [`Observer::transport_sent`](super::Observer::transport_sent).
#[derive(Debug)]
#[non_exhaustive]
pub struct TransportSent<'a> {
    /// The route's attempt.
    pub attempt: AttemptInfo<'a>,
    /// The transport's name.
    pub transport: &'a str,
    /// The messaging system, such as `kafka`.
    pub system: &'a str,
    /// The topic, exchange or queue that the event was sent to.
    pub destination: &'a str,
    /// How long the send request took.
    pub duration: Duration,
    /// The error, if the send failed.
    pub error: Option<&'a Error>,
}

/// The result of receiving an event, passed to [`Observer::receive_finished`](super::Observer::receive_finished).
#[non_exhaustive]
pub struct ReceiveFinished<'a> {
    /// The transport's name. It is empty for an event passed directly to `RelayBus::receive`.
    pub transport: &'a str,
    /// The messaging system, such as `kafka`. It is empty for an event passed directly to `RelayBus::receive`.
    pub system: &'a str,
    /// The topic or queue that the event came from.
    pub destination: &'a str,
    /// The event as it was received. Use [`crate::trace::trace_context_of`] to read the trace context from its headers.
    pub event: &'a Envelope<RawPayload>,
    /// How long it took to store the batch that contained the event.
    pub duration: Duration,
    /// The result of storing the received event: accepted, duplicate or ignored. If storing failed, this is the error.
    pub outcome: Result<ReceiveOutcome, &'a Error>,
}

impl fmt::Debug for ReceiveFinished<'_> {
    /// Omits the payload, because reports are often written to logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceiveFinished")
            .field("transport", &self.transport)
            .field("destination", &self.destination)
            .field("event_type", &self.event.event_type)
            .field("event_id", &self.event.id)
            .field("duration", &self.duration)
            .field("outcome", &self.outcome)
            .finish_non_exhaustive()
    }
}

/// A broker message that could not be decoded as an event, passed to
/// [`Observer::invalid_message`](super::Observer::invalid_message).
#[derive(Debug)]
#[non_exhaustive]
pub struct InvalidMessage<'a> {
    /// The transport's name.
    pub transport: &'a str,
    /// The messaging system, such as `kafka`.
    pub system: &'a str,
    /// The topic or queue that the message came from.
    pub destination: &'a str,
    /// Why the message is invalid.
    pub reason: &'a str,
}

/// A snapshot of the backlog, passed to [`Observer::backlog`](super::Observer::backlog).
#[derive(Debug)]
#[non_exhaustive]
pub struct BacklogRead<'a> {
    /// Delivery counts by status.
    pub statistics: &'a Statistics,
    /// How long the oldest due delivery has waited.
    pub oldest_age: Duration,
    /// The delivery counts of each handler that has deliveries. One worker computes these counts and shares them with
    /// the others, so they may be older than the totals in this report.
    pub queues: &'a [Queue],
    /// When the per-handler delivery counts in this report were computed.
    pub queues_read_at: Timestamp,
    /// The rate limits that are in force. It is empty if the store has no scheduling.
    pub rate_limits: &'a [crate::store::RateLimit],
}

/// The state of this worker, passed to [`Observer::worker_checked`](super::Observer::worker_checked).
#[derive(Debug)]
#[non_exhaustive]
pub struct WorkerChecked<'a> {
    /// The number of current problems of each kind, including the kinds that have none. The kinds are `store`,
    /// `transactions`, `transport`, `recurring` and `timers`. A later release may add more.
    pub problems: &'a [(&'static str, usize)],
    /// One entry for each handler and route of the bus.
    pub longest_attempts: &'a [LongestAttempt<'a>],
}

/// The longest running attempt of one handler or route on this worker.
#[derive(Debug)]
#[non_exhaustive]
pub struct LongestAttempt<'a> {
    /// The id of the handler or route.
    pub handler: &'a HandlerId,
    /// How long the attempt has been running. It is zero unless an attempt is [overdue](HandlerOverdue).
    pub duration: Duration,
    /// The handler's timeout for one attempt.
    pub timeout: Option<Duration>,
}

/// A delivery that has completed, passed to [`Observer::delivery_completed`](super::Observer::delivery_completed).
#[derive(Debug)]
#[non_exhaustive]
pub struct DeliveryCompleted<'a> {
    /// The attempt that succeeded.
    pub attempt: AttemptInfo<'a>,
}

/// A failed attempt that will be retried, passed to [`Observer::retry_scheduled`](super::Observer::retry_scheduled).
#[derive(Debug)]
#[non_exhaustive]
pub struct RetryScheduled<'a> {
    /// The attempt that failed.
    pub attempt: AttemptInfo<'a>,
    /// The delay until the next attempt is due.
    pub delay: Duration,
    /// The error of the failed attempt.
    pub error: &'a ErrorInfo,
}

/// A delivery that was moved to the dead-letter queue, passed to
/// [`Observer::delivery_dead`](super::Observer::delivery_dead).
#[derive(Debug)]
#[non_exhaustive]
pub struct DeliveryDead<'a> {
    /// The delivery's last attempt.
    pub attempt: AttemptInfo<'a>,
    /// The error that caused the delivery to be dead-lettered.
    pub error: &'a ErrorInfo,
}

/// A report that the worker lost its lease (its time-limited right to process a delivery) while the handler was
/// running. The delivery will run again, possibly on another worker, unless its transaction had already committed.
#[derive(Debug)]
#[non_exhaustive]
pub struct LeaseLost<'a> {
    /// The attempt that was running when the worker lost its lease on the delivery. Its result is discarded.
    pub attempt: AttemptInfo<'a>,
}

/// An internal error that the bus caught, passed to [`Observer::failure`](super::Observer::failure).
#[derive(Debug)]
#[non_exhaustive]
pub struct FailureCaught<'a> {
    /// The operation during which the error occurred.
    pub stage: Stage,
    /// The error.
    pub error: &'a Error,
    /// The affected attempt, if the error occurred during one.
    pub attempt: Option<AttemptInfo<'a>>,
}
