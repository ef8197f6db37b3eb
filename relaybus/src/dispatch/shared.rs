//! The state that all dispatchers of one bus share, including the temporary dispatchers of `run_once` and `drain`.

use super::bus_sessions::BusSessions;
use super::election::SessionList;
use super::manual_runs::ManualRuns;
use super::overdue::Overdue;
use super::process_dispatchers::ProcessDispatchers;
use super::rate_limits::KnownLimits;
use crate::attempt::Uncounted;

#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// The dispatchers of this process.
    pub(crate) process_dispatchers: ProcessDispatchers,
    /// The sessions of the running bus's dispatchers.
    pub(crate) bus_sessions: BusSessions,
    /// Locked by the one dispatcher of the bus that is standing for election.
    pub(super) election: tokio::sync::Mutex<SessionList>,
    /// Deliveries whose latest attempts failed because of the database.
    pub(super) uncounted: Uncounted,
    /// The rate limits of a bus whose store does not keep them.
    pub(super) rate_limits: KnownLimits,
    /// Handlers that have been running for longer than the lease duration.
    pub(crate) overdue: Overdue,
    /// Notified when a dispatcher has dead-lettered a delivery.
    pub(crate) dead_letters: std::sync::Arc<tokio::sync::Notify>,
    /// The running `run_once` and `drain` calls.
    pub(crate) manual_runs: ManualRuns,
}
