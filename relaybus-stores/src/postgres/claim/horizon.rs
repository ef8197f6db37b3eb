//! Decides whether vacuum is held back. This is pure state without I/O.

use std::time::{Duration, Instant};

use crate::postgres::background::{instant, passed_since};

/// Vacuum counts as held back if it must still respect a transaction that began this long ago.
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// After a failed survey, the session works without marks for this long.
const PAUSE: Duration = Duration::from_secs(60);

/// What a session has seen of the oldest transaction id that vacuum must respect.
#[derive(Debug, Default)]
pub(crate) struct Horizon {
    /// When it was last checked, and how long the next check waits.
    checked: Option<(Instant, Duration)>,
    /// The next transaction id at that time.
    next_id: i64,
    pub(crate) is_held_back: bool,
}

impl Horizon {
    /// The transaction id to compare the horizon with, if it is time for a check.
    pub(crate) fn due_check(&self) -> Option<i64> {
        self.checked
            .is_none_or(|(at, wait)| passed_since(at) >= wait)
            .then_some(self.next_id)
    }

    pub(crate) fn saw(&mut self, next_id: i64, is_held_back: bool) {
        self.is_held_back = is_held_back;
        (self.checked, self.next_id) = (Some((instant(), CHECK_EVERY)), next_id);
    }

    pub(crate) fn pause(&mut self) {
        (self.checked, self.is_held_back) = (Some((instant(), PAUSE)), false);
    }
}
