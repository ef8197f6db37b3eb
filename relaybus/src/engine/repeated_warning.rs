//! Limits how often a lasting problem is logged.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::panics::lock;

/// The least time between two warnings, even if the problem ends and returns.
const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct RepeatedWarning {
    next_at: Mutex<Duration>,
    is_open: AtomicBool,
}

impl RepeatedWarning {
    /// Records the problem at the monotonic time `now`. Returns whether to log it.
    pub(crate) fn is_due(&self, now: Duration) -> bool {
        let mut next_at = lock(&self.next_at);
        if now < *next_at {
            return false;
        }
        *next_at = now + INTERVAL;
        self.is_open.store(true, Relaxed);
        true
    }

    /// Records the end of the problem. Returns whether it is the first since a warning.
    pub(crate) fn resolve(&self) -> bool {
        self.is_open.swap(false, Relaxed)
    }
}
