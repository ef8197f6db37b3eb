//! This process's estimate of the server's clock.
//!
//! An insert cannot use the server's time, and the server reports its time only in milliseconds. The last reported time
//! is therefore extrapolated with the local monotonic clock. A new report corrects the estimate only as far as is
//! needed to agree with that report. The local wall clock is never used.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use mongodb::bson::DateTime;
use relaybus::clock::Timestamp;

use super::lock;
use crate::background::{elapsed_since, instant};

/// How long a time that the server reported is extrapolated, before the server must be queried again.
const FRESH: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct ServerClock(Mutex<Option<(Timestamp, Instant)>>);

impl ServerClock {
    /// Returns the estimated server time, or `None` if there is no recent report and the server must be queried.
    pub(crate) fn now(&self) -> Option<Timestamp> {
        let (time, at) = (*lock(&self.0))?;
        let passed = elapsed_since(at);
        (passed < FRESH).then(|| time.after(passed))
    }

    /// Updates the estimate with `told`, the time that the server reported for a request sent at `sent`. Returns the
    /// new estimate.
    pub(crate) fn learn(&self, sent: Instant, told: DateTime) -> Timestamp {
        let mut known = lock(&self.0);
        let answered = instant();
        let least = Timestamp::from_micros(told.timestamp_millis().saturating_mul(1_000));
        let most = least.after(answered - sent + Duration::from_millis(1));
        let now = known.map_or(least, |(time, at)| {
            time.after(answered - at).clamp(least, most)
        });
        *known = Some((now, answered));
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_of_the_servers_clock_counts_with_the_next_answer() {
        const HOUR: i64 = 3_600_000;
        let clock = ServerClock::default();
        assert_eq!(clock.now(), None);
        for hour in [5, 9, 2] {
            let now = clock.learn(instant(), DateTime::from_millis(hour * HOUR));
            assert_eq!(now.as_millis() / HOUR, hour);
        }
    }
}
