//! Tests the Kafka transport on real brokers. Tests that inject faults start their own.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests of real brokers, in real time"
)]

mod bounds;
mod bus;
mod cluster;
mod contract;
mod damaged_logs;
mod distance;
mod groups;
mod invalid;
mod kit;
mod offsets;
mod options;
mod outages;
mod security;
mod sending;
#[path = "../shared/stopped_bus.rs"]
mod stopped_bus;
#[path = "../shared/wire_names.rs"]
mod wire_names;
