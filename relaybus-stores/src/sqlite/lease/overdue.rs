//! Distinguishes a frozen worker from one whose clock lags, on systems where each process has its own clock origin.
//!
//! A lagging worker's lease always looks expired, but its expiry changes with every renewal. A live worker in another
//! process is therefore taken over only after its expiry has stayed the same for a whole lease duration. On every
//! system, the same rule limits how long a grace period can delay a takeover: see `grace`.

use std::collections::HashMap;
use std::time::Duration;

use relaybus::clock::Timestamp;

/// The sessions of living processes whose leases look expired to one worker.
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
