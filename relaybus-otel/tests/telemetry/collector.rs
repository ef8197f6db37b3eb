//! OTLP export to a real collector: every metric, and one trace through two outboxes and RabbitMQ.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{MetricExporter, SpanExporter, WithExportConfig};
use opentelemetry_sdk::{metrics::SdkMeterProvider, trace::SdkTracerProvider};
use relaybus::{Envelope, Handler, HandlerContext, RelayBus, Route};
use relaybus_otel::{Telemetry, names};
use relaybus_servers::{Collector, Folder, rabbitmq};
use relaybus_stores::SqliteStore;
use relaybus_testing::Recorder;
use relaybus_transports::rabbitmq::RabbitMqTransport;
use serde_json::Value;
use tracing::{Instrument, info_span};
use tracing_subscriber::{filter::Targets, prelude::*};

use crate::bad_day::{Invoiced, Placed, clock, live_through_and, pass};

#[test]
fn every_metric_reaches_the_collector() {
    let collector = Collector::start().unwrap();
    let exporter = MetricExporter::builder()
        .with_http()
        .with_endpoint(collector.url("metrics"));
    let meters = SdkMeterProvider::builder()
        .with_periodic_exporter(exporter.build().unwrap())
        .build();
    let telemetry = Telemetry::global().meter_provider(&meters);
    keep_failing(&telemetry);
    live_through_and(&telemetry, || meters.force_flush().unwrap());
    let metrics = received(&collector, ["resourceMetrics", "scopeMetrics", "metrics"]);
    let arrived = metrics
        .iter()
        .map(|metric| (text(&metric["name"]), text(&metric["unit"])));
    let declared = names::METRICS
        .iter()
        .map(|metric| (metric.name, metric.unit));
    assert_eq!(BTreeSet::from_iter(arrived), BTreeSet::from_iter(declared));
}

/// Lets one delivery fail more than ten times.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn keep_failing(telemetry: &Telemetry) {
    let fails = async |_: Envelope<Placed>, _| Err::<(), _>("the bank does not answer");
    let builder = RelayBus::builder(relaybus::MemoryStore::new()).clock(clock());
    let builder = builder.observer(telemetry.observer());
    let bus = builder
        .handler(Handler::new("fails", fails))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Placed {}).await.unwrap();
    pass(600).await;
    bus.stop().await.unwrap();
}

#[test]
fn one_trace_runs_from_the_request_to_the_last_handler() {
    let broker = rabbitmq::SERVICE.shared().unwrap();
    let collector = Collector::start().unwrap();
    let exporter = SpanExporter::builder()
        .with_http()
        .with_endpoint(collector.url("traces"));
    let tracers = SdkTracerProvider::builder()
        .with_batch_exporter(exporter.build().unwrap())
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(tracers.tracer("shop"));
    let filter: Targets = "info,relaybus::attempt=off,lapin=off".parse().unwrap();
    let subscriber = tracing_subscriber::registry().with(layer.with_filter(filter));
    tracing::subscriber::set_global_default(subscriber).unwrap();
    place_an_order(&Telemetry::global().tracer_provider(&tracers), &broker);
    tracers.force_flush().unwrap();

    let spans = received(&collector, ["resourceSpans", "scopeSpans", "spans"]);
    let request = spans.iter().find(|span| span["name"] == "POST /orders");
    let child = |parent: &&Value| {
        spans
            .iter()
            .find(|span| span["parentSpanId"] == parent["spanId"])
    };
    let chain: Vec<_> = std::iter::successors(request, child).collect();
    // Kinds: 1 is internal, 4 a producer, 5 a consumer.
    let expected = [
        "POST /orders: 1 - - - -",
        "publish order.placed.v1: 4 relaybus create - -",
        "send orders.placed: 4 rabbitmq send - order-1",
        "process order.placed.v1: 5 relaybus process bill order-1",
        "write the invoice: 1 - - - -",
        "publish invoice.created.v1: 4 relaybus create - -",
        "process invoice.created.v1: 5 relaybus process mail order-1",
    ];
    assert_eq!(chain.into_iter().map(line).collect::<Vec<_>>(), expected);
    let traces: BTreeSet<_> = spans.iter().map(|span| text(&span["traceId"])).collect();
    assert_eq!(traces.len(), 1, "{spans:#?}");
}

#[tokio::main(worker_threads = 2)]
async fn place_an_order(telemetry: &Telemetry, broker: &str) {
    let folder = Folder::new("trace").unwrap();
    let own = format!("trace-{}", std::process::id());
    let service = async |name: &str| {
        // The transport's name deliberately differs from its messaging system, `rabbitmq`.
        let transport = RabbitMqTransport::builder(broker)
            .name("broker")
            .exchange(&own)
            .group(format!("{own}-{name}"));
        RelayBus::builder(SqliteStore::open(folder.path().join(name)).await.unwrap())
            .tracer(telemetry.tracer())
            .transport(Arc::new(transport.build().unwrap()))
    };
    let mails = Recorder::<Invoiced>::new();
    let billing = service("billing")
        .await
        .receive_from("broker", ["orders.*"])
        .handler(Handler::new("bill", bill))
        .handler(Handler::new("mail", mails.handler()))
        .build()
        .unwrap();
    let route = Route::to("broker", "orders.placed").event::<Placed>();
    let orders = service("orders")
        .await
        .source("shop")
        .route(route)
        .build()
        .unwrap();
    billing.start().await.unwrap();
    orders.start().await.unwrap();
    let request = orders.transaction(async |tx| orders.publish(tx, Placed {}).id("order-1").await);
    request
        .into_future()
        .instrument(info_span!("POST /orders"))
        .await
        .unwrap();
    tokio::time::timeout(Duration::from_secs(120), mails.wait_for(1))
        .await
        .unwrap();
    orders.stop().await.unwrap();
    billing.stop().await.unwrap();
}

async fn bill(_: Envelope<Placed>, context: HandlerContext) -> relaybus::Result {
    let bus = context.state::<RelayBus>()?;
    let write = async { bus.publish_detached(Invoiced {}).await.map(drop) };
    write.instrument(info_span!("write the invoice")).await
}

/// Follows `path` through the nested arrays of every received batch, and returns the innermost
/// items.
fn received(collector: &Collector, path: [&str; 3]) -> Vec<Value> {
    let batches = collector.received();
    let batches = batches
        .lines()
        .map(|line| serde_json::from_str(line).unwrap());
    path.iter()
        .fold(batches.collect(), |values: Vec<Value>, name| {
            values
                .iter()
                .flat_map(|value| value[name].as_array().unwrap().clone())
                .collect()
        })
}

fn line(span: &Value) -> String {
    let attribute = |name: &str| {
        let mut pairs = span["attributes"].as_array().into_iter().flatten();
        let pair = pairs.find(|pair| pair["key"] == name);
        pair.map_or("-", |pair| text(&pair["value"]["stringValue"]))
    };
    let shown = [
        names::SYSTEM,
        names::OPERATION_TYPE,
        names::HANDLER,
        names::CONVERSATION_ID,
    ];
    format!(
        "{}: {} {}",
        text(&span["name"]),
        span["kind"],
        shown.map(attribute).join(" ")
    )
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
