//! Clocks that are set: nothing that is due waits for one.
//!
//! An event without a delay is due, whatever the time at which it was stored: its publisher's clock
//! may be ahead, or the clock may have been set back since. So when a turn comes at an earlier time
//! than an event was stored, the times of those are brought forward. A retry whose worker's clock
//! went back is due at once, as nobody knows any more when it would have been.
//!
//! What was delayed and not due yet stays delayed, by the clock as it is now. What a session hands
//! back was due when it was claimed, and still is.

//!
//! Threads may come here in another order than they read the clock: then an event is stored
//! microseconds ahead of the next turn. That happens all the time, so it costs a look at what is
//! due in these microseconds, and no walk.

use std::ops::Bound::{Excluded, Included};
use std::time::Duration;

use super::state::{Delivery, EventRow, Place, State};
use crate::clock::Timestamp;

/// A clock that went back by no more than this was hardly set: retries are left alone, and what is
/// behind another event of its key is looked at when it comes to the front.
const SMALL_STEP: Duration = Duration::from_secs(1);

impl State {
    /// A session takes a turn at `now`.
    pub(super) fn follow_the_clock(&mut self, session: i64, now: Timestamp) {
        self.now = Some(now);
        let Some(row) = self.sessions.get_mut(&session) else {
            return;
        };
        let seen = std::mem::replace(&mut row.seen, now);
        let latest = self.newest.map_or(seen, |newest| newest.max(seen));
        if latest <= now {
            return;
        }
        let was_set = latest > now.after(SMALL_STEP);
        let ahead = if was_set {
            self.newest = None;
            self.due_after(now)
        } else {
            self.listed_between(now, latest)
        };
        for place in ahead {
            self.bring_forward(place, now, |row, delivery| {
                delivery.due_at <= row.stored_at.max(seen) || (was_set && delivery.claims > 0)
            });
        }
    }

    /// Pending deliveries that could be claimed if they were due, and that are up to `latest`.
    fn listed_between(&self, now: Timestamp, latest: Timestamp) -> Vec<Place> {
        let between = (Excluded((now, i64::MAX)), Included((latest, i64::MAX)));
        let mut places = Vec::new();
        for (queue, listed) in self.queues.iter().enumerate() {
            let due = listed.due.range(between);
            places.extend(due.map(|&(_, position)| Place { queue, position }));
        }
        places
    }

    /// All pending deliveries that are due later.
    fn due_after(&self, now: Timestamp) -> Vec<Place> {
        let mut places = self.listed_between(now, Timestamp::MAX);
        for (queue, listed) in self.queues.iter().enumerate() {
            let behind = listed.keys.values().flat_map(|chain| &chain.pending);
            let later = behind.filter(|(_, due_at)| **due_at > now);
            places.extend(later.map(|(&position, _)| Place { queue, position }));
        }
        places
    }

    /// Makes a pending delivery due now, if `is_for_now`.
    pub(super) fn bring_forward(
        &mut self,
        place: Place,
        now: Timestamp,
        is_for_now: impl Fn(&EventRow, &Delivery) -> bool,
    ) {
        let Some(row) = self.events.get_mut(&place.position) else {
            return;
        };
        let index = row
            .deliveries
            .iter()
            .position(|delivery| delivery.queue == place.queue);
        let Some(index) = index.filter(|&index| is_for_now(row, &row.deliveries[index])) else {
            return;
        };
        let due_at = std::mem::replace(&mut row.deliveries[index].due_at, now);
        self.queues[place.queue].redate(row.key.as_ref(), (due_at, place.position), now);
    }
}
