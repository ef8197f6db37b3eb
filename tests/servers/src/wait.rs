//! Polls for a condition, because servers and other processes do not signal their progress.

use std::time::{Duration, Instant};

/// Polls `condition` every 10 ms until it holds.
///
/// # Panics
/// After one minute, with `what` in the message.
#[cfg(feature = "tokio")]
pub async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    Wait::at_most(Duration::from_secs(60))
        .until(what, condition)
        .await;
}

/// A timeout and a poll interval.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
}

impl Wait {
    /// Polls every 10 ms, for `timeout` of real time.
    pub fn at_most(timeout: Duration) -> Self {
        let interval = Duration::from_millis(10);
        Self { timeout, interval }
    }

    /// Sets the poll interval.
    pub fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Blocks until `check` succeeds.
    ///
    /// # Errors
    /// The last error of `check`, after the timeout.
    pub fn blocking<T, E>(self, mut check: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let began = Instant::now();
        loop {
            let result = check();
            if result.is_ok() || began.elapsed() > self.timeout {
                return result;
            }
            // sleep: there is no signal to wait for.
            std::thread::sleep(self.interval);
        }
    }

    /// Waits until `condition` holds.
    ///
    /// # Panics
    /// After the timeout, even if `condition` hangs, with `what` in the message.
    #[cfg(feature = "tokio")]
    pub async fn until(self, what: &str, mut condition: impl AsyncFnMut() -> bool) {
        // One Tokio timeout around the loop would expire early when a test pauses Tokio's clock.
        let began = Instant::now();
        let left = || self.timeout.saturating_sub(began.elapsed());
        while tokio::time::timeout(left(), condition()).await != Ok(true) {
            assert!(!left().is_zero(), "timed out waiting: {what}");
            // sleep: there is no signal to wait for.
            tokio::time::sleep(self.interval).await;
        }
    }
}
