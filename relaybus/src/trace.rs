//! Distributed tracing: the [`Tracer`] hooks, and the W3C trace context that an event carries in its headers.

use std::fmt;

use crate::error::Error;
use crate::event::{Envelope, EventType, HandlerId, Headers, RawPayload};
use crate::panics::guarded_sync;

/// The name of the W3C `traceparent` header.
pub const TRACEPARENT: &str = "traceparent";
/// The name of the W3C `tracestate` header.
pub const TRACESTATE: &str = "tracestate";

/// A W3C trace context, which identifies the trace and span in which an event was published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace id, as 32 lower-case hexadecimal digits.
    pub trace_id: String,
    /// The id of the parent span, as 16 lower-case hexadecimal digits.
    pub parent_id: String,
    /// The trace flags. Bit 0 is set if the trace is sampled.
    pub flags: u8,
    /// The vendor-specific `tracestate` value, as received.
    pub state: Option<String>,
}

impl TraceContext {
    /// Parses a `traceparent` header (W3C Trace Context, section 3.2). Returns `None` if the header is invalid.
    ///
    /// ```
    /// use relaybus::trace::TraceContext;
    /// let text = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    /// let context = TraceContext::parse(text, None).unwrap();
    /// assert!(context.is_sampled());
    /// assert_eq!(context.to_string(), text);
    /// ```
    #[must_use]
    pub fn parse(traceparent: &str, tracestate: Option<&str>) -> Option<Self> {
        let mut parts = traceparent.trim().split('-');
        let (version, trace_id, parent_id, flags) =
            (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let hex = |text: &str, length: usize| {
            text.len() == length && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
        };
        let zero = |text: &str| text.bytes().all(|b| b == b'0');
        let valid = hex(version, 2)
            && version != "ff"
            // Version 00 has exactly four fields; a later version may add some.
            && (version != "00" || parts.next().is_none())
            && hex(trace_id, 32)
            && !zero(trace_id)
            && hex(parent_id, 16)
            && !zero(parent_id)
            && hex(flags, 2);
        if !valid {
            return None;
        }
        Some(Self {
            trace_id: trace_id.to_owned(),
            parent_id: parent_id.to_owned(),
            flags: u8::from_str_radix(flags, 16).ok()?,
            state: tracestate
                .filter(|state| !state.is_empty())
                .map(str::to_owned),
        })
    }

    /// Whether the trace is sampled.
    #[must_use]
    pub fn is_sampled(&self) -> bool {
        self.flags & 1 == 1
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "00-{}-{}-{:02x}",
            self.trace_id, self.parent_id, self.flags
        )
    }
}

/// Reads the trace context from an event's headers. Returns `None` if they have no valid `traceparent` header.
#[must_use]
pub fn trace_context_of(headers: &Headers) -> Option<TraceContext> {
    TraceContext::parse(headers.get(TRACEPARENT)?, headers.get(TRACESTATE))
}

/// Creates tracing spans for publishing events, sending them to a broker and handling them.
pub trait Tracer: Send + Sync + 'static {
    /// Starts a span for publishing events of these types. The span's headers are stored with the events. Headers that
    /// the publisher sets take precedence.
    fn publish(&self, event_types: &[EventType]) -> Box<dyn TraceSpan>;

    /// Starts a span for a route sending an event to a messaging system such as `kafka`. In the outgoing message, the
    /// span's headers replace stored headers with the same names.
    fn send(
        &self,
        system: &str,
        destination: &str,
        event: &Envelope<RawPayload>,
    ) -> Box<dyn TraceSpan>;

    /// Starts a span for one attempt of a handler.
    fn process(
        &self,
        handler: &HandlerId,
        attempt: u32,
        event: &Envelope<RawPayload>,
    ) -> Box<dyn TraceSpan>;
}

/// A span that a [`Tracer`] started. Dropping it without calling [`TraceSpan::finish`] ends it as cancelled.
pub trait TraceSpan: Send + Sync {
    /// Returns the headers that propagate this span's context.
    fn headers(&self) -> Vec<(String, String)>;

    /// Calls `poll` with this span as the current span. The bus polls the handler this way, so spans that the handler
    /// starts belong to the same trace.
    fn in_scope(&self, poll: &mut dyn FnMut());

    /// Ends the span. `error` is set if the traced operation failed.
    fn finish(self: Box<Self>, error: Option<&Error>);
}

/// The `trace_id` field of a log line. It needs no escaping, because a valid trace id has only hexadecimal digits.
pub(crate) fn logged_id(event: &Envelope) -> Option<tracing::field::DisplayValue<String>> {
    trace_context_of(&event.headers).map(|context| tracing::field::display(context.trace_id))
}

/// Ends a span. The traced operation has already finished, so a panic in the tracer is ignored.
pub(crate) fn finish(span: Option<Box<dyn TraceSpan>>, error: Option<&Error>) {
    let finish = |span: Box<dyn TraceSpan>| {
        guarded_sync(|| {
            span.finish(error);
            Ok(())
        })
    };
    drop(span.map(finish));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traceparent_that_violates_the_w3c_format_is_rejected() {
        let good = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        assert!(TraceContext::parse(good, None).is_some());
        assert!(
            TraceContext::parse(
                &good.replace("00-0", "01-0").replace("-01", "-01-extra"),
                None
            )
            .is_some()
        );
        for bad in [
            "",
            "00",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-extra",
            "00-0af7651916cd43dd8448eb211c80319-b7ad6b7169203331-01",
        ] {
            assert_eq!(TraceContext::parse(bad, None), None, "{bad}");
        }
    }

    #[test]
    fn the_trace_context_is_read_from_headers() {
        let headers = Headers::new([
            (
                TRACEPARENT,
                "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00",
            ),
            (TRACESTATE, "a=1"),
        ])
        .unwrap();
        let context = trace_context_of(&headers).unwrap();
        assert_eq!(
            (context.is_sampled(), context.state.as_deref()),
            (false, Some("a=1"))
        );
    }
}
