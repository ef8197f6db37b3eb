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
//! [`dispatch_loop`] is the only task of a dispatcher that uses its session. That folder has all code that can reach the
//! loop's fields. The modules beside it are the parts that the loop owns, each with its own rules.
//!
//! A claim is limited, in this order, by:
//!
//! 1. [`poison`], which isolates a delivery that may have crashed its process, and [`claim_timer`], which decides when to claim.
//! 2. The free slots and each handler's own limit in [`in_flight`], and a global rate in [`rate_budget`].
//! 3. The [`planner`]: the threshold for slow handlers, the turns of handlers that are behind, and the bytes in flight.
//!
//! The loop sleeps until a wake-up, a slot's report or the first of these deadlines: the next claim, sweep or election, the
//! renewal or end of the lease ([`lease_deadline`]), the window of [`completions`], the end of a [`backoff`], the next call
//! that a global rate allows, and the release of runs that were claimed ahead.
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
