//! What observers are told, one struct a hook. Fields are only added.

use std::fmt;
use std::time::Duration;

use super::{AttemptInfo, Stage};
use crate::clock::Timestamp;
use crate::envelope::{Envelope, RawPayload};
use crate::error::{Error, ErrorInfo};
use crate::event::{EventId, EventType, Headers};
use crate::registry::HandlerId;
use crate::store::Statistics;
use crate::store::operate::Queue;
use crate::transport::ReceiveOutcome;

/// Reports of a publish.
#[derive(Debug)]
#[non_exhaustive]
pub struct PublishFinished<'a> {
    /// The types of the events.
    pub event_types: &'a [EventType],
    /// How long the store took.
    pub duration: Duration,
    /// Why it failed.
    pub error: Option<&'a Error>,
}

/// Report of a claim.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClaimFinished<'a> {
    /// Runs asked for.
    pub requested: usize,
    /// Deliveries claimed.
    pub claimed: usize,
    /// Lanes touched, where the store leases lanes.
    pub lanes: usize,
    /// How long the store took.
    pub duration: Duration,
    /// Why it failed.
    pub error: Option<&'a Error>,
}

/// Report of a handler or route that begins.
#[derive(Debug)]
#[non_exhaustive]
pub struct HandlerStarted<'a> {
    /// The attempt.
    pub attempt: AttemptInfo<'a>,
    /// Time since the event occurred.
    pub latency: Duration,
    /// Time since the event was stored.
    pub stored_latency: Duration,
    /// The handler or route.
    #[deprecated(since = "0.3.0", note = "use `attempt.handler`")]
    pub handler: &'a HandlerId,
    /// The type of the event.
    #[deprecated(since = "0.3.0", note = "use `attempt.event.event_type`")]
    pub event_type: &'a EventType,
    /// The id of the event.
    #[deprecated(since = "0.3.0", note = "use `attempt.event.id`")]
    pub event_id: &'a EventId,
    /// Whether the attempt belongs to a route.
    #[deprecated(since = "0.3.0", note = "use `attempt.is_route()`")]
    pub route: bool,
}

/// Report of a handler or route that still runs after a lease's time, and again each time it has
/// run twice as long.
///
/// It keeps its slot, and the events of its key wait for it. A `timeout` of the handler ends one
/// that hangs in an `await`. One that blocks its thread cannot be ended from outside: move what
/// blocks into `tokio::task::spawn_blocking`.
///
/// The bus works on the runtime of its handlers. Where that has one thread (`flavor =
/// "current_thread"`), a handler that blocks it stops the bus, its health and this report too,
/// until it returns; after a lease's time another process takes over. From outside that shows as a
/// health check without an answer: let your probe have a time limit.
#[derive(Debug)]
#[non_exhaustive]
pub struct HandlerOverdue<'a> {
    /// The attempt.
    pub attempt: AttemptInfo<'a>,
    /// How long it has run.
    pub duration: Duration,
    /// It runs on past its timeout: only code that blocks its thread can.
    pub blocks_its_thread: bool,
}

/// Report of a handler or route that ended.
#[derive(Debug)]
#[non_exhaustive]
pub struct HandlerFinished<'a> {
    /// The attempt.
    pub attempt: AttemptInfo<'a>,
    /// How long it ran.
    pub duration: Duration,
    /// Why it failed.
    pub error: Option<&'a Error>,
    /// The handler or route.
    #[deprecated(since = "0.3.0", note = "use `attempt.handler`")]
    pub handler: &'a HandlerId,
    /// The type of the event.
    #[deprecated(since = "0.3.0", note = "use `attempt.event.event_type`")]
    pub event_type: &'a EventType,
    /// The id of the event.
    #[deprecated(since = "0.3.0", note = "use `attempt.event.id`")]
    pub event_id: &'a EventId,
    /// Whether the attempt belongs to a route.
    #[deprecated(since = "0.3.0", note = "use `attempt.is_route()`")]
    pub route: bool,
}

/// Report of a send.
#[derive(Debug)]
#[non_exhaustive]
pub struct TransportSent<'a> {
    /// The route's attempt.
    pub attempt: AttemptInfo<'a>,
    /// The transport's name.
    pub transport: &'a str,
    /// The messaging system.
    pub system: &'a str,
    /// The destination.
    pub destination: &'a str,
    /// How long the broker took.
    pub duration: Duration,
    /// Why it failed.
    pub error: Option<&'a Error>,
}

/// Report of a received event.
#[non_exhaustive]
pub struct ReceiveFinished<'a> {
    /// The transport's name; empty for a direct `receive`.
    pub transport: &'a str,
    /// The messaging system; empty for a direct `receive`.
    pub system: &'a str,
    /// Where it came from.
    pub destination: &'a str,
    /// The event, as it was received; [`crate::trace::trace_context_of`] reads the trace
    /// context of its headers.
    pub event: &'a Envelope<RawPayload>,
    /// How long storing took.
    pub duration: Duration,
    /// What became of it, or why it failed.
    pub outcome: Result<ReceiveOutcome, &'a Error>,
    /// The service that published the event.
    #[deprecated(since = "0.3.0", note = "use `event.source`")]
    pub source: &'a str,
    /// The headers of the event.
    #[deprecated(since = "0.3.0", note = "use `event.headers`")]
    pub headers: &'a Headers,
}

impl fmt::Debug for ReceiveFinished<'_> {
    /// Without the payload: reports are written into logs.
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

/// Report of a message that is no event.
#[derive(Debug)]
#[non_exhaustive]
pub struct InvalidMessage<'a> {
    /// The transport's name.
    pub transport: &'a str,
    /// The messaging system.
    pub system: &'a str,
    /// Where it came from.
    pub destination: &'a str,
    /// What is wrong with it.
    pub reason: &'a str,
}

/// A reading of the backlog.
#[derive(Debug)]
#[non_exhaustive]
pub struct BacklogRead<'a> {
    /// What the store counted.
    pub statistics: &'a Statistics,
    /// How long the oldest due delivery has waited.
    pub oldest_age: Duration,
    /// The handlers that have deliveries, as one of the store's workers last read them for all.
    pub queues: &'a [Queue],
    /// When that was.
    pub queues_read_at: Timestamp,
}

/// Report of a delivery that is done.
#[derive(Debug)]
#[non_exhaustive]
pub struct DeliveryCompleted<'a> {
    /// The attempt that succeeded.
    pub attempt: AttemptInfo<'a>,
}

/// Report of a failed attempt that another one follows.
#[derive(Debug)]
#[non_exhaustive]
pub struct RetryScheduled<'a> {
    /// The attempt that failed.
    pub attempt: AttemptInfo<'a>,
    /// How long after it the next one is due.
    pub delay: Duration,
    /// Why it failed.
    pub error: &'a ErrorInfo,
}

/// Report of a delivery that went to the dead letters.
#[derive(Debug)]
#[non_exhaustive]
pub struct DeliveryDead<'a> {
    /// Its last attempt.
    pub attempt: AttemptInfo<'a>,
    /// Why it gave up.
    pub error: &'a ErrorInfo,
}

/// Report of a lease that was lost while its delivery ran: another worker runs it, or will.
#[derive(Debug)]
#[non_exhaustive]
pub struct LeaseLost<'a> {
    /// The attempt that counts for nothing.
    pub attempt: AttemptInfo<'a>,
}

/// Report of an error that the bus caught.
#[derive(Debug)]
#[non_exhaustive]
pub struct FailureCaught<'a> {
    /// Where it was caught.
    pub stage: Stage,
    /// The error.
    pub error: &'a Error,
    /// The attempt that met it, where it was one.
    pub attempt: Option<AttemptInfo<'a>>,
}
