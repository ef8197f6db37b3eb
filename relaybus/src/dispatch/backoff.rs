//! Exponential backoff for the dispatcher's own retries after a store failure.

use std::time::Duration;

/// The delay after the first failure.
pub(super) const FIRST: Duration = Duration::from_millis(50);

/// A delay that doubles with each consecutive failure.
#[derive(Debug)]
pub(super) struct Backoff {
    next: Duration,
    until: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            next: FIRST,
            until: Duration::ZERO,
        }
    }
}

impl Backoff {
    /// Records a failure at `now` and returns the end of the new delay. Returns `None` during a delay, so that
    /// simultaneous failures count as one.
    pub(super) fn failed(&mut self, now: Duration, longest: Duration) -> Option<Duration> {
        if now < self.until {
            return None;
        }
        self.until = now + self.next;
        self.next = (self.next * 2).min(longest.max(FIRST));
        Some(self.until)
    }

    /// Records a success, which resets the delay.
    pub(super) fn succeeded(&mut self) {
        self.next = FIRST;
    }

    pub(super) fn until(&self) -> Duration {
        self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_the_maximum_and_resets_after_a_success() {
        let (mut backoff, longest) = (Backoff::default(), Duration::from_millis(300));
        let mut now = Duration::ZERO;
        let mut fails = |backoff: &mut Backoff| {
            let until = backoff.failed(now, longest).unwrap();
            assert!(backoff.failed(now, longest).is_none(), "it is one failure");
            let wait = until - now;
            now = until;
            wait.as_millis()
        };
        let waits: Vec<u128> = (0..5).map(|_| fails(&mut backoff)).collect();
        assert_eq!(waits, [50, 100, 200, 300, 300]);
        backoff.succeeded();
        assert_eq!(fails(&mut backoff), 50);
    }
}
