//! Decides when an expired lease is no evidence of a crash, because its worker had no chance to renew it.
//!
//! A long wait for the write lock or a schema change starts a grace period, in which this session does not take over
//! live processes. Both causes can recur indefinitely. A worker whose lease stays expired for a whole lease duration is
//! therefore taken over anyway, unless this store's own writes were locked out during that time.

use std::time::Duration;

use relaybus::clock::Timestamp;

use crate::sqlite::connection::writer::SlowWrites;

/// The grace period, in which a session does not take over a live process whose lease has expired. Its times are
/// monotonic.
#[derive(Debug)]
pub(crate) struct Grace {
    lease: Duration,
    /// The store's totals of slow writes as of the previous dispatch cycle.
    blocked: SlowWrites,
    until: Option<Timestamp>,
}

impl Grace {
    pub(super) fn new(lease: Duration, blocked: SlowWrites) -> Self {
        Self {
            lease,
            blocked,
            until: None,
        }
    }

    /// Starts a grace period if, since the last call, a slow write of the store failed or the slow writes added up to a
    /// sixth of a lease.
    /// Returns whether they were locked out: a slow write failed, or the waits added up to two thirds of a lease.
    ///
    /// A transaction must hold the write lock for two thirds of a lease to make a lease expire. Every session tries to
    /// renew during the first half of that time, so every session notices such a transaction.
    pub(super) fn note(&mut self, total: SlowWrites, now: Timestamp) -> bool {
        let before: SlowWrites = std::mem::replace(&mut self.blocked, total);
        let waited: Duration = total.time.saturating_sub(before.time);
        let has_failed: bool = total.failures > before.failures;
        if has_failed || waited >= self.lease / 6 {
            self.start(now);
        }
        has_failed || waited >= self.lease / 3 * 2
    }

    /// Starts a grace period of two thirds of a lease, which gives other workers two chances to renew.
    pub(super) fn start(&mut self, now: Timestamp) {
        self.until = Some(now.after(self.lease / 3 * 2));
    }

    pub(super) fn covers(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}
