//! The services work together, and one without its route does not start.

#![allow(clippy::unwrap_used, reason = "a test fails where something is wrong")]

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use relaybus_stores::SqliteStore;
use two_services::Wire;

/// A directory of this test's own, deleted at its end.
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
    "orders:   9 shipped, 3 cancelled\nshipping: 9 parcels sent, 3 called back or kept\n";

/// What the program prints, or why it fails.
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
fn every_order_reaches_the_other_service_and_the_answer_comes_back() {
    let directory = Directory::new("all");
    for _ in 0..2 {
        assert_eq!(
            run(&["12", directory.0.to_str().unwrap()]).unwrap(),
            TWELVE_ORDERS
        );
    }
}

#[cfg(feature = "kafka")]
#[test]
fn two_processes_talk_through_kafka() {
    let brokers = relaybus_servers::kafka::SERVICE.shared().unwrap();
    assert_eq!(
        run(&["--broker", &format!("kafka://{brokers}"), "12"]).unwrap(),
        TWELVE_ORDERS
    );
}

#[cfg(feature = "rabbitmq")]
#[test]
fn two_processes_talk_through_rabbitmq() {
    let url = relaybus_servers::rabbitmq::SERVICE.shared().unwrap();
    assert_eq!(run(&["12", "--broker", &url]).unwrap(), TWELVE_ORDERS);
    let said = run(&["--broker", "amqp://127.0.0.1:1"]).unwrap_err();
    assert!(
        said.contains("cannot connect to RabbitMQ at `127.0.0.1:1`"),
        "{said}"
    );
}

#[test]
fn wrong_arguments_are_answered_with_the_right_ones() {
    for arguments in [
        &["--broker"][..],
        &["--broker", "nats://host"],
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
    let bus = orders::builder(store, Arc::new(Wire::default().end()))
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
