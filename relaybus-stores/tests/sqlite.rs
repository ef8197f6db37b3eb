//! Tests of the SQLite store: the contract that every store passes, and what only this
//! one can do wrong.
#![cfg(feature = "sqlite")]
#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    missing_docs,
    reason = "tests of real processes, files and tasks; their names say what they check"
)]

#[path = "sqlite/atomicity.rs"]
mod atomicity;
#[path = "sqlite/budgets.rs"]
mod budgets;
#[path = "sqlite/callers.rs"]
mod callers;
#[path = "shared/clones.rs"]
mod clones;
#[path = "sqlite/contract.rs"]
mod contract;
#[path = "shared/crashes.rs"]
mod crashes;
#[path = "sqlite/crowd.rs"]
mod crowd;
#[path = "sqlite/culprits.rs"]
mod culprits;
#[path = "sqlite/data.rs"]
mod data;
#[path = "shared/early_ends.rs"]
mod early_ends;
#[path = "sqlite/faults.rs"]
mod faults;
#[path = "sqlite/files.rs"]
mod files;
#[path = "shared/finalize.rs"]
mod finalize;
#[path = "sqlite/kit.rs"]
mod kit;
#[allow(dead_code, reason = "some of these cases need a store with lanes")]
#[path = "shared/lanes.rs"]
mod lanes;
#[path = "sqlite/operators.rs"]
mod operators;
#[path = "sqlite/parked.rs"]
mod parked;
#[path = "shared/parked_keys.rs"]
mod parked_keys;
#[path = "sqlite/peers.rs"]
mod peers;
#[cfg(unix)]
#[path = "sqlite/permissions.rs"]
mod permissions;
#[path = "sqlite/plans.rs"]
mod plans;
#[path = "sqlite/processes.rs"]
mod processes;
#[path = "sqlite/recipes.rs"]
mod recipes;
#[path = "sqlite/steps.rs"]
mod steps;
#[path = "sqlite/upgrade.rs"]
mod upgrade;
#[path = "sqlite/workers.rs"]
mod workers;
