//! Prevents the takeover of a healthy worker whose lease only appears to have expired. Outside Linux, each process can
//! have its own monotonic clock, so an expiry that one process wrote may always be in the past for another.
//!
//! A healthy worker still changes its expiry with every renewal. A live worker in another process is therefore taken
//! over only after its expiry has stayed the same for a whole lease duration.
//!
//! Grace periods (see `grace`) use the same test on every system, including Linux: a worker whose expiry has stayed the
//! same for that long is taken over even during a grace period.

use std::collections::HashMap;
use std::time::Duration;

use relaybus::clock::Timestamp;

/// Tracks other sessions whose process is alive but whose lease has expired by this worker's clock. The two clocks may
/// differ, so only an expiry that stops changing shows that such a session is frozen and can be taken over.
#[derive(Debug)]
pub(crate) struct Overdue {
    lease: Duration,
    /// By session id: the stored expiry, and when this worker first read that value.
    seen: HashMap<i64, (i64, Timestamp)>,
}

impl Overdue {
    pub(super) fn new(lease: Duration) -> Self {
        Self {
            lease,
            seen: HashMap::new(),
        }
    }

    /// Records the lease expiry that was just read for another session. Returns whether it has stayed the same for a
    /// whole lease duration, which means that the session has stopped renewing.
    pub(super) fn is_frozen(&mut self, session: i64, expires_at: i64, now: Timestamp) -> bool {
        let seen = self.seen.entry(session).or_insert((expires_at, now));
        if seen.0 != expires_at {
            *seen = (expires_at, now);
        }
        now.since(seen.1) >= self.lease
    }

    /// Forgets the sessions that have ended.
    pub(super) fn retain(&mut self, exists: impl Fn(i64) -> bool) {
        self.seen.retain(|session, _| exists(*session));
    }
}
