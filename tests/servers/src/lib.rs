//! Installs, starts and stops real servers for tests and benchmarks, and injects faults into them.
//!
//! A server stops when its value is dropped or this process ends, even by a kill. Every call blocks, except the async
//! functions.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes, threads and time; nothing of it runs under virtual time"
)]

mod certificates;
mod child;
pub mod cluster;
mod collector;
pub mod halves;
pub mod kafka;
mod machine;
pub mod malformed_urls;
pub mod memory;
pub mod mongodb;
pub mod nats;
pub mod pgbouncer;
pub mod postgres;
mod process;
pub mod programs;
pub mod prometheus;
mod proxy;
pub mod rabbitmq;
mod service;
pub mod tools;
pub mod wait;

pub use certificates::Certificates;
pub use child::ChildProcess;
pub use collector::Collector;
pub use kafka::Kafka;
pub use machine::{Folder, free_port, is_root, listens, run, variable, with_bind_mount};
pub use process::Process;
pub use proxy::Proxy;
pub use service::{Running, Service, Started};

/// The servers that tests share.
pub const SERVICES: &[Service] = &[
    postgres::SERVICE,
    mongodb::SERVICE,
    kafka::SERVICE,
    rabbitmq::SERVICE,
    nats::SERVICE,
];
