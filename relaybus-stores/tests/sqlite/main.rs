//! Tests of the SQLite store: the contract that every store passes, and behaviour specific to SQLite.
#![cfg(feature = "sqlite")]
#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    missing_docs,
    reason = "tests of real processes, files and tasks; their names say what they check"
)]

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod acknowledgements;
mod admin_query_costs;
mod atomicity;
mod budgets;
mod callers;
mod cancellation;
#[path = "../shared/cancelled_publish.rs"]
mod cancelled_publish;
#[path = "../shared/clones.rs"]
mod clones;
#[cfg(target_os = "linux")]
mod containers;
mod contract;
#[path = "../shared/crashes.rs"]
mod crashes;
mod data;
mod deleted_rows;
#[path = "../shared/early_ends.rs"]
mod early_ends;
mod erased_bytes;
mod faults;
mod files;
mod handler_commits;
mod keeping_up;
mod kit;
#[allow(dead_code, reason = "some of these cases need a store with lanes")]
#[path = "../shared/lanes.rs"]
mod lanes;
mod lent_connections;
#[allow(unreachable_pub, reason = "other test programs share this file")]
#[path = "../postgres/log.rs"]
mod log;
mod migrations;
mod operators;
mod parked;
#[path = "../shared/parked_keys.rs"]
mod parked_keys;
mod peers;
#[cfg(unix)]
mod permissions;
mod plans;
mod poison_messages;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod power_failures;
mod processes;
mod recipes;
#[path = "../shared/requeue_costs.rs"]
mod requeue_costs;
mod shared_commits;
mod sharing;
mod steps;
#[path = "../shared/timer_rules.rs"]
mod timer_rules;
#[path = "../shared/timer_search.rs"]
mod timer_search;
mod timers;
mod turns;
mod upgrade;
mod variants;
mod workers;
mod wrappers;
