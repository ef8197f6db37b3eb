//! Decides when an expired lease is no evidence of a crash, because its worker had no chance to renew it.
//!
//! No worker can renew while a long transaction holds the write lock. A restored backup, which shows as a schema
//! change, brings back old expiry times. After either, a session starts a *grace period*, in which it does not take
//! over live processes.
//!
//! Grace periods could follow each other forever, and a frozen worker would never be taken over. A worker whose lease
//! stays expired for a whole lease duration is therefore taken over even in a grace period (see `overdue`). That timer
//! restarts if this store's own writes fail or wait very long for the write lock, because the worker could not have
//! renewed during such a wait.

use std::time::Duration;

use relaybus::clock::Timestamp;

use crate::sqlite::connection::writer::SlowWrites;

/// The grace period, in which a session does not take over a live process whose lease has expired, because that process
/// may have had no chance to renew. The timestamps in this type are monotonic.
#[derive(Debug)]
pub(crate) struct Grace {
    lease: Duration,
    /// How long this store's writes have probably waited for the write lock in total, and how many of those writes
    /// failed, as of the previous dispatch cycle. If either number has grown since, the lock may also have kept other
    /// workers from renewing their leases.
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

    /// Starts a grace period, in which this session delays the takeover of live workers, if the write lock may have
    /// kept them from renewing their leases. `total` is the running total of this store's own waits for that lock. The
    /// period starts if, since the last call, a waiting write failed or the waits added up to a sixth of a lease.
    ///
    /// Returns `true` if this store could hardly have renewed a lease itself: a waiting write failed, or the waits
    /// added up to two thirds of a lease.
    ///
    /// The threshold of a sixth catches every transaction that is long enough to make a lease expire. Workers renew
    /// after every third of a lease, so such a transaction holds the lock for at least two thirds of a lease. This
    /// session also tries to renew at most one third after the transaction began. Its renewal therefore waits for at
    /// least the remaining third, which is above the threshold.
    pub(super) fn note(&mut self, total: SlowWrites, now: Timestamp) -> bool {
        let before: SlowWrites = std::mem::replace(&mut self.blocked, total);
        let waited: Duration = total.time.saturating_sub(before.time);
        let has_failed: bool = total.failures > before.failures;
        if has_failed || waited >= self.lease / 6 {
            self.start(now);
        }
        has_failed || waited >= self.lease / 3 * 2
    }

    /// Starts a grace period, in which this session delays the takeover of live workers whose leases have expired. It
    /// lasts two thirds of a lease, which gives them two chances to renew.
    pub(super) fn start(&mut self, now: Timestamp) {
        self.until = Some(now.after(self.lease / 3 * 2));
    }

    pub(super) fn covers(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}
