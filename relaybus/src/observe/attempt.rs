//! The fields that describe an attempt. Its tracing span, log lines and observer reports all use the same fields.

use std::fmt;

use crate::event::{Envelope, HandlerId, RawPayload};
use crate::store::DeliveryId;
use crate::text::Escaped;

/// Identifies one attempt to handle an event. The bus passes it to observer hooks as part of their reports.
///
/// The attempt's tracing span and log lines carry the same information in the fields `handler`, `event_type`,
/// `event_id`, `key`, `attempt` and `correlation_id`. Log lines also have the event's `trace_id`, if there is one.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct AttemptInfo<'a> {
    /// The id of the handler, or of the route that sends the event to a broker.
    pub handler: &'a HandlerId,
    /// The event, including its id, type, ordering key, correlation id and headers.
    pub event: &'a Envelope<RawPayload>,
    /// The attempt number, starting at 1.
    pub number: u32,
}

impl<'a> AttemptInfo<'a> {
    pub(crate) fn new(
        handler: &'a HandlerId,
        event: &'a Envelope<RawPayload>,
        number: u32,
    ) -> Self {
        Self {
            handler,
            event,
            number,
        }
    }

    /// Whether the attempt belongs to a route, which sends the event to a broker.
    #[must_use]
    pub fn is_route(&self) -> bool {
        self.handler.is_route()
    }

    /// The id of the delivery.
    #[must_use]
    pub fn delivery_id(&self) -> DeliveryId {
        DeliveryId::new(self.handler.clone(), self.event.id.clone())
    }

    /// The span of the attempt. Where nobody wants it, nothing is formatted or allocated.
    pub(crate) fn span(&self) -> tracing::Span {
        tracing::info_span!(
            target: "relaybus::attempt",
            "attempt",
            handler = %Escaped(&self.handler),
            event_type = %Escaped(&self.event.event_type),
            event_id = %Escaped(&self.event.id),
            key = self.event.key.as_ref().map(Escaped).map(tracing::field::display),
            attempt = self.number,
            correlation_id = %Escaped(&self.event.correlation_id),
        )
    }
}

impl fmt::Debug for AttemptInfo<'_> {
    /// Omits the payload, because reports are often written to logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AttemptInfo")
            .field("handler", &self.handler)
            .field("event_type", &self.event.event_type)
            .field("event_id", &self.event.id)
            .field("key", &self.event.key)
            .field("number", &self.number)
            .field("correlation_id", &self.event.correlation_id)
            .finish_non_exhaustive()
    }
}

/// Logs a line about an attempt. The line repeats the fields of the attempt's span, which may be filtered out, and adds
/// the trace id. The span omits that id, so that a successful attempt does not parse a header.
macro_rules! log_attempt {
    ($level:ident, $attempt:expr, $($more:tt)+) => {{
        let attempt: $crate::observe::AttemptInfo<'_> = $attempt;
        tracing::$level!(
            handler = %$crate::text::Escaped(&attempt.handler),
            event_type = %$crate::text::Escaped(&attempt.event.event_type),
            event_id = %$crate::text::Escaped(&attempt.event.id),
            key = attempt.event.key.as_ref().map($crate::text::Escaped).map(tracing::field::display),
            attempt = attempt.number,
            correlation_id = %$crate::text::Escaped(&attempt.event.correlation_id),
            trace_id = $crate::trace::logged_id(attempt.event),
            $($more)+
        );
    }};
}

pub(crate) use log_attempt;
