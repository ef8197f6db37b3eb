//! The names of the exported metrics, attributes and operations. Dashboards and alerts depend on these names, so
//! changing one is a breaking change.

/// The definition of an exported metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// The metric's OpenTelemetry name.
    pub name: &'static str,
    /// The instrument type.
    pub kind: Kind,
    /// The unit, in UCUM notation, such as `s`.
    pub unit: &'static str,
    /// The description that is exported with the metric.
    pub description: &'static str,
    /// The attributes (labels) that the metric can have.
    pub attributes: &'static [&'static str],
}

/// The OpenTelemetry instrument type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A monotonically increasing sum.
    Counter,
    /// The most recently observed value.
    Gauge,
    /// A distribution of values.
    Histogram,
}

/// All metrics that this crate exports.
pub const METRICS: &[Metric] = &[
    OPERATION_DURATION,
    SENT,
    CONSUMED,
    PROCESS_DURATION,
    INVALID,
    PUBLISHED,
    CLAIM_DELIVERIES,
    CLAIM_LANES,
    LATENCY,
    RETRIED,
    RETRIED_OFTEN,
    DEAD_LETTERED,
    LEASE_LOST,
    PENDING,
    OLDEST_AGE,
    HANDLER_WAITING,
    HANDLER_OLDEST_AGE,
    HANDLER_RATE_LIMITS,
    FAILURES,
    RUNNING,
    HANDLER_DEAD,
    WORKER_PROBLEMS,
    WORKER_LONGEST_ATTEMPT,
    WORKER_ATTEMPT_TIMEOUT,
];

/// The duration of each messaging operation: publishing to the outbox, claiming due deliveries from the store,
/// sending to a broker and receiving from a broker.
pub const OPERATION_DURATION: Metric = Metric {
    name: "messaging.client.operation.duration",
    kind: Kind::Histogram,
    unit: "s",
    description: "Duration of each publish, claim, send and receive operation",
    attributes: &[
        SYSTEM,
        DESTINATION,
        OPERATION_NAME,
        OPERATION_TYPE,
        ERROR_TYPE,
    ],
};
/// The number of attempts to send an event to a broker, including failed attempts.
pub const SENT: Metric = Metric {
    name: "messaging.client.sent.messages",
    kind: Kind::Counter,
    unit: "{message}",
    description: "Number of attempts to send an event to a broker",
    attributes: &[
        SYSTEM,
        DESTINATION,
        OPERATION_NAME,
        OPERATION_TYPE,
        ERROR_TYPE,
    ],
};
/// The number of events received from a broker.
pub const CONSUMED: Metric = Metric {
    name: "messaging.client.consumed.messages",
    kind: Kind::Counter,
    unit: "{message}",
    description: "Events received from a broker",
    attributes: &[
        SYSTEM,
        DESTINATION,
        OPERATION_NAME,
        OPERATION_TYPE,
        RECEIVE_OUTCOME,
        ERROR_TYPE,
    ],
};
/// The duration of each attempt to handle an event in one of your handlers. Sends to a broker are not included.
pub const PROCESS_DURATION: Metric = Metric {
    name: "messaging.process.duration",
    kind: Kind::Histogram,
    unit: "s",
    description: "Duration of each attempt of a local handler",
    attributes: &[
        SYSTEM,
        DESTINATION,
        HANDLER,
        OPERATION_NAME,
        OPERATION_TYPE,
        ERROR_TYPE,
    ],
};
/// The number of received messages that a transport could not decode.
pub const INVALID: Metric = Metric {
    name: "relaybus.messages.invalid",
    kind: Kind::Counter,
    unit: "{message}",
    description: "Messages that a transport could not decode",
    attributes: &[SYSTEM, DESTINATION, ERROR_TYPE],
};
/// The number of events passed to publish calls, including calls that failed.
pub const PUBLISHED: Metric = Metric {
    name: "relaybus.events.published",
    kind: Kind::Counter,
    unit: "{event}",
    description: "Number of events passed to publish calls",
    attributes: &[SYSTEM, DESTINATION, ERROR_TYPE],
};
/// The number of deliveries returned by each claim (a store call in which a worker reserves due deliveries).
pub const CLAIM_DELIVERIES: Metric = Metric {
    name: "relaybus.claim.deliveries",
    kind: Kind::Histogram,
    unit: "{delivery}",
    description: "Number of deliveries returned by each claim",
    attributes: &[SYSTEM, OPERATION_NAME, OPERATION_TYPE],
};
/// The number of lanes that the store accessed each time a worker claimed deliveries. A lane is a hash partition of a
/// handler's queue.
pub const CLAIM_LANES: Metric = Metric {
    name: "relaybus.claim.lanes",
    kind: Kind::Histogram,
    unit: "{lane}",
    description: "Number of lanes in each claim",
    attributes: &[SYSTEM, OPERATION_NAME, OPERATION_TYPE],
};
/// The end-to-end latency: the time from when an event occurred to the start of each attempt to handle it.
pub const LATENCY: Metric = Metric {
    name: "relaybus.end_to_end.latency",
    kind: Kind::Histogram,
    unit: "s",
    description: "Time from when an event occurred to the start of each attempt",
    attributes: &[SYSTEM, DESTINATION, HANDLER, DELIVERY_KIND],
};
/// The number of failed attempts for which a retry was scheduled.
pub const RETRIED: Metric = Metric {
    name: "relaybus.deliveries.retried",
    kind: Kind::Counter,
    unit: "{delivery}",
    description: "Failed attempts for which a retry was scheduled",
    attributes: &[SYSTEM, DESTINATION, HANDLER, ERROR_TYPE],
};
/// The part of [`RETRIED`] that was a delivery's tenth attempt or a later one.
pub const RETRIED_OFTEN: Metric = Metric {
    name: "relaybus.deliveries.retried_often",
    kind: Kind::Counter,
    unit: "{delivery}",
    description: "Retries that were scheduled after a delivery's tenth or a later attempt",
    attributes: &[SYSTEM, DESTINATION, HANDLER, ERROR_TYPE],
};
/// The number of deliveries that were moved to the dead-letter queue.
pub const DEAD_LETTERED: Metric = Metric {
    name: "relaybus.deliveries.dead_lettered",
    kind: Kind::Counter,
    unit: "{delivery}",
    description: "Deliveries moved to the dead-letter queue",
    attributes: &[SYSTEM, DESTINATION, HANDLER, ERROR_TYPE],
};
/// The number of deliveries that were still running when their worker lost its lease (its time-limited right to
/// process them). These deliveries run again.
pub const LEASE_LOST: Metric = Metric {
    name: "relaybus.lease.lost",
    kind: Kind::Counter,
    unit: "{delivery}",
    description: "Deliveries whose lease was lost while they were running",
    attributes: &[SYSTEM, DESTINATION, HANDLER],
};
/// The number of pending deliveries, including those that are not due yet.
pub const PENDING: Metric = Metric {
    name: "relaybus.deliveries.pending",
    kind: Kind::Gauge,
    unit: "{delivery}",
    description: "Pending deliveries, including those that are not due yet",
    attributes: &[],
};
/// How long the oldest due delivery has been waiting.
pub const OLDEST_AGE: Metric = Metric {
    name: "relaybus.deliveries.oldest_age",
    kind: Kind::Gauge,
    unit: "s",
    description: "How long the oldest due delivery has waited",
    attributes: &[],
};
/// The number of due deliveries that are waiting, per handler.
pub const HANDLER_WAITING: Metric = Metric {
    name: "relaybus.handler.waiting",
    kind: Kind::Gauge,
    unit: "{delivery}",
    description: "Due deliveries that are waiting, per handler",
    attributes: &[HANDLER],
};
/// The number of rate limits that are in force on a handler or on its tenants.
pub const HANDLER_RATE_LIMITS: Metric = Metric {
    name: "relaybus.handler.rate_limits",
    kind: Kind::Gauge,
    unit: "{limit}",
    description: "Rate limits that are in force, per handler",
    attributes: &[HANDLER],
};
/// How long the oldest due delivery has been waiting, per handler.
pub const HANDLER_OLDEST_AGE: Metric = Metric {
    name: "relaybus.handler.oldest_age",
    kind: Kind::Gauge,
    unit: "s",
    description: "How long the oldest due delivery of a handler has waited",
    attributes: &[HANDLER],
};
/// The number of errors that the bus caught in its own work, such as a failed store call to fetch deliveries or to
/// record their results.
pub const FAILURES: Metric = Metric {
    name: "relaybus.failures",
    kind: Kind::Counter,
    unit: "{failure}",
    description: "Errors that the bus caught",
    attributes: &[FAILURE_STAGE, ERROR_TYPE],
};
/// The number of deliveries that all workers together have claimed and not finished.
pub const RUNNING: Metric = Metric {
    name: "relaybus.deliveries.running",
    kind: Kind::Gauge,
    unit: "{delivery}",
    description: "Deliveries that workers have claimed and not finished",
    attributes: &[],
};
/// The number of deliveries in the dead-letter queue, per handler.
pub const HANDLER_DEAD: Metric = Metric {
    name: "relaybus.handler.dead",
    kind: Kind::Gauge,
    unit: "{delivery}",
    description: "Deliveries in the dead-letter queue, per handler",
    attributes: &[HANDLER],
};
/// The number of problems that currently keep this worker from doing its work, by kind.
pub const WORKER_PROBLEMS: Metric = Metric {
    name: "relaybus.worker.problems",
    kind: Kind::Gauge,
    unit: "{problem}",
    description: "Current problems of this worker, by kind",
    attributes: &[PROBLEM_KIND],
};
/// How long the longest running attempt of a handler has run on this worker. It is zero until an attempt has run for
/// the lease duration.
pub const WORKER_LONGEST_ATTEMPT: Metric = Metric {
    name: "relaybus.worker.longest_attempt",
    kind: Kind::Gauge,
    unit: "s",
    description: "How long the longest running attempt of a handler has run on this worker",
    attributes: &[HANDLER],
};
/// The timeout for one attempt of a handler on this worker, or zero if the handler has none.
pub const WORKER_ATTEMPT_TIMEOUT: Metric = Metric {
    name: "relaybus.worker.attempt_timeout",
    kind: Kind::Gauge,
    unit: "s",
    description: "The timeout of a handler on this worker, or 0 if it has none",
    attributes: &[HANDLER],
};

/// All attributes that metrics and spans can have.
pub const ATTRIBUTES: &[&str] = &[
    SYSTEM,
    DESTINATION,
    OPERATION_NAME,
    OPERATION_TYPE,
    HANDLER,
    DELIVERY_KIND,
    RECEIVE_OUTCOME,
    FAILURE_STAGE,
    ERROR_TYPE,
    EVENT_TYPE,
    MESSAGE_ID,
    CONVERSATION_ID,
    BATCH_COUNT,
    ATTEMPT,
    PROBLEM_KIND,
];

/// The attribute that names the messaging system. It is `relaybus` for operations on the outbox, and otherwise the
/// kind of broker, such as `kafka` or `rabbitmq`.
pub const SYSTEM: &str = "messaging.system";
/// The attribute that names the destination. When sending to or receiving from a broker, its value is the topic or
/// routing key. For other operations, its value is the event type.
pub const DESTINATION: &str = "messaging.destination.name";
/// The attribute that names the operation: `publish`, `claim` (reserving due deliveries in the store), `send`,
/// `receive` or `process`.
pub const OPERATION_NAME: &str = "messaging.operation.name";
/// The attribute for OpenTelemetry's standard operation type. It is `create` for publishing to the outbox and `receive`
/// for claiming deliveries from the store. For other operations, it is the operation's name, such as `send`.
pub const OPERATION_TYPE: &str = "messaging.operation.type";
/// The attribute that holds the handler id. For a route, which forwards events to a broker, the id is
/// `relaybus.transport:<transport>:<destination>`.
pub const HANDLER: &str = "messaging.consumer.group.name";
/// Whether the delivery is for a local `handler` or for a `route` to a broker.
pub const DELIVERY_KIND: &str = "relaybus.delivery.kind";
/// The result of receiving an event: `accepted`, `duplicate`, `ignored`, `invalid` (the event can never be stored) or
/// `error`.
pub const RECEIVE_OUTCOME: &str = "relaybus.receive.outcome";
/// The attribute that says what the bus was doing when it caught an error, such as `claim` (reserving deliveries),
/// `complete` (recording a success), `settle` (recording any other outcome), `extend-lease` (the worker's heartbeat)
/// or `backlog` (reading queue statistics).
pub const FAILURE_STAGE: &str = "relaybus.failure.stage";
/// The attribute that classifies a failure. It is set only when the operation failed. Its value is the error code, or
/// the error's name if the error has no code. Errors that your own handlers return have the name `Error`.
pub const ERROR_TYPE: &str = "error.type";
/// The event type. Set only on spans.
pub const EVENT_TYPE: &str = "relaybus.event.type";
/// The event id. Set on `send` and `process` spans.
pub const MESSAGE_ID: &str = "messaging.message.id";
/// The event's correlation id. Set on `send` and `process` spans.
pub const CONVERSATION_ID: &str = "messaging.message.conversation_id";
/// The number of events in a batch. Set on a `publish` span that covers more than one event.
pub const BATCH_COUNT: &str = "messaging.batch.message_count";
/// The attempt number, starting at 1. Set on `process` spans.
pub const ATTEMPT: &str = "relaybus.delivery.attempt";
/// The part of a worker that has a problem: `store`, `transactions`, `transport`, `recurring` or `timers`.
pub const PROBLEM_KIND: &str = "relaybus.problem.kind";

/// The value of the [`SYSTEM`] attribute for operations on the outbox.
pub const OUTBOX: &str = "relaybus";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Operation {
    Publish,
    Claim,
    Send,
    Receive,
    Process,
}

impl Operation {
    /// Its [`OPERATION_NAME`], and the first word of its span.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Claim => "claim",
            Self::Send => "send",
            Self::Receive => "receive",
            Self::Process => "process",
        }
    }

    /// Its [`OPERATION_TYPE`].
    pub(crate) const fn kind(self) -> &'static str {
        match self {
            Self::Publish => "create",
            Self::Claim | Self::Receive => "receive",
            Self::Send => "send",
            Self::Process => "process",
        }
    }
}
