//! This process's estimate of the server's clock.
//!
//! The store computes timestamps itself, because an insert cannot refer to the server's time. It takes the last time
//! that the server reported, and adds the time that has passed on the local monotonic clock. A report is imprecise,
//! because it has only milliseconds and takes time to arrive. It therefore changes the estimate only if the two differ
//! by more than that imprecision, and only as far as is needed to agree with the report. The local wall clock is never
//! used.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use mongodb::bson::DateTime;
use relaybus::clock::Timestamp;

use super::lock;
use crate::background::{elapsed_since, instant};

/// How long a time that the server reported is extrapolated, before the server must be queried again.
const MAX_ESTIMATE_AGE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct ServerClock(Mutex<Option<(Timestamp, Instant)>>);

impl ServerClock {
    /// Returns the estimated server time, or `None` if there is no recent report and the server must be queried.
    pub(crate) fn now(&self) -> Option<Timestamp> {
        let (time, at) = (*lock(&self.0))?;
        let elapsed = elapsed_since(at);
        (elapsed < MAX_ESTIMATE_AGE).then(|| time.after(elapsed))
    }

    /// Updates the estimate with `server_time`, the time that the server reported for a request sent at `sent`. Returns
    /// the new estimate.
    pub(crate) fn update(&self, sent: Instant, server_time: DateTime) -> Timestamp {
        let mut known = lock(&self.0);
        let received = instant();
        let min = Timestamp::from_micros(server_time.timestamp_millis().saturating_mul(1_000));
        let max = min.after(received - sent + Duration::from_millis(1));
        let now = known.map_or(min, |(time, at)| time.after(received - at).clamp(min, max));
        *known = Some((now, received));
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_the_servers_clock_applies_with_the_next_response() {
        const HOUR: i64 = 3_600_000;
        let clock = ServerClock::default();
        assert_eq!(clock.now(), None);
        for hour in [5, 9, 2] {
            let now = clock.update(instant(), DateTime::from_millis(hour * HOUR));
            assert_eq!(now.as_millis() / HOUR, hour);
        }
    }
}
