//! A service whose processes are scraped once per virtual minute. `promtool` evaluates the shipped rules on those scrapes.

use std::collections::BTreeMap;

use opentelemetry_prometheus::ResourceSelector;
use opentelemetry_sdk::{Resource, metrics::SdkMeterProvider};
use prometheus::{Registry, TextEncoder};
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::VirtualClock;
use relaybus::{MemoryStore, RelayBus};
use relaybus_otel::Telemetry;
use relaybus_servers::{Folder, prometheus::promtool, run};
use relaybus_testing::fault::{FaultPlan, FaultyStore};
use serde_json::{Value, json};

use crate::bad_day::{clock, pass};

pub(crate) type Store = FaultyStore<MemoryStore>;

const RULES: &str = include_str!("../../dashboards/relaybus.rules.yml");
/// The firing alerts. The label `about` has the handler or the kind of problem.
const FIRING: &str = r#"count by (alertname, about) (label_join(
    ALERTS{alertstate="firing", service_name="orders"},
    "about", "", "messaging_consumer_group_name", "relaybus_problem_kind"))"#;

pub(crate) struct Service {
    pub(crate) store: MemoryStore,
    pub(crate) clock: VirtualClock,
    processes: Vec<(Registry, SdkMeterProvider)>,
    /// How many of the oldest processes are no longer scraped.
    exited: usize,
    minute: usize,
    /// The value of each series in each minute.
    series: BTreeMap<String, Vec<String>>,
    checks: Vec<Value>,
}

impl Service {
    pub(crate) fn new() -> Self {
        Self {
            store: MemoryStore::new().timers(true),
            clock: clock(),
            processes: Vec::new(),
            exited: 0,
            minute: 0,
            series: BTreeMap::new(),
            checks: Vec::new(),
        }
    }

    /// Adds a process with its own metrics, and returns the builder of its bus.
    pub(crate) fn process(&mut self) -> RelayBusBuilder<Store> {
        let registry = Registry::new();
        let reader = opentelemetry_prometheus::exporter()
            .with_registry(registry.clone())
            .with_resource_selector(ResourceSelector::All);
        let meters = SdkMeterProvider::builder()
            .with_resource(Resource::builder().with_service_name("orders").build())
            .with_reader(reader.build().unwrap())
            .build();
        let observer = Telemetry::global().meter_provider(&meters).observer();
        self.processes.push((registry, meters));
        RelayBus::builder(FaultyStore::new(self.store.clone(), FaultPlan::new()))
            .clock(self.clock)
            .seed(self.processes.len() as u64)
            .durable_subscriptions(true)
            .observer(observer)
            .backlog_interval("30s")
    }

    /// Ends the oldest process, which runs `bus`.
    pub(crate) async fn exit(&mut self, bus: RelayBus<Store>) {
        bus.stop().await.unwrap();
        self.exited += 1;
    }

    pub(crate) async fn pass_minutes(&mut self, minutes: usize) {
        for _ in 0..minutes {
            pass(60).await;
            self.minute += 1;
            self.scrape();
        }
    }

    fn scrape(&mut self) {
        let minute = self.minute;
        for values in self.series.values_mut() {
            values.push("stale".to_owned());
        }
        for (instance, (registry, _)) in self.processes.iter().enumerate().skip(self.exited) {
            let text = TextEncoder::new()
                .encode_to_string(&registry.gather())
                .unwrap();
            for line in text.lines().filter(|line| !line.starts_with('#')) {
                let (series, value) = line.rsplit_once(' ').unwrap();
                let series = series.replacen('{', &format!("{{instance=\"{instance}\","), 1);
                let absent = || vec!["_".to_owned(); minute + 1];
                self.series.entry(series).or_insert_with(absent)[minute] = value.to_owned();
            }
        }
    }

    /// Expects that exactly these alerts are firing now. Each has a name, and its handler or kind of problem.
    pub(crate) fn expect_alerts(&mut self, alerts: &[(&str, &str)]) {
        let samples = alerts.iter().map(|&(name, about)| {
            let labels = match about {
                "" => format!("{{alertname={name:?}}}"),
                _ => format!("{{alertname={name:?}, about={about:?}}}"),
            };
            json!({ "labels": labels, "value": 1 })
        });
        self.expect_samples(FIRING, samples.collect());
    }

    /// Expects that `query` returns a series now.
    pub(crate) fn expect_series(&mut self, query: &str) {
        let samples = json!([{ "labels": "{}", "value": 1 }]);
        self.expect_samples(&format!("group({query})"), samples);
    }

    fn expect_samples(&mut self, query: &str, samples: Value) {
        let time = format!("{}m", self.minute);
        self.checks
            .push(json!({ "expr": query, "eval_time": time, "exp_samples": samples }));
    }

    /// Checks the expectations, that `handled` calls have succeeded, and that no alert has ever fired.
    pub(crate) fn verify_healthy(mut self, handled: usize) {
        let calls = r#"messaging_process_duration_seconds_count{error_type=""}"#;
        self.expect_series(&format!("sum(max_over_time({calls}[1d])) == {handled}"));
        let ever = r#"count_over_time(ALERTS{alertstate="firing"}[1d])"#;
        self.expect_samples(ever, json!([]));
        self.verify();
    }

    /// Checks the expectations.
    pub(crate) fn verify(self) {
        let series: Vec<Value> = self
            .series
            .iter()
            .map(|(series, values)| json!({ "series": series, "values": values.join(" ") }))
            .collect();
        let test = json!({
            "rule_files": ["rules.yml"],
            "evaluation_interval": "1m",
            "tests": [{ "interval": "1m", "input_series": series, "promql_expr_test": self.checks }],
        });
        let folder = Folder::new("alerts").unwrap();
        let file = folder.path().join("test.yml");
        std::fs::write(folder.path().join("rules.yml"), RULES).unwrap();
        std::fs::write(&file, test.to_string()).unwrap();
        run(promtool().unwrap().args(["test", "rules"]).arg(file)).unwrap();
    }
}
