//! Decides whether vacuum is held back, which means that an old snapshot or a replication slot keeps it from removing
//! the rows of completed deliveries. This is pure state without I/O.

use std::time::{Duration, Instant};

use crate::postgres::background::{elapsed_since, instant};

/// How often a session checks whether vacuum is held back, in which case the session uses low-water marks. The
/// statement `horizon` in `sql/marks.sql` lists the conditions.
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// After the query that computes the low-water marks has failed, the session works without them for this long.
const FAILURE_BACKOFF: Duration = Duration::from_secs(60);

/// A session's latest check of the xmin horizon, the oldest transaction id that vacuum must respect.
#[derive(Debug, Default)]
pub(crate) struct Horizon {
    /// When the horizon was last checked, and how long to wait before the next check.
    checked: Option<(Instant, Duration)>,
    /// The server's next transaction id at the last check.
    next_id: i64,
    pub(crate) is_held_back: bool,
}

impl Horizon {
    /// If it is time to check again whether vacuum is held back, returns the server's next transaction id as of the
    /// last check. An xmin horizon that is still older than this id shows that vacuum is held back.
    pub(crate) fn due_check(&self) -> Option<i64> {
        self.checked
            .is_none_or(|(at, wait)| elapsed_since(at) >= wait)
            .then_some(self.next_id)
    }

    pub(crate) fn record(&mut self, next_id: i64, is_held_back: bool) {
        self.is_held_back = is_held_back;
        (self.checked, self.next_id) = (Some((instant(), CHECK_EVERY)), next_id);
    }

    pub(crate) fn is_backing_off(&self) -> bool {
        self.checked
            .is_some_and(|(_, wait)| wait == FAILURE_BACKOFF)
    }

    pub(crate) fn back_off(&mut self) {
        (self.checked, self.is_held_back) = (Some((instant(), FAILURE_BACKOFF)), false);
    }
}
