//! Detects the sessions whose leases have expired, using only monotonic clocks.
//!
//! A worker measures its lease on its own monotonic clock, and its session's row identifies that clock. An observer
//! that shares the clock, as the processes of one machine do, compares the expiry with the current time directly. Any
//! other observer considers the lease expired when the stored expiry has not changed for a whole lease duration,
//! measured on the observer's own clock. A jump of any wall clock, including the server's, therefore neither ends nor
//! extends a lease.
//!
//! A process keeps its observations when its own sessions end. A process that has just started has none, so it waits
//! for a whole lease duration. If a session renews its lease after it was observed as expired, the takeover detects the
//! renewal when it locks the session's row.

use std::collections::HashMap;
use std::time::Duration;

/// The lease duration in microseconds that is assumed if a session's row records none: twice the default lease.
const UNKNOWN_LEASE: i64 = 60_000_000;

/// The lease of another session, as stored in that session's row. Times are in microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Other {
    pub(crate) owner: String,
    /// When the lease expires, on the monotonic clock of the session's own process.
    pub(crate) ends: i64,
    pub(crate) lease: i64,
    /// The hash that identifies the monotonic clock of the session's process, or 0 if the row records none.
    pub(crate) clock: i64,
}

/// The lease expiry that this process last observed for each other session, by owner name.
#[derive(Debug, Default)]
pub(crate) struct Sightings(HashMap<String, Sighting>);

#[derive(Clone, Copy, Debug)]
struct Sighting {
    ends: i64,
    /// When this process first observed this expiry, on its own monotonic clock.
    since: i64,
}

impl Sightings {
    /// Records the current leases of all other sessions, and returns the sessions whose leases expired at least
    /// `margin` ago. `clock` identifies this process's monotonic clock, and `now` is its current reading.
    pub(crate) fn look(
        &mut self,
        others: &[Other],
        clock: i64,
        now: i64,
        margin: Duration,
    ) -> Vec<Other> {
        self.0
            .retain(|owner, _| others.iter().any(|other| other.owner == *owner));
        let margin = i64::try_from(margin.as_micros()).unwrap_or(i64::MAX);
        let mut ended = Vec::new();
        for other in others {
            let seen = self.0.entry(other.owner.clone()).or_insert(Sighting {
                ends: other.ends,
                since: now,
            });
            if seen.ends != other.ends {
                *seen = Sighting {
                    ends: other.ends,
                    since: now,
                };
            }
            if self.end_of(other, clock).saturating_add(margin) <= now {
                ended.push(other.clone());
            }
        }
        ended.sort_by_key(|other| other.ends);
        ended
    }

    /// Returns when the lease of `other` expires, on the monotonic clock that `clock` identifies. If `other` uses a
    /// different clock, the result is based on the latest call of [`Self::look`].
    pub(crate) fn end_of(&self, other: &Other, clock: i64) -> i64 {
        if other.clock == clock {
            return other.ends;
        }
        let lease: i64 = if other.lease > 0 {
            other.lease
        } else {
            UNKNOWN_LEASE
        };
        self.0
            .get(&other.owner)
            .map_or(i64::MAX, |seen| seen.since.saturating_add(lease))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;
    const MARGIN: Duration = Duration::from_secs(1);
    const HERE: i64 = 1;
    const THERE: i64 = 2;

    fn other(ends: i64, clock: i64) -> Other {
        Other {
            owner: "other".to_owned(),
            ends: ends * SECOND,
            lease: 30 * SECOND,
            clock,
        }
    }

    fn has_ended(sightings: &mut Sightings, other: Other, now: i64) -> bool {
        !sightings
            .look(&[other], HERE, now * SECOND, MARGIN)
            .is_empty()
    }

    #[test]
    fn who_shares_the_clock_sees_the_end_at_once() {
        let mut sightings = Sightings::default();
        assert!(!has_ended(&mut sightings, other(100, HERE), 100));
        assert!(has_ended(&mut sightings, other(100, HERE), 101));
    }

    #[test]
    fn others_are_watched_for_as_long_as_the_lease_lasts() {
        // The stored expiry is irrelevant, whether the other session's clock is far behind or far ahead.
        for ends in [-1_000_000, 1_000_000] {
            let mut sightings = Sightings::default();
            for now in 0..31 {
                assert!(
                    !has_ended(&mut sightings, other(ends, THERE), now),
                    "at {now}"
                );
            }
            assert!(has_ended(&mut sightings, other(ends, THERE), 31));
        }
    }

    #[test]
    fn a_renewal_begins_the_watch_anew() {
        let mut sightings = Sightings::default();
        for now in 0..300 {
            assert!(
                !has_ended(&mut sightings, other(now / 10, THERE), now),
                "at {now}"
            );
        }
        // The last renewal was observed at second 290.
        assert!(!has_ended(&mut sightings, other(29, THERE), 320));
        assert!(has_ended(&mut sightings, other(29, THERE), 321));
    }

    #[test]
    fn a_session_of_the_version_before_is_given_more_time() {
        let unknown = || Other {
            lease: 0,
            ..other(7, 0)
        };
        let mut sightings = Sightings::default();
        assert!(
            !has_ended(&mut sightings, unknown(), 0) && !has_ended(&mut sightings, unknown(), 60)
        );
        assert!(has_ended(&mut sightings, unknown(), 61));
    }
}
