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
    /// The total duration and the failures of the store's writes that probably waited for the write lock, as of the
    /// previous dispatch cycle. If they grow, other workers may have been unable to renew their leases.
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
    /// kept them from renewing their leases. `total` sums this store's slow writes, which probably waited for that
    /// lock. The period starts if, since the last call, such a write failed or their time added up to a sixth of a
    /// lease. Returns whether the store was locked out: a slow write failed, or the time reached two thirds of a lease.
    ///
    /// Workers renew after a third of a lease, so a transaction must hold the write lock for two thirds of a lease to
    /// make one expire. Every session tries to renew during the first half of that time, and so notices the
    /// transaction.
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
