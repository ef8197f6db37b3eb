//! Computes the redelivery delays. Each delay has a retry queue, whose messages expire and return to the main queue.
//!
//! A single queue with per-message TTLs would not work: only its first message can expire, so a long delay would block
//! shorter ones.

use std::time::Duration;

use relaybus::{Error, Result};

use crate::shared::backoff::Backoff;

/// The maximum number of retry queues. Each is a quorum queue, which costs the broker memory and a Raft group.
const MAX_TIERS: usize = 40;

/// The delays in milliseconds, growing from the first up to the last.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tiers(pub(super) Backoff);

fn millis(delay: Duration) -> u64 {
    u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)
}

impl Tiers {
    pub(super) fn check(self) -> Result<()> {
        let (first, last): (u64, u64) = (millis(self.0.next), millis(self.0.max));
        if first == 0 || first > last || last > u32::MAX.into() {
            return Err(Error::configuration(format!(
                "`redelivery_backoff` ranges from {first} ms to {last} ms: both values must be between 1 ms and 49 days, and the initial delay must not exceed the maximum"
            )));
        }
        self.0.check("redelivery_backoff")?;
        if self.all().nth(MAX_TIERS).is_some() {
            return Err(Error::configuration(format!(
                "`redelivery_backoff` would need more than {MAX_TIERS} retry queues: raise `redelivery_factor`, or narrow the range"
            )));
        }
        Ok(())
    }

    pub(super) fn all(self) -> impl Iterator<Item = u64> {
        let next = move |delay: &u64| {
            let grown: u64 = millis(self.0.grown(Duration::from_millis(*delay)));
            (*delay < millis(self.0.max) && self.0.factor > 1.0).then_some(grown.max(delay + 1))
        };
        std::iter::successors(Some(millis(self.0.next)), next)
    }

    /// Returns the delay after this many redeliveries. It applies the jitter, and rounds randomly to a neighbouring
    /// tier in a way that preserves the mean. Messages that failed together therefore return at different times.
    #[allow(
        clippy::disallowed_methods,
        reason = "a real broker repeats from no seed"
    )]
    pub(super) fn draw(self, redeliveries: usize) -> u64 {
        let step: u64 = self
            .all()
            .take(redeliveries.saturating_add(1))
            .last()
            .unwrap_or(1);
        let wanted: u64 = millis(self.0.jittered(Duration::from_millis(step)));
        let above = self.all().find(|tier| *tier >= wanted).unwrap_or(step);
        let below = self.all().take_while(|tier| *tier < wanted).last();
        below
            .filter(|below| fastrand::u64(*below..above) >= wanted)
            .unwrap_or(above)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_to_retry_queue_delays_preserves_the_mean_delay() {
        let tiers = Tiers(Backoff::new(
            Duration::from_secs(2),
            Duration::from_secs(300),
        ));
        let seconds: Vec<u64> = tiers.all().map(|delay| delay / 1000).collect();
        assert_eq!(seconds, [2, 4, 8, 16, 32, 64, 128, 256, 300]);
        for (redeliveries, average) in [(0, 2000), (3, 12_000), (usize::MAX, 225_000)] {
            let draws: Vec<u64> = (0..10_000).map(|_| tiers.draw(redeliveries)).collect();
            assert!(draws.iter().all(|delay| seconds.contains(&(delay / 1000))));
            assert!((draws.iter().sum::<u64>() / 10_000).abs_diff(average) < average / 20);
        }
    }

    /// Retry queues are named after their delays, so a change in rounding would rename deployed queues.
    #[test]
    fn the_backoff_factor_determines_the_retry_queue_delays() {
        let tiers = |first: u64, last: u64, factor: f64| -> Vec<u64> {
            let backoff = Backoff::new(Duration::from_millis(first), Duration::from_millis(last));
            Tiers(Backoff { factor, ..backoff }).all().collect()
        };
        assert_eq!(tiers(100, 1000, 3.0), [100, 300, 900, 1000]);
        assert_eq!(tiers(100, 1000, 1.0), [100]);
        for first in 1..3000 {
            assert_eq!(tiers(first, first * 4, 2.0), [first, first * 2, first * 4]);
        }
    }
}
