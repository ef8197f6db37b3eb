//! Tests that the two services exchange their events, and that a service without its route fails to start.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(any(feature = "kafka", feature = "nats", feature = "rabbitmq"))]
#[path = "../../src/broker.rs"]
mod broker;
#[cfg(any(feature = "kafka", feature = "nats", feature = "rabbitmq"))]
mod kills;

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use relaybus_stores::SqliteStore;
use two_services::Wire;

/// A temporary directory that is deleted on drop.
struct Directory(PathBuf);

impl Directory {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("two-services-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        Self(path)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

const TWELVE_ORDERS: &str =
    "orders:   9 shipped, 3 cancelled\nshipping: 9 parcels sent, 3 cancelled\n";

/// Runs the example. Returns its standard output on success, and its standard error on failure.
fn run(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_two-services"))
        .args(arguments)
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

#[test]
fn both_services_record_every_order_as_shipped_or_cancelled() {
    let directory = Directory::new("all");
    for _ in 0..2 {
        assert_eq!(
            run(&["12", directory.0.to_str().unwrap()]).unwrap(),
            TWELVE_ORDERS
        );
    }
}

// Each broker has one test, because two runs at once would join the same groups and take each other's events.

/// Kafka gets one round of kills, because it takes 20 s to notice a killed member.
#[cfg(feature = "kafka")]
#[test]
fn the_services_talk_through_kafka_and_survive_kills_and_a_restore() {
    let brokers = relaybus_servers::kafka::SERVICE.shared().unwrap();
    let url = format!("kafka://{brokers}");
    assert_eq!(run(&["--broker", &url, "12"]).unwrap(), TWELVE_ORDERS);
    kills::assert_each_event_is_applied_once_in_order(&url, 1);
}

#[cfg(feature = "nats")]
#[test]
fn the_services_talk_through_nats_and_survive_kills_and_a_restore() {
    let url = relaybus_servers::nats::SERVICE.shared().unwrap();
    assert_eq!(run(&["--broker", &url, "12"]).unwrap(), TWELVE_ORDERS);
    kills::assert_each_event_is_applied_once_in_order(&url, 2);
}

#[cfg(feature = "rabbitmq")]
#[test]
fn the_services_talk_through_rabbitmq_and_survive_kills_and_a_restore() {
    let url = relaybus_servers::rabbitmq::SERVICE.shared().unwrap();
    assert_eq!(run(&["12", "--broker", &url]).unwrap(), TWELVE_ORDERS);
    kills::assert_each_event_is_applied_once_in_order(&url, 2);
    let stderr = run(&["--broker", "amqp://127.0.0.1:1"]).unwrap_err();
    assert!(
        stderr.contains("cannot connect to RabbitMQ at `127.0.0.1:1`"),
        "{stderr}"
    );
}

#[test]
fn invalid_arguments_print_the_expected_usage() {
    for arguments in [
        &["--broker"][..],
        &["--broker", "mqtt://host"],
        &["many"],
        &["-3"],
    ] {
        assert!(run(arguments).unwrap_err().contains("kafka://"));
    }
}

#[tokio::test]
async fn a_service_without_its_route_does_not_start() {
    let directory = Directory::new("route");
    let store = SqliteStore::open(directory.0.join("orders.db"))
        .await
        .unwrap();
    let bus = orders::builder(store, Arc::new(Wire::default().endpoint()))
        .build()
        .unwrap();
    let error = bus.start().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "Catalog events this service does not cover:
  - orders: OrderEvents.OrderPlaced (order.placed.v1) has no route to a transport
  - orders: OrderEvents.OrderCancelled (order.cancelled.v1) has no route to a transport"
    );
    assert!(bus.stop().await.unwrap().graceful);
}
