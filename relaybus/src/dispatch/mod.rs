//! The dispatcher claims due deliveries, runs them in its slots, and writes their results to the store.
//!
//! ```text
//!            claiming: when, and what
//!                |
//! store <-- turn: completes, renews, claims --> key_order: what may start --> slots: run attempts
//!   ^            ^                                                               |
//!   |            +---- completions: succeeded, in groups <-----------------------+ outcomes
//!   +--- settling <--- failures: to be retried, dead-lettered or released <------+
//! ```
//!
//! [`dispatch_loop`] is the only task of a dispatcher that uses its session, and it owns the other parts:
//!
//! - [`claim_timer`] decides when to claim.
//! - [`planner`] alone decides which handlers and queues a claim reads, and how much it takes.
//! - `dispatch_loop::ahead` lets a fast transactional handler claim more runs than it has slots.
//! - `dispatch_loop::turn` makes one dispatch cycle: a single store call that completes, renews and claims.
//! - [`in_flight`] tracks the claimed runs.
//! - [`lease_deadline`] computes how long the session's lease is certainly valid.
//! - `dispatch_loop::load` tells the store which deliveries other workers should get.
//! - [`poison`] isolates a delivery that may have crashed its process.
//! - `dispatch_loop::election` and [`rate_budget`] serve a handler with global limits.
//! - [`overdue`] reports handlers that run for too long.
//!
//! A bus can have several dispatchers, and [`assignment`] divides the handlers and routes among them.

mod assignment;
mod backoff;
mod bus_sessions;
mod claim_timer;
mod completions;
mod dispatch_loop;
mod failures;
mod in_flight;
mod lease_deadline;
mod manual_runs;
mod overdue;
mod pace;
mod planner;
mod poison;
mod process_dispatchers;
mod rate_budget;
mod rate_limits;
mod reports;
mod session_list;
mod shared;
mod slots;
mod work_queue;

pub(crate) use assignment::Assignment;
pub(crate) use dispatch_loop::{DispatchLoop, Until, run_manually};
pub(crate) use in_flight::Running;
pub(crate) use manual_runs::ManualRuns;
pub(crate) use process_dispatchers::ProcessDispatchers;
pub(crate) use shared::Shared;

/// The dispatcher's shutdown phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Claiming and running deliveries.
    Running,
    /// No longer claiming, and waiting for running handlers.
    Draining,
    /// Cancelling the handlers that are still running.
    Cancelling,
}
