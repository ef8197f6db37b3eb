//! The manual's advice on the trace context inside a handler.

use std::sync::mpsc::{Sender, channel};

use opentelemetry::baggage::BaggageExt;
use opentelemetry::trace::{FutureExt, SpanId, TraceContextExt, TraceFlags, TracerProvider};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::propagation::BaggagePropagator;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider};
use relaybus::bus::RelayBusBuilder;
use relaybus::{MemoryStore, RelayBus, State, consumer, handlers};
use relaybus_otel::Telemetry;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::bad_day::{Invoiced, Placed, clock, pass};
use crate::spans::{caller, traced};

#[consumer(Placed, id = "charge")]
#[tracing::instrument(skip_all)]
async fn charge(_order: Placed, seen: State<Sender<Context>>) {
    tracing::info!("charging the card");
    seen.send(tracing::Span::current().context()).unwrap();
}

/// Publishes one event in the handler's context, and then one in an empty context.
#[consumer(Placed, id = "invoice", batch = 10)]
async fn invoice(_: &[Placed], bus: State<RelayBus>) {
    bus.publish_detached(Invoiced {}).await.unwrap();
    let publish = bus.publish_detached(Invoiced {});
    publish.with_context(Context::new()).await.unwrap();
}

#[consumer(Invoiced, id = "archive")]
async fn archive(_: &Invoiced, seen: State<Sender<Context>>) {
    seen.send(Context::current()).unwrap();
}

fn builder(telemetry: &Telemetry) -> RelayBusBuilder<MemoryStore> {
    RelayBus::builder(MemoryStore::new()).tracer(telemetry.tracer())
}

/// Places an order in trace 7, with baggage. Returns the contexts that the handlers saw.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn place_order(builder: RelayBusBuilder<MemoryStore>) -> Vec<Context> {
    let (sender, seen) = channel::<Context>();
    let bus = builder.clock(clock()).provide(sender).build().unwrap();
    bus.start().await.unwrap();
    let request = caller(TraceFlags::SAMPLED, "").with_baggage([KeyValue::new("tenant", "acme")]);
    let publish = bus.publish_detached(Placed {});
    publish.with_context(request).await.unwrap();
    pass(10).await;
    bus.stop().await.unwrap();
    seen.try_iter().collect()
}

#[test]
fn an_instrumented_handler_has_the_requests_trace_and_exports_its_log_events() {
    let exporter = InMemorySpanExporter::default();
    let tracers = SdkTracerProvider::builder()
        .with_simple_exporter(exporter.clone())
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(tracers.tracer("shop"));
    let filter: Targets = "info,relaybus::attempt=off,lapin=off".parse().unwrap();
    let subscriber = tracing_subscriber::registry().with(layer.with_filter(filter));
    let _default = tracing::subscriber::set_default(subscriber);

    let telemetry = Telemetry::global().tracer_provider(&tracers);
    let seen: Vec<Context> = place_order(builder(&telemetry).handlers(handlers![charge]));
    assert_eq!(seen[0].span().span_context().trace_id(), 7.into());
    drop(seen);
    let spans = exporter.get_finished_spans().unwrap();
    let span = spans.iter().find(|span| span.name == "charge").unwrap();
    assert_eq!(span.events[0].name, "charging the card");
}

#[test]
fn a_publish_in_an_empty_context_starts_a_new_trace() {
    let (telemetry, named) = traced();
    place_order(builder(&telemetry).handlers(handlers![invoice, archive]));
    let spans = named("publish invoice.created.v1");
    assert_eq!(spans[0].span_context.trace_id(), 7.into());
    assert_eq!(spans[1].parent_span_id, SpanId::INVALID);
}

#[test]
fn a_publish_in_an_empty_context_carries_no_baggage() {
    let telemetry = Telemetry::global().propagator(BaggagePropagator::new());
    let seen: Vec<Context> = place_order(builder(&telemetry).handlers(handlers![invoice, archive]));
    let without = seen.iter().filter(|context| context.baggage().is_empty());
    assert_eq!((seen.len(), without.count()), (2, 1));
}
