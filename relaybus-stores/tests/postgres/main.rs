//! Tests of the PostgreSQL store: the contract that every store passes, and behaviour specific to PostgreSQL.
//!
//! Each test has its own schema on the shared server.
#![cfg(feature = "postgres")]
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

mod accidental_commits;
mod admin_kit;
mod admin_query_costs;
mod backlogs;
#[cfg(unix)]
mod blocked_keys;
#[cfg(unix)]
mod busy_pooler;
#[path = "../shared/cancelled_publish.rs"]
mod cancelled_publish;
mod catch_up;
#[cfg(unix)]
mod claim_statements;
mod clocks;
#[path = "../shared/clones.rs"]
mod clones;
mod commits;
mod compression;
mod conflicts;
mod contract;
#[path = "../shared/crashes.rs"]
mod crashes;
mod detached_batching;
#[path = "../shared/early_ends.rs"]
mod early_ends;
mod ended_transactions;
#[cfg(unix)]
mod full_pooler;
mod guards;
mod handles;
mod kit;
#[path = "../shared/lanes.rs"]
mod lanes;
mod lent_settings;
mod light_claims;
#[cfg(unix)]
mod listen_url;
mod liveness_locks;
mod locked_rows;
mod log;
mod login;
mod lost_responses;
mod many_keys;
mod numbers;
mod operators;
mod optional_indexes;
mod parked;
#[path = "../shared/parked_keys.rs"]
mod parked_keys;
#[cfg(unix)]
mod passing_errors;
mod plans;
mod poison_messages;
#[cfg(unix)]
mod pooled;
mod protocol;
mod proxy;
mod publishing;
mod queues;
#[path = "../shared/requeue_costs.rs"]
mod requeue_costs;
mod retention;
mod retention_costs;
mod scale;
mod schema;
mod schema_names;
mod shares;
mod siblings;
mod skipped_deliveries;
#[path = "../shared/skipped_keys.rs"]
mod skipped_keys;
mod sql_publish;
#[path = "../shared/subscribers.rs"]
mod subscribers;
mod subscriptions;
mod supplied_pool;
#[path = "../shared/tenants.rs"]
mod tenants;
#[path = "../shared/timer_search.rs"]
mod timer_search;
mod timers;
mod totals;
mod transactions;
mod upgrade;
mod usual_statements;
#[cfg(unix)]
mod wake_costs;
mod wakeups;
#[cfg(unix)]
#[path = "../shared/woken_fleet.rs"]
mod woken_fleet;
mod workers;
