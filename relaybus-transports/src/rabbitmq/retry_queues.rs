//! The delays of redeliveries. Each is a queue whose messages expire after that time and go back.
//!
//! One queue with a time for each message would not do: only its first message can expire, so a long delay
//! would hold up short ones.

use std::time::Duration;

use relaybus::{Error, Result};

/// The delays in milliseconds: doubling from the first up to the last.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tiers {
    first: u64,
    last: u64,
}

impl Tiers {
    pub(super) fn new(first: Duration, last: Duration) -> Self {
        let millis = |delay: Duration| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        Self {
            first: millis(first),
            last: millis(last),
        }
    }

    pub(super) fn check(self) -> Result<()> {
        let Self { first, last } = self;
        if first == 0 || first > last || last > u32::MAX.into() {
            return Err(Error::configuration(format!(
                "`redelivery_backoff` ranges from {first} ms to {last} ms: both values must be between 1 ms and 49 days, and the initial delay must not exceed the maximum"
            )));
        }
        Ok(())
    }

    pub(super) fn all(self) -> impl Iterator<Item = u64> {
        let next = move |delay: &u64| (*delay < self.last).then(|| (delay * 2).min(self.last));
        std::iter::successors(Some(self.first), next)
    }

    /// The delay after so many redeliveries. It is drawn between half of their step and all of it, and
    /// rounded to a tier by a lot that keeps the average: messages that failed together come back apart.
    #[allow(
        clippy::disallowed_methods,
        reason = "a real broker repeats from no seed"
    )]
    pub(super) fn draw(self, redeliveries: usize) -> u64 {
        let step = self.all().nth(redeliveries).unwrap_or(self.last);
        let wanted = fastrand::u64(step / 2..=step);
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
    fn draws_are_tiers_and_keep_the_average_of_the_jitter() {
        let tiers = Tiers::new(Duration::from_secs(2), Duration::from_secs(300));
        let seconds: Vec<u64> = tiers.all().map(|delay| delay / 1000).collect();
        assert_eq!(seconds, [2, 4, 8, 16, 32, 64, 128, 256, 300]);
        for (redeliveries, average) in [(0, 2000), (3, 12_000), (usize::MAX, 225_000)] {
            let draws: Vec<u64> = (0..10_000).map(|_| tiers.draw(redeliveries)).collect();
            assert!(draws.iter().all(|delay| seconds.contains(&(delay / 1000))));
            assert!((draws.iter().sum::<u64>() / 10_000).abs_diff(average) < average / 20);
        }
    }
}
