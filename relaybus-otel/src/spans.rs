//! The tracer: spans around publishing, sending and handling, joined by the headers of the event.

use std::sync::Arc;

use opentelemetry::global::BoxedTracer;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{Link, SpanBuilder, SpanKind, Status, TraceContextExt};
use opentelemetry::{Context, KeyValue};
use relaybus::event::EventType;
use relaybus::observe::ErrorInfo;
use relaybus::registry::HandlerId;
use relaybus::trace::{TraceSpan, Tracer};
use relaybus::{Envelope, Error};

use crate::attributes::{Shape, error_type, only_type, text};
use crate::names::{self, OUTBOX, Operation};
use crate::propagation::{Incoming, Outgoing};

/// The type of error of a span whose work was dropped.
const CANCELLED: &str = "cancelled";

#[derive(Clone, Debug)]
pub(crate) struct Spans {
    pub(crate) tracer: Arc<BoxedTracer>,
    pub(crate) propagator: Arc<dyn TextMapPropagator + Send + Sync>,
}

impl Tracer for Spans {
    fn publish(&self, event_types: &[EventType]) -> Box<dyn TraceSpan> {
        let event_type = only_type(event_types);
        let mut attributes = Shape::Operation(Operation::Publish)
            .of(OUTBOX, event_type)
            .to_vec();
        if !event_type.is_empty() {
            attributes.push(text(names::EVENT_TYPE, event_type));
        }
        if event_types.len() > 1 {
            attributes.push(KeyValue::new(names::BATCH_COUNT, event_types.len() as i64));
        }
        let span = named(Operation::Publish, event_type).with_kind(SpanKind::Producer);
        self.start(span.with_attributes(attributes), &Context::current())
    }

    fn send(&self, system: &str, destination: &str, event: &Envelope) -> Box<dyn TraceSpan> {
        let attributes = Shape::Operation(Operation::Send).of(system, destination);
        let span = named(Operation::Send, destination).with_kind(SpanKind::Producer);
        self.follow(event, span, attributes.to_vec())
    }

    fn process(&self, handler: &HandlerId, attempt: u32, event: &Envelope) -> Box<dyn TraceSpan> {
        let event_type = event.event_type.as_str();
        let mut attributes = Shape::Processed.of(handler.as_str(), event_type).to_vec();
        attributes.push(KeyValue::new(names::ATTEMPT, i64::from(attempt)));
        let span = named(Operation::Process, event_type).with_kind(SpanKind::Consumer);
        self.follow(event, span, attributes)
    }
}

fn named(operation: Operation, destination: &str) -> SpanBuilder {
    match destination {
        "" => SpanBuilder::from_name(operation.name()),
        _ => SpanBuilder::from_name(format!("{} {destination}", operation.name())),
    }
}

impl Spans {
    /// Starts a child of the span that `event` carries. The conventions want that as a link too.
    fn follow(
        &self,
        event: &Envelope,
        span: SpanBuilder,
        mut attributes: Vec<KeyValue>,
    ) -> Box<dyn TraceSpan> {
        attributes.extend([
            text(names::EVENT_TYPE, event.event_type.as_str()),
            text(names::MESSAGE_ID, event.id.as_str()),
            KeyValue::new(names::CONVERSATION_ID, event.correlation_id.clone()),
        ]);
        // Not the current context: whoever runs the dispatcher has nothing to do with this event.
        let parent = self
            .propagator
            .extract_with_context(&Context::new(), &Incoming(&event.headers));
        let link = Link::with_context(parent.span().span_context().clone());
        self.start(
            span.with_attributes(attributes).with_links(vec![link]),
            &parent,
        )
    }

    fn start(&self, span: SpanBuilder, parent: &Context) -> Box<dyn TraceSpan> {
        Box::new(Open {
            context: parent.with_span(span.start_with_context(&*self.tracer, parent)),
            propagator: self.propagator.clone(),
            is_finished: false,
        })
    }
}

/// A span that ends with this value, also where a task of the handler still has its context.
struct Open {
    context: Context,
    propagator: Arc<dyn TextMapPropagator + Send + Sync>,
    is_finished: bool,
}

impl TraceSpan for Open {
    fn headers(&self) -> Vec<(String, String)> {
        let mut headers = Outgoing::default();
        self.propagator.inject_context(&self.context, &mut headers);
        headers.0
    }

    fn in_scope(&self, poll: &mut dyn FnMut()) {
        let _current = self.context.clone().attach();
        poll();
    }

    fn finish(mut self: Box<Self>, error: Option<&Error>) {
        self.is_finished = true;
        let span = self.context.span();
        let Some(error) = error.filter(|_| span.is_recording()).map(ErrorInfo::of) else {
            return;
        };
        match error_type(&error) {
            // A request to wait is not a failure. The span event explains why another attempt follows.
            "RELAYBUS_POSTPONED" => span.add_event("postponed", Vec::new()),
            "RELAYBUS_RATE_LIMITED" => span.add_event("rate_limited", Vec::new()),
            kind => {
                let exception = vec![
                    text("exception.type", kind),
                    text("exception.message", &error.message),
                ];
                span.add_event("exception", exception);
                span.set_attribute(text(names::ERROR_TYPE, kind));
                span.set_status(Status::error(error.message));
            }
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let span = self.context.span();
        if !self.is_finished {
            span.set_attribute(KeyValue::new(names::ERROR_TYPE, CANCELLED));
            span.set_status(Status::error(CANCELLED));
        }
        span.end();
    }
}
