//! The PostgreSQL store on a failing server: restarts, terminated connections, read-only mode, exhausted connections, a
//! full disk and timeouts.
//!
//! Each test starts its own server, from the programs that `cargo xtask services up` finds or installs.
#![cfg(all(unix, feature = "postgres"))]
#![allow(
    clippy::disallowed_methods,
    missing_docs,
    unreachable_pub,
    dead_code,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests of real servers, connections and tasks; their names say what they check"
)]

#[path = "postgres/failover.rs"]
mod failover;
#[path = "postgres/failures.rs"]
mod failures;
#[path = "postgres/held_back/mod.rs"]
mod held_back;
#[path = "postgres/idle.rs"]
mod idle;
#[path = "postgres/ledger.rs"]
mod ledger;
#[cfg(target_os = "linux")]
#[path = "postgres/network/mod.rs"]
mod network;
#[path = "postgres/outage.rs"]
mod outage;
#[path = "postgres/production.rs"]
mod production;
#[path = "postgres/read_only.rs"]
mod read_only;
#[path = "postgres/rotation.rs"]
mod rotation;
#[path = "postgres/silence.rs"]
mod silence;
#[path = "postgres/switchover.rs"]
mod switchover;
#[path = "postgres/vacuum_holders.rs"]
mod vacuum_holders;
#[path = "postgres/worker_health.rs"]
mod worker_health;
