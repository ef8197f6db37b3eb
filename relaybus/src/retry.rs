//! Retry policies: capped exponential backoff with full jitter.
//!
//! The delay before a retry depends only on the policy, the number of failed attempts and a random number.

use std::time::Duration;

use crate::error::{Error, Result};

/// How many times a failed delivery is attempted, and how long it waits between attempts.
///
/// The default is 80 attempts, which last for more than a day. The backoff starts at 1 second and doubles after each
/// failure, up to an hour. The actual delay is a random time between zero and the backoff (full jitter).
///
/// ```
/// use std::time::Duration;
/// use relaybus::RetryPolicy;
/// let policy = RetryPolicy { attempts: Some(5), ..RetryPolicy::default() };
/// assert_eq!(policy.ceiling(1), Duration::from_secs(1));
/// assert_eq!(policy.ceiling(3), Duration::from_secs(4));
/// assert_eq!(policy.ceiling(1000), Duration::from_secs(3_600));
/// ```
#[doc(alias("backoff", "jitter"))]
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RetryPolicy {
    /// The maximum number of attempts, including the first. `None` retries forever. Ten worker crashes in a row use up
    /// any limit.
    ///
    /// Lower this limit only while few deliveries are waiting for a retry. Normally, a delivery can be pending with no
    /// attempts left only if its worker crashed. So if a waiting delivery has used exactly as many attempts as the new
    /// limit, the bus suspects that it crashes workers. The bus then pauses all other handlers in the process while
    /// that delivery gets one last attempt.
    #[doc(alias("max_attempts", "max_retries"))]
    pub attempts: Option<u32>,
    /// The upper bound of the delay before the second attempt.
    pub initial_delay: Duration,
    /// The factor by which the upper bound of the delay grows after each further failure. Must be at least 1.
    pub factor: f64,
    /// The maximum delay between two attempts.
    pub max_delay: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            attempts: Some(80),
            initial_delay: Duration::from_secs(1),
            factor: 2.0,
            max_delay: Duration::from_secs(3_600),
        }
    }
}

impl RetryPolicy {
    /// Returns the default policy for routes: unlimited attempts, with a backoff that starts at 1 second and doubles up
    /// to 5 minutes.
    #[must_use]
    pub fn route_default() -> Self {
        Self {
            attempts: None,
            max_delay: Duration::from_secs(300),
            ..Self::default()
        }
    }

    /// Returns this policy with the fields that are set in `overrides` replaced.
    #[must_use]
    pub fn overridden(self, overrides: &RetryOverrides) -> Self {
        Self {
            attempts: match overrides.attempts {
                Some(Attempts::Limited(attempts)) => Some(attempts),
                Some(Attempts::Unlimited) => None,
                None => self.attempts,
            },
            initial_delay: overrides.initial_delay.unwrap_or(self.initial_delay),
            factor: overrides.factor.unwrap_or(self.factor),
            max_delay: overrides.max_delay.unwrap_or(self.max_delay),
        }
    }

    /// Checks that the policy is valid. `whose` is put at the start of the error message to identify the policy.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if `attempts` is zero, `factor` is not a finite number of at least 1,
    /// `initial_delay` is below 1 ms, or `max_delay` is below `initial_delay`.
    pub fn validate(&self, whose: &str) -> Result<()> {
        let refuse = |what: String| Err(Error::configuration(format!("{whose}: {what}")));
        if self.attempts == Some(0) {
            return refuse("`attempts` is 0, expected at least 1".to_owned());
        }
        if !(self.factor.is_finite() && self.factor >= 1.0) {
            return refuse(format!(
                "`factor` is {}, expected a finite number of at least 1",
                self.factor
            ));
        }
        if self.initial_delay < Duration::from_millis(1) {
            return refuse(format!(
                "`initial_delay` is {:?}, but must be at least 1ms, so that a failing handler is not retried in a busy loop",
                self.initial_delay
            ));
        }
        if self.max_delay < self.initial_delay {
            return refuse(format!(
                "`max_delay` ({:?}) is below `initial_delay` ({:?}): increase `max_delay` or decrease `initial_delay`",
                self.max_delay, self.initial_delay
            ));
        }
        Ok(())
    }

    /// Returns the upper bound of the delay after `failures` failed attempts. Pass 1 for the delay after the first
    /// failure.
    #[must_use]
    pub fn ceiling(&self, failures: u32) -> Duration {
        let exponent = f64::from(failures.saturating_sub(1));
        // In floating point the power saturates at infinity, which the cap turns into `max_delay`;
        // a product of integers would overflow at some attempt.
        let seconds = self.initial_delay.as_secs_f64() * self.factor.powf(exponent);
        let cap = self.max_delay.as_secs_f64();
        if seconds >= cap || seconds.is_nan() {
            self.max_delay
        } else {
            Duration::from_secs_f64(seconds)
        }
    }

    /// Returns the delay after `failures` failed attempts. `random` is a number in `0.0..1.0` that selects a delay
    /// between zero and [`RetryPolicy::ceiling`] (full jitter).
    #[must_use]
    pub fn delay(&self, failures: u32, random: f64) -> Duration {
        let ceiling = self.ceiling(failures);
        // Not a number counts as no jitter, and what is too long to represent as
        // the ceiling itself.
        let share = if random.is_nan() {
            1.0
        } else {
            random.clamp(0.0, 1.0)
        };
        Duration::try_from_secs_f64(ceiling.as_secs_f64() * share)
            .unwrap_or(ceiling)
            .min(ceiling)
    }

    /// Whether the attempt limit allows another attempt after `failures` failed attempts.
    #[must_use]
    pub fn allows_another(&self, failures: u32) -> bool {
        self.attempts.is_none_or(|attempts| failures < attempts)
    }
}

/// An attempt limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempts {
    /// At most this many attempts, including the first.
    Limited(u32),
    /// Retry forever.
    Unlimited,
}

/// Retry settings for one handler or route. Fields that are `None` keep the value from the bus's retry policy or, for a
/// route, from [`RetryPolicy::route_default`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RetryOverrides {
    /// See [`RetryPolicy::attempts`].
    pub attempts: Option<Attempts>,
    /// See [`RetryPolicy::initial_delay`].
    pub initial_delay: Option<Duration>,
    /// See [`RetryPolicy::factor`].
    pub factor: Option<f64>,
    /// See [`RetryPolicy::max_delay`].
    pub max_delay: Option<Duration>,
}

impl RetryOverrides {
    /// Overrides nothing.
    pub const NONE: Self = Self {
        attempts: None,
        initial_delay: None,
        factor: None,
        max_delay: None,
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retry_delay_stays_within_its_bounds_at_any_attempt() {
        let policy = RetryPolicy {
            attempts: None,
            initial_delay: Duration::from_millis(100),
            factor: 2.0,
            max_delay: Duration::from_secs(30),
        };
        let chance = crate::task::Chance::seeded(1);
        for failures in [0, 1, 2, 31, 32, 63, 64, 65, 1000, u32::MAX] {
            let mut sum = Duration::ZERO;
            for _ in 0..10_000 {
                let delay = policy.delay(failures, chance.unit());
                assert!(delay <= policy.ceiling(failures) && delay <= policy.max_delay);
                sum += delay;
            }
            if failures > 31 {
                let mean = sum.as_secs_f64() / 10_000.0;
                assert!(
                    (14.0..16.0).contains(&mean),
                    "full jitter at the cap has mean cap/2, got {mean}"
                );
            }
        }
    }

    #[test]
    fn invalid_retry_policies_are_rejected() {
        let good = RetryPolicy::default();
        assert!(good.validate("retry").is_ok());
        let bad = [
            RetryPolicy {
                attempts: Some(0),
                ..good
            },
            RetryPolicy {
                factor: f64::NAN,
                ..good
            },
            RetryPolicy {
                factor: f64::INFINITY,
                ..good
            },
            RetryPolicy {
                factor: 0.0,
                ..good
            },
            RetryPolicy {
                factor: -1.0,
                ..good
            },
            RetryPolicy {
                initial_delay: Duration::ZERO,
                ..good
            },
            RetryPolicy {
                max_delay: Duration::from_millis(1),
                ..good
            },
        ];
        for policy in bad {
            assert_eq!(
                policy.validate("retry").unwrap_err().code(),
                "RELAYBUS_CONFIGURATION"
            );
        }
        let huge = RetryPolicy {
            factor: 1e300,
            ..good
        };
        assert!(huge.validate("retry").is_ok());
        assert_eq!(huge.ceiling(5), good.max_delay);
    }

    #[test]
    fn any_random_number_gives_a_delay_within_the_ceiling() {
        let longest = RetryPolicy {
            initial_delay: Duration::MAX,
            max_delay: Duration::MAX,
            ..RetryPolicy::default()
        };
        for policy in [RetryPolicy::default(), longest] {
            for random in [
                f64::NAN,
                f64::INFINITY,
                f64::NEG_INFINITY,
                -1.0,
                0.0,
                0.5,
                1.0,
                2.0,
            ] {
                assert!(policy.delay(3, random) <= policy.ceiling(3), "{random}");
            }
        }
    }

    #[test]
    fn overrides_leave_unset_fields_unchanged() {
        let overrides = RetryOverrides {
            attempts: Some(Attempts::Unlimited),
            ..RetryOverrides::NONE
        };
        let policy = RetryPolicy::default().overridden(&overrides);
        assert_eq!(
            policy,
            RetryPolicy {
                attempts: None,
                ..RetryPolicy::default()
            }
        );
    }
}
