//! Checks that the telemetry documentation matches the code, and that the shipped alert rules pass
//! their tests.

use relaybus_otel::names::{ATTRIBUTES, METRICS};
use relaybus_servers::{prometheus::promtool, run};

const TELEMETRY: &str = include_str!("../../../docs/telemetry.md");
const OPERATIONS: &str = include_str!("../../../docs/operations.md");

/// The rows of the page's table whose first column has this heading.
fn table(page: &'static str, heading: &str) -> Vec<&'static str> {
    let table = page
        .lines()
        .skip_while(|line| !line.starts_with(&format!("| {heading} |")));
    table.skip(2).take_while(|line| !line.is_empty()).collect()
}

fn first_column(heading: &str) -> Vec<&'static str> {
    let rows = table(TELEMETRY, heading).into_iter();
    rows.map(|row| row.split('`').nth(1).unwrap()).collect()
}

#[test]
fn the_docs_list_exactly_the_declared_metrics_and_attributes() {
    let rows = METRICS.iter().map(|metric| {
        let (name, unit, what) = (metric.name, metric.unit, metric.description);
        let kind = format!("{:?}", metric.kind).to_lowercase();
        let attributes = match metric.attributes {
            [] => "none".to_owned(),
            some => format!("`{}`", some.join("`, `")),
        };
        format!("| `{name}` | {kind} | `{unit}` | {what} | {attributes} |")
    });
    assert_eq!(table(TELEMETRY, "Metric"), rows.collect::<Vec<_>>());
    assert_eq!(first_column("Attribute"), ATTRIBUTES);
}

#[test]
fn every_documented_alert_has_a_rule_that_passes_its_promtool_tests() {
    let rules = include_str!("../../dashboards/relaybus.rules.yml").lines();
    let alerts: Vec<_> = rules
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
        .collect();
    assert_eq!(first_column("Alert"), alerts);
    let cases = include_str!("../../dashboards/relaybus.rules.test.yml");
    assert!(alerts.iter().all(|alert| cases.contains(alert)));
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/dashboards");
    for [verb, noun, file] in [
        ["check", "rules", "relaybus.rules.yml"],
        ["test", "rules", "relaybus.rules.test.yml"],
    ] {
        run(promtool()
            .unwrap()
            .args([verb, noun, &format!("{folder}/{file}")]))
        .unwrap();
    }
}

/// The variants of the core's private `Cause`, each with the start of its row in the manual.
const CAUSES: &[(&str, &str)] = &[
    ("StoreLocked", "A lock blocks the store"),
    ("TableLocked", "Handlers wait for a lock"),
    ("KeyLocked", "Publishers wait for a key"),
    ("Maintenance", "The database needs maintenance"),
    ("Crashing", "Workers keep crashing"),
    ("PoisonPaused", "A poison message is paused"),
    ("Impaired", "A worker reports a problem"),
    ("Unresponsive", "A worker does not respond"),
    ("BrokenWorker", "A handler fails on one worker"),
    ("WorkersDown", "No worker is running"),
    ("Renamed", "A handler was renamed"),
    ("Removed", "A handler was removed"),
    ("Held", "A handler is [catching up]"),
    ("Missed", "A handler has left a new type's"),
    ("Failing", "Most of a handler's recent attempts"),
    ("Hung", "An attempt has been running"),
    ("TimerOverdue", "A [timer][timers] has been due"),
    ("Unannounced", "A dead letter's [announcement]"),
    ("Dead", "A handler has dead letters"),
    ("KeyBlocked", "A key is blocked"),
    ("Behind", "A delivery has been due"),
    ("Interrupted", "An admin action is unfinished"),
    ("Backfilling", "A backfill is running"),
    ("Paused", "A handler or key is paused"),
    ("Retrying", "Many deliveries are retrying"),
];

#[test]
fn the_docs_name_an_alert_or_none_for_every_cause_that_status_reports() {
    let variants: Vec<&str> = include_str!("../../../relaybus/src/admin/problems/rank.rs")
        .lines()
        .skip_while(|line| !line.ends_with("enum Cause {"))
        .take_while(|line| *line != "}")
        .filter(|line| !line.contains("//"))
        .filter_map(|line| line.trim().strip_suffix(','))
        .collect();
    let (rows, alerts) = (table(OPERATIONS, "Cause"), first_column("Alert"));
    assert_eq!(variants.len(), rows.len(), "{variants:?}");
    for variant in variants {
        let cause = CAUSES.iter().find(|cause| cause.0 == variant);
        let start = cause.map(|cause| format!("| {}", cause.1));
        let row = start.and_then(|start| rows.iter().find(|row| row.starts_with(&start)));
        let row = row.unwrap_or_else(|| panic!("`{variant}` has no row"));
        assert!(
            row.contains("| None") || row.contains("| `RelayBus"),
            "{row}"
        );
        let mut named = row.split('`').filter(|word| word.starts_with("RelayBus"));
        assert!(named.all(|name| alerts.contains(&name)), "{row}");
    }
}
