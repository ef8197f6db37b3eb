//! The dispatcher: claims due deliveries, runs them in its slots, and settles what became of them.
//!
//! ```text
//!            claiming: when, and what
//!                |
//! store <-- turn: completes, renews, claims --> key_order: what may start --> slots: run attempts
//!   ^            ^                                                               |
//!   |            +---- completions: succeeded, in groups <-----------------------+ outcomes
//!   +--- settling <--- failures: to be retried, buried or given back <-----------+
//! ```
//!
//! [`pump`] is its one voice to the store and holds the parts: [`schedule`] decides when it claims,
//! [`ledger`] knows what is in flight, [`trust`] how long its leases hold, [`alone`] what to do about
//! a delivery that may have ended its process, [`overdue`] tells of handlers that do not return.
//! A bus may have several dispatchers: [`assignment`] says which one runs what.

mod alone;
mod assignment;
mod backoff;
mod batches;
mod claiming;
mod company;
mod completions;
mod drain;
mod failures;
mod key_order;
mod lease;
mod ledger;
mod outcomes;
mod overdue;
mod pump;
mod reports;
mod roster;
mod schedule;
mod settling;
mod shared;
mod slots;
mod trust;
mod turn;

pub(crate) use assignment::Assignment;
pub(crate) use batches::Batches;
pub(crate) use company::Company;
pub(crate) use drain::{Until, run_batches};
pub(crate) use ledger::Running;
pub(crate) use pump::Pump;
pub(crate) use shared::Shared;

/// How far a stop has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Claiming and running.
    Running,
    /// Running what was claimed.
    Draining,
    /// Cancelling what still runs.
    Cancelling,
}
