//! Decides which publish calls may add a `NOTIFY` to a transaction of the application. This is pure state without I/O.

use std::time::{Duration, Instant};

use super::repeats::NOTIFY_INTERVAL;

/// How many publish calls may notify in quick succession. Each call counts, even within one transaction. Random arrivals
/// are often close together even at a low rate, and the repeats for each call that may not notify cause empty claims.
const BURST: u32 = 4;
/// How long no burst is allowed after one was not enough. The repeats are then running anyway, and more notifying commits
/// would only share fewer WAL flushes.
const BURST_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Allowance {
    /// When a whole burst is available again. Each call that notifies adds an interval.
    refilled_at: Instant,
    paused_until: Instant,
}

impl Allowance {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            refilled_at: now,
            paused_until: now,
        }
    }

    pub(super) fn take(&mut self, now: Instant) -> bool {
        let burst = if now < self.paused_until { 1 } else { BURST };
        let next = now.max(self.refilled_at) + NOTIFY_INTERVAL;
        let is_allowed = next <= now + burst * NOTIFY_INTERVAL;
        if is_allowed {
            self.refilled_at = next;
        }
        is_allowed
    }

    /// Records a call that could not notify. A pause causes such calls, so they do not prolong it.
    pub(super) fn rejected(&mut self, now: Instant) {
        if now >= self.paused_until {
            self.paused_until = now + BURST_PAUSE;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wave_that_exceeds_the_burst_suspends_bursts_for_a_second() {
        let start = crate::background::instant();
        let mut allowance = Allowance::new(start);
        for (millis, size, expected) in [
            (0, 4, 4),
            (50, 9, 4),
            (100, 9, 1),
            (990, 2, 1),
            (1_050, 2, 2),
        ] {
            let now = start + Duration::from_millis(millis);
            assert_eq!((0..size).filter(|_| allowance.take(now)).count(), expected);
            if expected < size {
                allowance.rejected(now);
            }
        }
    }
}
