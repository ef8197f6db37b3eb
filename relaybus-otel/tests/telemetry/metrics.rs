//! The metrics that the OpenTelemetry SDK exports.

use opentelemetry::KeyValue;
use opentelemetry_sdk::metrics::data::{AggregatedMetrics, Metric, MetricData};
use opentelemetry_sdk::metrics::{InMemoryMetricExporter, SdkMeterProvider};
use relaybus::{DispatcherOptions, Envelope, Handler, MemoryStore, RelayBus};
use relaybus_otel::Telemetry;
use relaybus_otel::names::{self, Kind};
use relaybus_testing::fault::{FaultPlan, FaultyStore};

use crate::bad_day::{Placed, clock, live_through, pass};

pub(crate) struct Meters(SdkMeterProvider, InMemoryMetricExporter);

impl Meters {
    pub(crate) fn new() -> Self {
        let exporter = InMemoryMetricExporter::default();
        let provider = SdkMeterProvider::builder().with_periodic_exporter(exporter.clone());
        Self(provider.build(), exporter)
    }

    pub(crate) fn telemetry(&self) -> Telemetry {
        Telemetry::global().meter_provider(&self.0)
    }

    /// Returns one line per series of the metric, sorted. Checks that the kind, unit and attributes
    /// match the declaration.
    pub(crate) fn series(&self, declared: names::Metric) -> Vec<String> {
        self.1.reset();
        self.0.force_flush().unwrap();
        let batches = self.1.get_finished_metrics().unwrap();
        let scopes = batches.iter().flat_map(|batch| batch.scope_metrics());
        let mut metrics = scopes.flat_map(|scope| scope.metrics());
        let metric = metrics.find(|metric| metric.name() == declared.name);
        let mut lines = metric.map_or(Vec::new(), |metric| lines(metric, declared));
        lines.sort();
        lines
    }

    #[track_caller]
    fn has(&self, metric: names::Metric, start: &str) {
        let series = self.series(metric);
        assert!(
            series.iter().any(|line| line.starts_with(start)),
            "{series:#?}"
        );
    }
}

fn lines(metric: &Metric, declared: names::Metric) -> Vec<String> {
    assert_eq!(metric.unit(), declared.unit);
    let line = |attributes: Vec<&KeyValue>, value: String| {
        let of = |name: &&str| attributes.iter().find(|pair| pair.key.as_str() == *name);
        let known = declared.attributes.iter().filter_map(of);
        let values: Vec<_> = known.map(|pair| pair.value.as_str()).collect();
        assert_eq!(values.len(), attributes.len(), "{attributes:?}");
        format!("{}: {value}", values.join(" "))
    };
    match (declared.kind, metric.data()) {
        (Kind::Counter, AggregatedMetrics::U64(MetricData::Sum(sum))) => sum
            .data_points()
            .map(|point| line(point.attributes().collect(), point.value().to_string()))
            .collect(),
        (Kind::Gauge, AggregatedMetrics::F64(MetricData::Gauge(gauge))) => gauge
            .data_points()
            .map(|point| {
                line(
                    point.attributes().collect(),
                    format!("{:.0}", point.value()),
                )
            })
            .collect(),
        (Kind::Histogram, AggregatedMetrics::F64(MetricData::Histogram(histogram))) => histogram
            .data_points()
            .map(|point| {
                let steps = point.bucket_counts().zip(point.bounds());
                let steps = steps.filter(|(count, _)| *count > 0);
                let steps: Vec<_> = steps
                    .map(|(count, step)| format!("{count} to {step}"))
                    .collect();
                line(point.attributes().collect(), steps.join(", "))
            })
            .collect(),
        other => panic!("{other:?}"),
    }
}

fn after_a_bad_day() -> Meters {
    let meters = Meters::new();
    live_through(&meters.telemetry());
    meters
}

#[test]
fn attempts_are_counted_by_outcome() {
    let meters = after_a_bad_day();
    let attempts = [
        "relaybus invoice.created.v1 hangs process process RELAYBUS_LEASE_LOST: 1 to 30",
        "relaybus invoice.created.v1 hangs process process: 1 to 0.001",
        "relaybus order.placed.v1 flaky process process Error: 1 to 2.5",
        "relaybus order.placed.v1 flaky process process: 1 to 2.5",
        "relaybus order.placed.v1 refuses process process RELAYBUS_NON_RETRYABLE: 1 to 0.001",
    ];
    assert_eq!(meters.series(names::PROCESS_DURATION), attempts);
    let dead = "relaybus order.placed.v1 refuses RELAYBUS_NON_RETRYABLE: 1";
    assert_eq!(meters.series(names::DEAD_LETTERED), [dead]);
    let lost = "relaybus invoice.created.v1 hangs: 1";
    assert_eq!(meters.series(names::LEASE_LOST), [lost]);
    meters.has(names::RETRIED, "relaybus order.placed.v1 flaky Error: 1");
    meters.has(
        names::LATENCY,
        "relaybus invoice.created.v1 hangs handler: 1 to 0.001, 1 to 600",
    );
}

#[test]
fn store_operations_are_counted() {
    let meters = after_a_bad_day();
    let published = [
        "relaybus invoice.created.v1: 1",
        "relaybus order.placed.v1 RELAYBUS_ERROR: 1",
        "relaybus order.placed.v1: 1",
    ];
    assert_eq!(meters.series(names::PUBLISHED), published);
    for operation in [
        "relaybus publish create: 1 to",
        "relaybus order.placed.v1 publish create RELAYBUS_ERROR: 1 to",
        "relaybus claim receive:",
        "relaybus claim receive RELAYBUS_ERROR:",
    ] {
        meters.has(names::OPERATION_DURATION, operation);
    }
    meters.has(names::CLAIM_DELIVERIES, "relaybus claim receive:");
    meters.has(names::CLAIM_LANES, "relaybus claim receive:");
    meters.has(names::FAILURES, "backlog RELAYBUS_ERROR: 10");
}

#[test]
fn sends_and_receives_are_counted() {
    let meters = after_a_bad_day();
    meters.has(names::SENT, "broker orders send send RELAYBUS_");
    meters.has(names::SENT, "broker orders send send: 1");
    meters.has(
        names::CONSUMED,
        "broker orders receive receive duplicate: 1",
    );
    meters.has(names::INVALID, "broker orders RELAYBUS_INVALID_ENVELOPE: 1");
    meters.has(names::OPERATION_DURATION, "broker orders send send: 1 to");
    meters.has(
        names::OPERATION_DURATION,
        "broker orders receive receive: 1 to",
    );
    meters.has(
        names::LATENCY,
        "relaybus order.placed.v1 relaybus.transport:broker:orders route:",
    );
}

#[tokio::test(start_paused = true)]
async fn backlog_gauges_are_exported_only_while_the_backlog_size_is_known() {
    let meters = Meters::new();
    let gauges = || {
        let gauges = names::METRICS
            .iter()
            .filter(|metric| metric.kind == Kind::Gauge)
            .filter(|metric| !metric.name.starts_with("relaybus.worker."));
        gauges
            .flat_map(|metric| meters.series(*metric))
            .collect::<Vec<_>>()
    };
    let bus = RelayBus::builder(FaultyStore::new(MemoryStore::new(), FaultPlan::new()))
        .clock(clock())
        .observer(meters.telemetry().observer())
        .backlog_interval("30s")
        .dispatcher(DispatcherOptions::default().enabled(false))
        .handler(Handler::new("ship", |_: Envelope<Placed>, _| async {}))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Placed {}).await.unwrap();
    bus.publish_detached(Placed {}).delay("31s").await.unwrap();
    assert_eq!(gauges(), [""; 0]);
    pass(35).await;
    assert_eq!(
        gauges(),
        [
            ": 2", ": 30", "ship: 1", "ship: 30", "ship: 0", ": 0", "ship: 0"
        ]
    );
    bus.drain().await.unwrap();
    pass(30).await;
    assert_eq!(
        gauges(),
        [
            ": 0", ": 0", "ship: 0", "ship: 0", "ship: 0", ": 0", "ship: 0"
        ]
    );

    bus.store()
        .faults()
        .replace_plan(FaultPlan::new().seeded(1).fail(1.0));
    pass(30).await;
    assert_eq!(gauges(), [""; 0]);
    meters.has(names::WORKER_PROBLEMS, "transport: 0");
    bus.store().faults().replace_plan(FaultPlan::new());
    pass(30).await;
    assert_eq!(meters.series(names::PENDING), [": 0"]);

    bus.stop().await.unwrap();
    assert_eq!(meters.series(names::WORKER_PROBLEMS), [""; 0]);
    assert_eq!(gauges(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_rate_limit_gauge_counts_only_active_rate_limits() {
    let meters = Meters::new();
    let limit = async |_: Envelope<Placed>, _| -> relaybus::Result {
        Err(relaybus::Error::rate_limited(
            std::time::Duration::from_secs(50),
        ))
    };
    let bus = RelayBus::builder(MemoryStore::new())
        .clock(clock())
        .observer(meters.telemetry().observer())
        .backlog_interval("30s")
        .dispatcher(DispatcherOptions::default().enabled(false))
        .handler(Handler::new("ship", limit))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Placed {}).await.unwrap();
    bus.drain().await.unwrap();
    pass(35).await;
    assert_eq!(meters.series(names::HANDLER_RATE_LIMITS), ["ship: 1"]);
    pass(30).await;
    assert_eq!(meters.series(names::HANDLER_RATE_LIMITS), ["ship: 0"]);
    bus.stop().await.unwrap();
}
