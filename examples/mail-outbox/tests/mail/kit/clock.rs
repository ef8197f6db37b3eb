//! A clock that keeps running, and that a test can move forwards or give a skew.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use relaybus::clock::{Clock, SystemClock, Timestamp};

#[derive(Clone, Default)]
pub(crate) struct ShiftedClock {
    skew_micros: i64,
    advanced_seconds: Arc<AtomicU64>,
}

impl ShiftedClock {
    /// Returns a clock whose wall-clock time is wrong by `seconds`.
    pub(crate) fn skewed(seconds: i64) -> Self {
        Self {
            skew_micros: seconds * 1_000_000,
            ..Self::default()
        }
    }

    pub(crate) fn advance(&self, by: Duration) {
        self.advanced_seconds
            .fetch_add(by.as_secs(), Ordering::SeqCst);
    }

    fn advanced(&self) -> Duration {
        Duration::from_secs(self.advanced_seconds.load(Ordering::SeqCst))
    }
}

impl Clock for ShiftedClock {
    fn now(&self) -> Timestamp {
        let now: Timestamp = SystemClock::default().now().after(self.advanced());
        Timestamp::from_micros(now.as_micros() + self.skew_micros)
    }

    fn monotonic(&self) -> Duration {
        SystemClock::default().monotonic() + self.advanced()
    }
}
