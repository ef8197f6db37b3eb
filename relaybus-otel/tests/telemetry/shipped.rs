//! Checks that the telemetry documentation matches the code, and that the shipped alert rules pass
//! their tests.

use relaybus_otel::names::{ATTRIBUTES, METRICS};
use relaybus_servers::{prometheus::promtool, run};

/// The rows of the page's table whose first column has this heading.
fn table(heading: &str) -> Vec<&'static str> {
    let page = include_str!("../../../docs/telemetry.md").lines();
    let table = page.skip_while(|line| !line.starts_with(&format!("| {heading} |")));
    table.skip(2).take_while(|line| !line.is_empty()).collect()
}

fn first_column(heading: &str) -> Vec<&'static str> {
    let rows = table(heading).into_iter();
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
    assert_eq!(table("Metric"), rows.collect::<Vec<_>>());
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
