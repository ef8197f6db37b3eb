//! Which sessions have ended: judged by clocks that only pass, never by wall clocks.
//!
//! A lease is measured by the clock that only passes of whoever holds it, and its row says by
//! which. Who reads the same clock (processes of one machine share theirs) sees to the microsecond
//! when a lease ends. Everybody else goes by what it has seen itself: a session has ended when its
//! expiry has not moved for as long as the lease lasts, by one's own clock. So a step of the
//! server's clock, or of any other, neither ends a lease nor stretches one.
//!
//! What a process has seen outlives its sessions. A process that has just started has seen nothing,
//! and waits for as long as the lease lasts; a session that was taken for dead by an old look and
//! renewed since is found alive when its row is locked.

use std::collections::HashMap;
use std::time::Duration;

/// A lease whose length its row does not tell lasts twice the default.
const UNKNOWN_LEASE: i64 = 60_000_000;

/// Another session as its row tells of it. Times in microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Other {
    pub(crate) owner: String,
    /// When its lease ends, by its clock.
    pub(crate) ends: i64,
    pub(crate) lease: i64,
    /// The number of that clock's name; 0 when it has none.
    pub(crate) clock: i64,
}

/// What this process has seen of other sessions.
#[derive(Debug, Default)]
pub(crate) struct Sightings(HashMap<String, Sighting>);

#[derive(Clone, Copy, Debug)]
struct Sighting {
    ends: i64,
    /// When this expiry was seen first, by our clock.
    since: i64,
}

impl Sightings {
    /// Takes in a look at all others at `now` by `clock`. Those whose lease ended at
    /// least `margin` ago.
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

    /// When the lease of a session from the last look ends, by `clock`.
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
        // Whatever their own clock says: it is far behind, or far ahead.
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
        // Last renewed at 290.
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
