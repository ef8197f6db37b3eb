//! The names of metrics, attributes and operations. Dashboards and alerts stand on them: changing
//! one is a breaking change.

/// A metric, as it is exported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// Its name in OpenTelemetry.
    pub name: &'static str,
    /// Its instrument.
    pub kind: Kind,
    /// Its unit.
    pub unit: &'static str,
    /// What it measures.
    pub description: &'static str,
    /// The attributes that it can have.
    pub attributes: &'static [&'static str],
}

/// The instrument of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A sum that only grows.
    Counter,
    /// The last reading.
    Gauge,
    /// A distribution.
    Histogram,
}

/// Every metric.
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
    DEAD_LETTERED,
    LEASE_LOST,
    PENDING,
    OLDEST_AGE,
    HANDLER_WAITING,
    HANDLER_OLDEST_AGE,
    FAILURES,
];

/// Time of each publish, claim, send and receive.
pub const OPERATION_DURATION: Metric = Metric {
    name: "messaging.client.operation.duration",
    kind: Kind::Histogram,
    unit: "s",
    description: "Time of each publish, claim, send and receive",
    attributes: &[
        SYSTEM,
        DESTINATION,
        OPERATION_NAME,
        OPERATION_TYPE,
        ERROR_TYPE,
    ],
};
/// Attempts of routes to send an event.
pub const SENT: Metric = Metric {
    name: "messaging.client.sent.messages",
    kind: Kind::Counter,
    unit: "{message}",
    description: "Attempts of routes to send an event",
    attributes: &[
        SYSTEM,
        DESTINATION,
        OPERATION_NAME,
        OPERATION_TYPE,
        ERROR_TYPE,
    ],
};
/// Events received from a broker.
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
/// Time of each attempt of a local handler.
pub const PROCESS_DURATION: Metric = Metric {
    name: "messaging.process.duration",
    kind: Kind::Histogram,
    unit: "s",
    description: "Time of each attempt of a local handler",
    attributes: &[
        SYSTEM,
        DESTINATION,
        HANDLER,
        OPERATION_NAME,
        OPERATION_TYPE,
        ERROR_TYPE,
    ],
};
/// Messages that a transport could not decode.
pub const INVALID: Metric = Metric {
    name: "relaybus.messages.invalid",
    kind: Kind::Counter,
    unit: "{message}",
    description: "Messages that a transport could not decode",
    attributes: &[SYSTEM, DESTINATION, ERROR_TYPE],
};
/// Events passed to a publish.
pub const PUBLISHED: Metric = Metric {
    name: "relaybus.events.published",
    kind: Kind::Counter,
    unit: "{event}",
    description: "Events passed to a publish",
    attributes: &[SYSTEM, DESTINATION, ERROR_TYPE],
};
/// Deliveries of each claim.
pub const CLAIM_DELIVERIES: Metric = Metric {
    name: "relaybus.claim.deliveries",
    kind: Kind::Histogram,
    unit: "{delivery}",
    description: "Deliveries of each claim",
    attributes: &[SYSTEM, OPERATION_NAME, OPERATION_TYPE],
};
/// Lanes of each claim.
pub const CLAIM_LANES: Metric = Metric {
    name: "relaybus.claim.lanes",
    kind: Kind::Histogram,
    unit: "{lane}",
    description: "Lanes of each claim",
    attributes: &[SYSTEM, OPERATION_NAME, OPERATION_TYPE],
};
/// Time from when an event occurred to the start of each attempt.
pub const LATENCY: Metric = Metric {
    name: "relaybus.end_to_end.latency",
    kind: Kind::Histogram,
    unit: "s",
    description: "Time from when an event occurred to the start of each attempt",
    attributes: &[SYSTEM, DESTINATION, HANDLER, DELIVERY_KIND],
};
/// Failed attempts that another one follows.
pub const RETRIED: Metric = Metric {
    name: "relaybus.deliveries.retried",
    kind: Kind::Counter,
    unit: "{delivery}",
    description: "Failed attempts that another one follows",
    attributes: &[SYSTEM, DESTINATION, HANDLER, ERROR_TYPE],
};
/// Deliveries that went to the dead letters.
pub const DEAD_LETTERED: Metric = Metric {
    name: "relaybus.deliveries.dead_lettered",
    kind: Kind::Counter,
    unit: "{delivery}",
    description: "Deliveries that went to the dead letters",
    attributes: &[SYSTEM, DESTINATION, HANDLER, ERROR_TYPE],
};
/// Leases lost while their delivery ran.
pub const LEASE_LOST: Metric = Metric {
    name: "relaybus.lease.lost",
    kind: Kind::Counter,
    unit: "{delivery}",
    description: "Leases lost while their delivery ran",
    attributes: &[SYSTEM, DESTINATION, HANDLER],
};
/// Pending deliveries, due or not.
pub const PENDING: Metric = Metric {
    name: "relaybus.deliveries.pending",
    kind: Kind::Gauge,
    unit: "{delivery}",
    description: "Pending deliveries, due or not",
    attributes: &[],
};
/// How long the oldest due delivery has waited.
pub const OLDEST_AGE: Metric = Metric {
    name: "relaybus.deliveries.oldest_age",
    kind: Kind::Gauge,
    unit: "s",
    description: "How long the oldest due delivery has waited",
    attributes: &[],
};
/// Due deliveries of a handler.
pub const HANDLER_WAITING: Metric = Metric {
    name: "relaybus.handler.waiting",
    kind: Kind::Gauge,
    unit: "{delivery}",
    description: "Due deliveries of a handler",
    attributes: &[HANDLER],
};
/// How long the oldest due delivery of a handler has waited.
pub const HANDLER_OLDEST_AGE: Metric = Metric {
    name: "relaybus.handler.oldest_age",
    kind: Kind::Gauge,
    unit: "s",
    description: "How long the oldest due delivery of a handler has waited",
    attributes: &[HANDLER],
};
/// Errors that the bus caught.
pub const FAILURES: Metric = Metric {
    name: "relaybus.failures",
    kind: Kind::Counter,
    unit: "{failure}",
    description: "Errors that the bus caught",
    attributes: &[FAILURE_STAGE, ERROR_TYPE],
};

/// Every attribute of metrics and spans.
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
];

/// `relaybus` for work on the outbox, else the transport's system: `kafka`, `rabbitmq`.
pub const SYSTEM: &str = "messaging.system";
/// The event type; for sends and receives the topic or routing key.
pub const DESTINATION: &str = "messaging.destination.name";
/// `publish`, `claim`, `send`, `receive`, `process`.
pub const OPERATION_NAME: &str = "messaging.operation.name";
/// `create` for a publish, `receive` for a claim, else the operation's name.
pub const OPERATION_TYPE: &str = "messaging.operation.type";
/// The handler's id; a route's is `relaybus.transport:<transport>:<destination>`.
pub const HANDLER: &str = "messaging.consumer.group.name";
/// `handler` or `route`.
pub const DELIVERY_KIND: &str = "relaybus.delivery.kind";
/// `accepted`, `duplicate`, `ignored`, `invalid` (it can never be stored), `error`.
pub const RECEIVE_OUTCOME: &str = "relaybus.receive.outcome";
/// Where the error was caught: `claim`, `complete`, `settle`, `extend-lease`, `backlog` and more.
pub const FAILURE_STAGE: &str = "relaybus.failure.stage";
/// Only on failures: the code of the error, else its name, which is `Error` for a handler's own.
pub const ERROR_TYPE: &str = "error.type";
/// On spans: the event type.
pub const EVENT_TYPE: &str = "relaybus.event.type";
/// On the spans `send` and `process`: the event's id.
pub const MESSAGE_ID: &str = "messaging.message.id";
/// On the spans `send` and `process`: the correlation id.
pub const CONVERSATION_ID: &str = "messaging.message.conversation_id";
/// On the span `publish` of several events: how many.
pub const BATCH_COUNT: &str = "messaging.batch.message_count";
/// On the span `process`: the number of the attempt, from 1.
pub const ATTEMPT: &str = "relaybus.delivery.attempt";

/// The [`SYSTEM`] of work on the outbox.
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
