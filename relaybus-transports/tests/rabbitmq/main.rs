//! Tests the RabbitMQ transport on real brokers. Tests that inject faults start their own.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "tests of a real broker, in real time: a failed expectation is their result"
)]

mod cluster;
mod connection;
mod faults;
mod flat_json;
mod foreign_topology;
mod logs;
mod member_process;
mod moving;
mod ordering;
mod patched;
mod rebinding;
mod receiving;
mod restricted;
mod rig;
mod sending;
#[path = "../shared/stopped_bus.rs"]
mod stopped_bus;
mod tokens;
#[path = "../shared/wire_names.rs"]
mod wire_names;

use rig::Rig;

relaybus_testing::transport_contract! { mod contract; factory = Rig::new() }
