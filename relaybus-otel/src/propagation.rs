//! A context on its way through the headers of an event.

use opentelemetry::Context;
use opentelemetry::propagation::text_map_propagator::FieldIter;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId};
use relaybus::event::Headers;
use relaybus::trace::{TRACEPARENT, TRACESTATE, TraceContext};

/// W3C Trace Context. OpenTelemetry has it only in its SDK, and its global propagator does nothing
/// until it is set.
#[derive(Debug)]
pub(crate) struct W3c([String; 2]);

impl W3c {
    pub(crate) fn new() -> Self {
        Self([TRACEPARENT, TRACESTATE].map(str::to_owned))
    }
}

impl TextMapPropagator for W3c {
    fn inject_context(&self, context: &Context, headers: &mut dyn Injector) {
        let span = context.span();
        let span = span.span_context();
        if !span.is_valid() {
            return;
        }
        let (trace, parent, flags) = (span.trace_id(), span.span_id(), u8::from(span.is_sampled()));
        headers.set(TRACEPARENT, format!("00-{trace}-{parent}-{flags:02x}"));
        let state = span.trace_state().header();
        if !state.is_empty() {
            headers.set(TRACESTATE, state);
        }
    }

    fn extract_with_context(&self, context: &Context, headers: &dyn Extractor) -> Context {
        match remote_span(headers) {
            Some(span) => context.with_remote_span_context(span),
            None => context.clone(),
        }
    }

    fn fields(&self) -> FieldIter<'_> {
        FieldIter::new(&self.0)
    }
}

fn remote_span(headers: &dyn Extractor) -> Option<SpanContext> {
    let parent = TraceContext::parse(headers.get(TRACEPARENT)?, None)?;
    let state = headers.get(TRACESTATE).and_then(|state| state.parse().ok());
    Some(SpanContext::new(
        TraceId::from_hex(&parent.trace_id).ok()?,
        SpanId::from_hex(&parent.parent_id).ok()?,
        TraceFlags::default().with_sampled(parent.is_sampled()),
        true,
        state.unwrap_or_default(),
    ))
}

/// The headers that an event came with.
pub(crate) struct Incoming<'a>(pub(crate) &'a Headers);

impl Extractor for Incoming<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name).collect()
    }
}

/// The headers that an event gets.
#[derive(Default)]
pub(crate) struct Outgoing(pub(crate) Vec<(String, String)>);

impl Injector for Outgoing {
    fn set(&mut self, name: &str, value: String) {
        // The bus refuses NUL, and what a stranger's request had in its context must fail no publish.
        if !name.contains('\0') && !value.contains('\0') {
            self.0.push((name.to_owned(), value));
        }
    }
}
