//! Waits between attempts: doubled each time, capped, and spread so that replicas do not return together.

use std::time::Duration;

use relaybus::{Error, Result};

/// The waits of one series of failures. Each series starts with a copy of the configured value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    pub(crate) const fn new(initial: Duration, max: Duration) -> Self {
        Self { next: initial, max }
    }

    /// Refuses waits that would spin or shrink. `option` is the name that the user knows them by.
    pub(crate) fn check(&self, option: &str) -> Result<()> {
        if self.next.is_zero() || self.next > self.max {
            return Err(Error::configuration(format!(
                "`{option}` ranges from {:?} to {:?}: the initial delay must be greater than zero and must not exceed the maximum",
                self.next, self.max
            )));
        }
        Ok(())
    }

    /// The next wait: between half of the present step and all of it.
    #[allow(
        clippy::disallowed_methods,
        reason = "a real broker repeats from no seed"
    )]
    pub(crate) fn next_wait(&mut self) -> Duration {
        let step = self.next;
        self.next = step.saturating_mul(2).min(self.max);
        step - step / 2000 * fastrand::u32(..=1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_cap() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
        for step in [100, 200, 400, 500, 500] {
            assert!((step / 2..=step).contains(&backoff.next_wait().as_millis()));
        }
        assert!(Backoff::new(Duration::MAX, Duration::MAX).next_wait() >= Duration::MAX / 2);
    }
}
