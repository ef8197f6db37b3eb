//! Decides when an expired lease says nothing about its worker, because that worker had no chance to renew it.

use std::time::Duration;

use relaybus::clock::Timestamp;

/// A write that fails for the lock has waited longer than this.
const MAX_HARMLESS_WAIT: Duration = Duration::from_secs(4);

/// The period in which one session takes over no living process. Its times are monotonic.
#[derive(Debug)]
pub(crate) struct Grace {
    lease: Duration,
    /// The store's total time in slow writes, as of the previous dispatch cycle. It starts at zero, so that a new session
    /// knows how long `setup` has waited.
    blocked: Duration,
    until: Option<Timestamp>,
}

impl Grace {
    pub(super) fn new(lease: Duration) -> Self {
        Self {
            lease,
            blocked: Duration::ZERO,
            until: None,
        }
    }

    /// Starts the period if the store's writes were blocked since the last call. A lock must last for two thirds of a
    /// lease to make one expire, and every session tries to renew in its first half.
    pub(crate) fn note_blocked_time(&mut self, total: Duration, now: Timestamp) {
        let since_last: Duration =
            total.saturating_sub(std::mem::replace(&mut self.blocked, total));
        if since_last >= MAX_HARMLESS_WAIT.min(self.lease / 6) {
            self.start(now);
        }
    }

    /// The period covers two renewals.
    pub(super) fn start(&mut self, now: Timestamp) {
        self.until = Some(now.after(self.lease / 3 * 2));
    }

    pub(super) fn covers(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}
