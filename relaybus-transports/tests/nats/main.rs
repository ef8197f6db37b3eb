//! Tests the NATS transport on real servers. Each test starts its own.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests of real brokers, in real time"
)]

mod bad_input;
mod bus;
mod contract;
mod gate;
mod kit;
mod order;
mod positions;
mod security;
mod service;
mod settings;
#[path = "../shared/stopped_bus.rs"]
mod stopped_bus;
#[path = "../shared/wire_names.rs"]
mod wire_names;
