//! `--metrics`: a real Prometheus scrapes the running quickstart, and answers the queries of the
//! dashboard and the rules that `relaybus-otel` ships.

use std::path::Path;

use axum::{Router, routing::get};
use opentelemetry_prometheus::ResourceSelector;
use opentelemetry_sdk::{Resource, metrics::SdkMeterProvider};
use prometheus::{Registry, TextEncoder};
use relaybus::{Envelope, Handler, MemoryStore, RelayBus};
use relaybus_otel::Telemetry;
use relaybus_servers::{Process, free_port, prometheus::Prometheus};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::Folder;

#[path = "../../../../relaybus-otel/tests/telemetry/bad_day.rs"]
mod bad_day;

const SHIPPED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../relaybus-otel/dashboards"
);
/// The panels that need data from a second service, because the quickstart has no broker and its store never fails.
const SECOND_SERVICE_PANELS: [&str; 5] = [
    "Failures by stage",
    "Lost leases",
    "Sends by destination",
    "Received",
    "Invalid messages",
];

#[test]
fn prometheus_answers_every_query_of_the_dashboard() {
    let (folder, runtime) = (Folder::new("metrics"), Runtime::new().unwrap());
    let (meters, second) = runtime.block_on(second_service());
    let telemetry = Telemetry::global().meter_provider(&meters);
    bad_day::live_through(&telemetry);
    keep_failing(&telemetry);
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let rules = Path::new(SHIPPED).join("relaybus.rules.yml");
    let mut prometheus = Prometheus::start(&[&address, &second], &rules).unwrap();
    let mut has_data = |query: &str| prometheus.wait_for(query).unwrap();

    // `rate()` needs a counter to increase between two scrapes.
    has_data("relaybus_lease_lost_total");
    bad_day::live_through(&telemetry);
    let quickstart = folder.quickstart(&["--metrics", &address, "--times", "200"]);
    let _running = Process::start(quickstart, &folder.0).unwrap();

    let queries = queries();
    assert_eq!(queries.len(), 32);
    for query in queries {
        // Both comparisons are false for NaN. The `max` queries may return 0, because a backlog can be empty.
        let test = if query.starts_with("max") { ">=" } else { ">" };
        has_data(&format!("({query}) {test} 0"));
    }
    has_data(
        r#"ALERTS{alertname="RelayBusDeadLetters", service_name="quickstart", messaging_consumer_group_name="archive"}"#,
    );
    has_data(r#"ALERTS{alertname="RelayBusLeaseLost", service_name="second"}"#);
    // The alert rules' own tests use synthetic series, so check here that the metrics in the rules really exist.
    let rules = std::fs::read_to_string(rules).unwrap();
    has_data(r#"relaybus_failures_total{relaybus_failure_stage!=""}"#);
    let words = rules.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words
        .filter(|word| word.starts_with("relaybus_") || *word == "target_info")
        .filter(|word| !["relaybus_failure_stage", "relaybus_problem_kind"].contains(word))
        .for_each(has_data);
}

/// Makes one delivery fail more than ten times, in virtual time.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn keep_failing(telemetry: &Telemetry) {
    let fails = async |_: Envelope<bad_day::Placed>, _| Err::<(), _>("the bank does not answer");
    let bus = RelayBus::builder(MemoryStore::new())
        .clock(bad_day::clock())
        .observer(telemetry.observer())
        .handler(Handler::new("fails", fails))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(bad_day::Placed {}).await.unwrap();
    bad_day::pass(3_600).await;
    bus.stop().await.unwrap();
}

/// Returns the queries of the dashboard's panels and annotation, with Grafana's variables substituted.
fn queries() -> Vec<String> {
    let text = std::fs::read(Path::new(SHIPPED).join("relaybus.json")).unwrap();
    let dashboard: Value = serde_json::from_slice(&text).unwrap();
    let filled = |target: &Value, service| {
        let query = target["expr"].as_str().unwrap();
        query
            .replace("$service", service)
            .replace("$__rate_interval", "10m")
    };
    let mut queries = vec![filled(&dashboard["annotations"]["list"][0], "quickstart")];
    for panel in dashboard["panels"].as_array().unwrap() {
        let is_second = SECOND_SERVICE_PANELS.contains(&panel["title"].as_str().unwrap());
        let service = if is_second { "second" } else { "quickstart" };
        let targets = panel["targets"].as_array().into_iter().flatten();
        queries.extend(targets.map(|target| filled(target, service)));
    }
    queries
}

async fn second_service() -> (SdkMeterProvider, String) {
    let registry = Registry::new();
    let reader = opentelemetry_prometheus::exporter()
        .with_registry(registry.clone())
        .with_resource_selector(ResourceSelector::All);
    let meters = SdkMeterProvider::builder()
        .with_resource(Resource::builder().with_service_name("second").build())
        .with_reader(reader.build().unwrap());
    let page = get(move || async move {
        TextEncoder::new()
            .encode_to_string(&registry.gather())
            .unwrap()
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(listener, Router::new().route("/metrics", page)).into_future());
    (meters.build(), address)
}

#[test]
fn an_invalid_metrics_address_is_rejected() {
    let folder = Folder::new("no-address");
    let output = folder.quickstart(&["--metrics", "9464"]).output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("try `127.0.0.1:9464`"));
}
