//! Tests of the PostgreSQL store: the contract that every store passes, and what only this
//! one can do wrong.
//!
//! They need a server: `RELAYBUS_TEST_POSTGRES_URL` names it, or `cargo xtask services up` starts
//! one that they find.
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

#[path = "postgres/backlogs.rs"]
mod backlogs;
#[path = "postgres/clocks.rs"]
mod clocks;
#[path = "shared/clones.rs"]
mod clones;
#[path = "postgres/commits.rs"]
mod commits;
#[path = "postgres/conflicts.rs"]
mod conflicts;
#[path = "postgres/contract.rs"]
mod contract;
#[path = "shared/crashes.rs"]
mod crashes;
#[path = "postgres/culprits.rs"]
mod culprits;
#[path = "postgres/desk.rs"]
mod desk;
#[path = "shared/early_ends.rs"]
mod early_ends;
#[path = "postgres/endings.rs"]
mod endings;
#[path = "shared/finalize.rs"]
mod finalize;
#[path = "postgres/guards.rs"]
mod guards;
#[path = "postgres/handles.rs"]
mod handles;
#[path = "postgres/kit.rs"]
mod kit;
#[path = "shared/lanes.rs"]
mod lanes;
#[path = "postgres/log.rs"]
mod log;
#[path = "postgres/login.rs"]
mod login;
#[path = "postgres/lost.rs"]
mod lost;
#[path = "postgres/many_keys.rs"]
mod many_keys;
#[path = "postgres/merged.rs"]
mod merged;
#[path = "postgres/numbers.rs"]
mod numbers;
#[path = "postgres/operators.rs"]
mod operators;
#[path = "postgres/parked.rs"]
mod parked;
#[path = "shared/parked_keys.rs"]
mod parked_keys;
#[path = "postgres/passed.rs"]
mod passed;
#[path = "postgres/plans.rs"]
mod plans;
#[cfg(unix)]
#[path = "postgres/pooled.rs"]
mod pooled;
#[path = "postgres/protocol.rs"]
mod protocol;
#[path = "postgres/proxy.rs"]
mod proxy;
#[path = "postgres/publishing.rs"]
mod publishing;
#[path = "postgres/questions.rs"]
mod questions;
#[path = "postgres/queues.rs"]
mod queues;
#[path = "postgres/retention.rs"]
mod retention;
#[path = "postgres/retention_costs.rs"]
mod retention_costs;
#[path = "postgres/scale.rs"]
mod scale;
#[path = "postgres/schema.rs"]
mod schema;
#[path = "postgres/schema_names.rs"]
mod schema_names;
#[path = "postgres/shares.rs"]
mod shares;
#[path = "postgres/siblings.rs"]
mod siblings;
#[path = "postgres/signs.rs"]
mod signs;
#[path = "postgres/sql_publish.rs"]
mod sql_publish;
#[path = "postgres/subscriptions.rs"]
mod subscriptions;
#[path = "shared/tenants.rs"]
mod tenants;
#[path = "postgres/totals.rs"]
mod totals;
#[path = "postgres/transactions.rs"]
mod transactions;
#[path = "postgres/upgrade.rs"]
mod upgrade;
#[cfg(unix)]
#[path = "postgres/wake_costs.rs"]
mod wake_costs;
#[path = "postgres/wakeups.rs"]
mod wakeups;
#[cfg(unix)]
#[path = "shared/woken_fleet.rs"]
mod woken_fleet;
#[path = "postgres/workers.rs"]
mod workers;
