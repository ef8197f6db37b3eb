//! Exponential backoff with a cap and jitter, so that replicas do not retry at the same time.

use std::time::Duration;

#[cfg(any(feature = "kafka", feature = "rabbitmq"))]
use relaybus::{Error, Result};

/// How much of a backoff delay is left to chance, so that replicas do not retry at the same moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(
    not(feature = "rabbitmq"),
    allow(dead_code, unreachable_pub, reason = "only RabbitMQ has the option")
)]
pub enum Jitter {
    /// The delay is between half of the backoff and all of it. This is the default.
    #[default]
    Equal,
    /// The delay is between zero and the backoff.
    Full,
    /// The delay is the backoff.
    None,
}

/// The retry delays for consecutive failures. Each series of failures starts with a copy of the configured `Backoff`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pub(crate) next: Duration,
    pub(crate) max: Duration,
    pub(crate) factor: f64,
    pub(crate) jitter: Jitter,
}

impl Backoff {
    pub(crate) const fn new(initial: Duration, max: Duration) -> Self {
        Self {
            next: initial,
            max,
            factor: 2.0,
            jitter: Jitter::Equal,
        }
    }

    /// Rejects delays that are zero or would decrease. `option` is the option's name for the error message.
    #[cfg(any(feature = "kafka", feature = "rabbitmq"))]
    pub(crate) fn check(&self, option: &str) -> Result<()> {
        if self.next.is_zero() || self.next > self.max {
            return Err(Error::configuration(format!(
                "`{option}` ranges from {:?} to {:?}: the initial delay must be greater than zero and must not exceed the maximum",
                self.next, self.max
            )));
        }
        if !(self.factor.is_finite() && self.factor >= 1.0) {
            return Err(Error::configuration(format!(
                "the factor of `{option}` is {}: set a finite number of at least 1",
                self.factor
            )));
        }
        Ok(())
    }

    /// Returns the backoff delay that follows the delay `step`, before jitter.
    pub(crate) fn grown(&self, step: Duration) -> Duration {
        let grown = Duration::try_from_secs_f64(step.as_secs_f64() * self.factor);
        grown.unwrap_or(Duration::MAX).min(self.max)
    }

    /// Applies random jitter to the backoff delay `step`.
    #[allow(
        clippy::disallowed_methods,
        reason = "a real broker repeats from no seed"
    )]
    pub(crate) fn jittered(&self, step: Duration) -> Duration {
        let random_part: Duration = match self.jitter {
            Jitter::Equal => step / 2,
            Jitter::Full => step,
            Jitter::None => Duration::ZERO,
        };
        step - random_part / 1000 * fastrand::u32(..=1000)
    }

    pub(crate) fn next_wait(&mut self) -> Duration {
        let step: Duration = self.next;
        self.next = self.grown(step);
        self.jittered(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_delays_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
        for step in [100, 200, 400, 500, 500] {
            assert!((step / 2..=step).contains(&backoff.next_wait().as_millis()));
        }
        assert!(Backoff::new(Duration::MAX, Duration::MAX).next_wait() >= Duration::MAX / 2);
    }

    #[test]
    fn backoff_delays_use_the_configured_factor_and_jitter() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
        (backoff.factor, backoff.jitter) = (3.0, Jitter::None);
        assert_eq!(
            [(); 4].map(|()| backoff.next_wait().as_millis()),
            [100, 300, 900, 1000]
        );
        backoff.jitter = Jitter::Full;
        assert!((0..1000).any(|_| backoff.next_wait() < Duration::from_millis(250)));
    }
}
