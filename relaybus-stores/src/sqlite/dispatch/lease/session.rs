//! The in-memory state of a dispatcher's session.

use relaybus::clock::Timestamp;
use relaybus::store::{PauseSet, SessionRequest};
use sqlx::sqlite::SqliteConnection;

use super::clock::ClockWatch;
use super::grace::Grace;
use super::overdue::Overdue;
use crate::sqlite::connection::writer::SlowWrites;

/// A worker's registration with a [`SqliteStore`](crate::SqliteStore), called a session. The store uses it to track
/// which deliveries the worker has claimed. The bus opens and closes sessions automatically.
#[derive(Debug)]
pub(crate) struct SqliteSession {
    pub(crate) id: i64,
    /// The session's own read connection, on which it checks for due deliveries. It is opened at first use.
    pub(crate) connection: Option<SqliteConnection>,
    /// Whether a dispatch cycle sent a write and did not finish. The file may then have rows that are claimed by this
    /// session but were never returned to the dispatcher.
    pub(crate) in_flight_uncertain: bool,
    /// Whether a completion, retry, release or dead-letter write has matched no row since the last sweep. A restored
    /// backup can cause that, so the next sweep releases the rows that are claimed by this session but that its
    /// dispatcher does not have in flight.
    pub(crate) had_unmatched_write: bool,
    /// SQLite's schema version at the last sweep. Migrations and restores raise it.
    pub(super) schema_version: i64,
    /// If there are too many handlers for one claim statement, they are split into groups. This is the index of the
    /// group that the last claim read first. It rotates, so that no group starves.
    pub(crate) first_group: usize,
    pub(crate) last_claim: LastClaim,
    pub(crate) takeover: TakeoverDelays,
    /// The session's past observations of the wall clock, with which it detects a backward jump.
    pub(crate) clock: ClockWatch,
    /// The request that opened the session, which holds its settings.
    pub(crate) request: SessionRequest,
    /// The session's copy of the paused handlers and keys, which claims skip. It is `None` until the first dispatch
    /// cycle.
    pub(crate) paused: Option<PauseSet>,
}

/// Statistics of the previous claim, from which the session estimates the size of the next one.
#[derive(Debug, Default)]
pub(crate) struct LastClaim {
    /// Whether the last non-empty claim had a delivery with a key. If so, the next claim also reads followers.
    pub(crate) has_keys: bool,
    /// The number of runs that the last claim found.
    pub(crate) runs: usize,
    /// Whether it reached a limit, so that more may be due.
    pub(crate) was_cut: bool,
    /// The average size of the heads' payloads and headers in the last claim, in bytes.
    pub(crate) average_bytes: usize,
}

impl LastClaim {
    /// Estimates how many events fit into `bytes`, from the average event size of the last claim. Claiming more would
    /// be wasteful, because the excess has to be released again.
    pub(crate) fn events_fitting_in(&self, bytes: usize) -> usize {
        bytes
            .checked_div(self.average_bytes)
            .map_or(usize::MAX, |whole| whole.saturating_add(1))
    }
}

/// The timers that delay the takeover of a session whose lease has expired but whose process may be alive.
#[derive(Debug)]
pub(crate) struct TakeoverDelays {
    pub(super) grace: Grace,
    pub(super) overdue: Overdue,
}

impl TakeoverDelays {
    /// Delays takeovers if this store's writes have waited long for the write lock, because other workers could not
    /// renew their leases either. `total` is the accumulated duration and failures of those writes.
    ///
    /// After a very long or failed wait, an unrenewed lease does not show that its worker is frozen. This method then
    /// also restarts the timers that measure how long each expired lease has gone unrenewed.
    pub(crate) fn note_blocked(&mut self, total: SlowWrites, now: Timestamp) {
        if self.grace.note(total, now) {
            self.overdue.retain(|_| false);
        }
    }
}

impl SqliteSession {
    pub(crate) fn parks(&self, handler: &str) -> bool {
        self.request.parking.iter().any(|id| id.as_str() == handler)
    }
}
