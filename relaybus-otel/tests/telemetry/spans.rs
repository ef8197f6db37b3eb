//! Spans of failed operations, and trace contexts that come from other services.

use opentelemetry::baggage::BaggageExt;
use opentelemetry::trace::{FutureExt, SpanContext, SpanId, Status, TraceContextExt, TraceFlags};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::propagation::BaggagePropagator;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use relaybus::{Envelope, Event, Handler, MemoryStore, RelayBus};
use relaybus_otel::{Telemetry, names};

use crate::bad_day::{Placed, live_through};

pub(crate) fn traced() -> (Telemetry, impl Fn(&str) -> Vec<SpanData>) {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone());
    let named = move |name: &str| {
        let spans = exporter.get_finished_spans().unwrap().into_iter();
        spans.filter(|span| span.name == name).collect()
    };
    (
        Telemetry::global().tracer_provider(&provider.build()),
        named,
    )
}

pub(crate) fn attribute(span: &SpanData, name: &str) -> String {
    let pair = span
        .attributes
        .iter()
        .find(|pair| pair.key.as_str() == name);
    pair.map_or("-".to_owned(), |pair| pair.value.to_string())
}

/// Publishes and handles an event inside `caller`. Returns the trace context that the handler saw.
#[tokio::main(flavor = "current_thread")]
async fn handle(telemetry: &Telemetry, caller: Context, headers: &[(&str, &str)]) -> Context {
    let (tell, seen) = std::sync::mpsc::channel();
    let handler = Handler::new("ship", move |_: Envelope<Placed>, _| {
        let tell = tell.clone();
        async move {
            tokio::task::yield_now().await;
            tell.send(Context::current()).unwrap();
        }
    });
    let bus = RelayBus::builder(MemoryStore::new()).tracer(telemetry.tracer());
    let bus = bus.handler(handler).build().unwrap();
    let work = async {
        let mut publish = bus.publish_detached(Placed {});
        for (name, value) in headers {
            publish = publish.header(*name, *value);
        }
        publish.await.unwrap();
        bus.drain().await.unwrap();
    };
    work.with_context(caller).await;
    seen.try_recv().unwrap()
}

pub(crate) fn caller(flags: TraceFlags, state: &str) -> Context {
    let span = SpanContext::new(7.into(), 8.into(), flags, true, state.parse().unwrap());
    Context::new().with_remote_span_context(span)
}

#[test]
fn each_attempt_span_is_a_child_of_the_publish_span_and_records_its_error() {
    let (telemetry, named) = traced();
    live_through(&telemetry);
    let publish = &named("publish")[0];
    assert_eq!(attribute(publish, names::BATCH_COUNT), "2");
    assert_eq!(attribute(publish, names::DESTINATION), "-");
    let (attempts, sends) = (named("process order.placed.v1"), named("send orders"));
    let told = |span| {
        [names::HANDLER, names::ATTEMPT, names::ERROR_TYPE]
            .map(|name| attribute(span, name))
            .join(" ")
    };
    let told: Vec<_> = attempts.iter().map(told).collect();
    assert_eq!(
        told,
        [
            "refuses 1 RELAYBUS_NON_RETRYABLE",
            "flaky 1 Error",
            "flaky 2 -"
        ]
    );
    assert_eq!(
        attempts[1].status,
        Status::error("the bank does not answer")
    );
    assert_eq!(attempts[1].events[0].name, "exception");
    assert_eq!(attempts[2].status, Status::Unset);
    assert_eq!(sends.len(), 2);
    for span in attempts.iter().chain(&sends) {
        assert_eq!(span.parent_span_id, publish.span_context.span_id());
        assert_eq!(span.links[0].span_context.span_id(), span.parent_span_id);
    }
}

#[test]
fn the_callers_trace_state_and_sampling_decision_reach_the_handler() {
    let (telemetry, named) = traced();
    let seen = handle(&telemetry, caller(TraceFlags::NOT_SAMPLED, "a=1,b=2"), &[]);
    assert_eq!(seen.span().span_context().trace_id(), 7.into());
    assert_eq!(seen.span().span_context().trace_state().header(), "a=1,b=2");
    assert_eq!(named("process order.placed.v1"), []);
}

#[test]
fn an_invalid_traceparent_starts_a_new_trace() {
    for parent in ["", "00-é-ü-01", &"0-".repeat(5_000)] {
        let (telemetry, named) = traced();
        let _outlives_the_span = handle(
            &telemetry,
            caller(TraceFlags::SAMPLED, ""),
            &[("traceparent", parent)],
        );
        let span = &named("process order.placed.v1")[0];
        assert_eq!(
            (span.parent_span_id, span.links.len()),
            (SpanId::INVALID, 0)
        );
    }
}

#[test]
fn an_invalid_tracestate_breaks_neither_the_publish_nor_the_trace() {
    let (telemetry, _) = traced();
    let seen = handle(&telemetry, caller(TraceFlags::SAMPLED, "a=\0"), &[]);
    assert_eq!(seen.span().span_context().trace_id(), 7.into());
    let parent = format!("00-{:032}-{:016}-01", 9, 9);
    let headers = [("traceparent", &*parent), ("tracestate", "É,,=")];
    let seen = handle(&telemetry, Context::new(), &headers);
    assert_eq!(seen.span().span_context().trace_id(), 9.into());
}

#[test]
fn opentelemetry_baggage_reaches_handlers_if_a_baggage_propagator_is_configured() {
    let caller = Context::new().with_baggage([KeyValue::new("tenant", "acme")]);
    let (telemetry, _) = traced();
    assert!(handle(&telemetry, caller.clone(), &[]).baggage().is_empty());
    let seen = handle(&telemetry.propagator(BaggagePropagator::new()), caller, &[]);
    assert_eq!(seen.baggage().get("tenant").unwrap().as_str(), "acme");
}

#[test]
fn a_dropped_span_is_recorded_as_cancelled() {
    let (telemetry, named) = traced();
    drop(telemetry.tracer().publish(&[Placed::TYPE]));
    let span = &named("publish order.placed.v1")[0];
    assert_eq!(attribute(span, names::ERROR_TYPE), "cancelled");
}

#[test]
fn events_get_no_trace_headers_without_a_tracer_provider() {
    let span = Telemetry::global().tracer().publish(&[Placed::TYPE]);
    assert_eq!(span.headers(), []);
}
