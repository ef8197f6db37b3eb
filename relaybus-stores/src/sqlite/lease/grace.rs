//! Decides when an expired lease says nothing about its worker, because that worker had no chance to renew it.
//!
//! A long wait for the write lock or a change of the schema starts a grace period. Both can recur without end, so a worker
//! whose lease stays expired for a whole lease is taken over anyway, unless it was locked out meanwhile.

use std::time::Duration;

use relaybus::clock::Timestamp;

use crate::sqlite::connection::writer::Blocked;

/// The period in which one session takes over no living process. Its times are monotonic.
#[derive(Debug)]
pub(crate) struct Grace {
    lease: Duration,
    /// The store's totals at the previous dispatch cycle.
    blocked: Blocked,
    until: Option<Timestamp>,
}

impl Grace {
    pub(super) fn new(lease: Duration, blocked: Blocked) -> Self {
        Self {
            lease,
            blocked,
            until: None,
        }
    }

    /// Starts the period if the store's writes were blocked since the last call, and returns whether they were locked out.
    ///
    /// A lock must last for two thirds of a lease to make one expire, and every session tries to renew in its first half.
    pub(super) fn note(&mut self, total: Blocked, now: Timestamp) -> bool {
        let before: Blocked = std::mem::replace(&mut self.blocked, total);
        let waited: Duration = total.time.saturating_sub(before.time);
        let has_failed: bool = total.failures > before.failures;
        if has_failed || waited >= self.lease / 6 {
            self.start(now);
        }
        has_failed || waited >= self.lease / 3 * 2
    }

    /// The period covers two renewals.
    pub(super) fn start(&mut self, now: Timestamp) {
        self.until = Some(now.after(self.lease / 3 * 2));
    }

    pub(super) fn covers(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}
