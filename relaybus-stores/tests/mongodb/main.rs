//! Tests of the MongoDB store: the contract that every store passes, and behaviour specific to MongoDB.
//!
//! Each test has its own database on the shared replica set.
#![allow(
    clippy::disallowed_methods,
    missing_docs,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests of real servers, connections and tasks; their names say what they check"
)]

mod admin_query_costs;
mod cancellation;
#[path = "../shared/cancelled_publish.rs"]
mod cancelled_publish;
mod catch_up;
#[path = "../shared/clones.rs"]
mod clones;
mod contract;
mod counters;
#[path = "../shared/crashes.rs"]
mod crashes;
mod data;
mod fail_points;
mod kit;
#[path = "../shared/lanes.rs"]
mod lanes;
mod lent_settings;
#[path = "../postgres/log.rs"]
mod log;
mod many_keys;
mod open_transactions;
mod optional_indexes;
mod parked;
#[path = "../shared/parked_keys.rs"]
mod parked_keys;
mod production;
mod proxy;
mod queues;
#[path = "../shared/requeue_costs.rs"]
mod requeue_costs;
mod reservations;
mod revision;
mod setup;
mod sharded;
mod silence;
#[path = "../shared/skipped_keys.rs"]
mod skipped_keys;
mod steps;
mod stream_filter;
#[path = "../shared/subscribers.rs"]
mod subscribers;
mod subscriptions;
mod takeover;
#[path = "../shared/tenants.rs"]
mod tenants;
#[path = "../shared/timer_rules.rs"]
mod timer_rules;
#[path = "../shared/timer_search.rs"]
mod timer_search;
mod timers;
mod transactions;
mod upgrade;
mod wakeups;
#[path = "../shared/woken_fleet.rs"]
mod woken_fleet;
mod workers;
