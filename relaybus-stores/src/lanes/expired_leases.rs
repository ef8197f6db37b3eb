//! Detects the sessions whose leases have expired, using only monotonic clocks.
//!
//! A worker measures its lease on its own monotonic clock, and stores the expiry and an id of that clock in its
//! session's row. A worker that shares the clock, as the processes of one Linux machine normally do, compares the
//! expiry with the current time. Any other worker cannot do that. It considers the lease expired when the stored expiry
//! has not changed for a whole lease duration, measured on its own clock. A jump of any wall clock, including the
//! server's, therefore neither ends nor extends a lease.
//!
//! A process remembers since when each expiry has been unchanged, even after its own sessions end. A process that has
//! just started does not know that, so it waits for a whole lease duration. If a session renews its lease after it was
//! judged expired, the takeover sees the renewal when it locks the session's row, and leaves the session alone.

use std::collections::HashMap;
use std::time::Duration;

/// The lease duration in microseconds that is assumed if a session's row records none: twice the default lease.
const UNKNOWN_LEASE: i64 = 60_000_000;

/// The lease of another session, as stored in that session's row. Times are in microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerLease {
    pub(crate) owner: String,
    /// When the lease expires, on the monotonic clock of the session's own process.
    pub(crate) expires_at: i64,
    pub(crate) lease: i64,
    /// The hash that identifies the monotonic clock of the session's process, or 0 if the row records none.
    pub(crate) clock: i64,
}

/// The lease expiry that this process last observed for each other session, by owner name.
#[derive(Debug, Default)]
pub(crate) struct LeaseObservations(HashMap<String, LeaseObservation>);

#[derive(Clone, Copy, Debug)]
struct LeaseObservation {
    expires_at: i64,
    /// When this process first observed this expiry, on its own monotonic clock.
    since: i64,
}

impl LeaseObservations {
    /// Records the current leases of all other sessions, and returns the sessions whose leases expired at least
    /// `margin` ago. `clock` identifies this process's monotonic clock, and `now` is its current reading.
    pub(crate) fn observe(
        &mut self,
        others: &[PeerLease],
        clock: i64,
        now: i64,
        margin: Duration,
    ) -> Vec<PeerLease> {
        self.0
            .retain(|owner, _| others.iter().any(|other| other.owner == *owner));
        let margin = i64::try_from(margin.as_micros()).unwrap_or(i64::MAX);
        let mut expired = Vec::new();
        for other in others {
            let current = LeaseObservation {
                expires_at: other.expires_at,
                since: now,
            };
            let observed = self.0.entry(other.owner.clone()).or_insert(current);
            if observed.expires_at != other.expires_at {
                *observed = current;
            }
            if self.expiry_of(other, clock).saturating_add(margin) <= now {
                expired.push(other.clone());
            }
        }
        expired.sort_by_key(|other| other.expires_at);
        expired
    }

    /// Returns when the lease of `other` expires, on the monotonic clock that `clock` identifies. If `other` uses a
    /// different clock, the result is based on the latest call of [`Self::observe`].
    pub(crate) fn expiry_of(&self, other: &PeerLease, clock: i64) -> i64 {
        if other.clock == clock {
            return other.expires_at;
        }
        let lease: i64 = if other.lease > 0 {
            other.lease
        } else {
            UNKNOWN_LEASE
        };
        self.0
            .get(&other.owner)
            .map_or(i64::MAX, |observed| observed.since.saturating_add(lease))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;
    const MARGIN: Duration = Duration::from_secs(1);
    const HERE: i64 = 1;
    const THERE: i64 = 2;

    fn other(expires_at: i64, clock: i64) -> PeerLease {
        PeerLease {
            owner: "other".to_owned(),
            expires_at: expires_at * SECOND,
            lease: 30 * SECOND,
            clock,
        }
    }

    fn has_expired(observations: &mut LeaseObservations, other: PeerLease, now: i64) -> bool {
        !observations
            .observe(&[other], HERE, now * SECOND, MARGIN)
            .is_empty()
    }

    #[test]
    fn an_observer_with_the_same_clock_sees_the_expiry_at_once() {
        let mut observations = LeaseObservations::default();
        assert!(!has_expired(&mut observations, other(100, HERE), 100));
        assert!(has_expired(&mut observations, other(100, HERE), 101));
    }

    #[test]
    fn a_lease_on_another_clock_expires_after_a_whole_lease_duration() {
        // The stored expiry is irrelevant, whether the other session's clock is far behind or far ahead.
        for expires_at in [-1_000_000, 1_000_000] {
            let mut observations = LeaseObservations::default();
            for now in 0..31 {
                let expired = has_expired(&mut observations, other(expires_at, THERE), now);
                assert!(!expired, "at {now}");
            }
            assert!(has_expired(&mut observations, other(expires_at, THERE), 31));
        }
    }

    #[test]
    fn a_renewal_restarts_the_observation() {
        let mut observations = LeaseObservations::default();
        for now in 0..300 {
            let expired = has_expired(&mut observations, other(now / 10, THERE), now);
            assert!(!expired, "at {now}");
        }
        // The last renewal was observed at second 290.
        assert!(!has_expired(&mut observations, other(29, THERE), 320));
        assert!(has_expired(&mut observations, other(29, THERE), 321));
    }

    #[test]
    fn a_session_without_a_lease_duration_gets_more_time() {
        let unknown = || PeerLease {
            lease: 0,
            ..other(7, 0)
        };
        let mut observations = LeaseObservations::default();
        assert!(!has_expired(&mut observations, unknown(), 0));
        assert!(!has_expired(&mut observations, unknown(), 60));
        assert!(has_expired(&mut observations, unknown(), 61));
    }
}
