//! The server's clock as this process knows it.
//!
//! An insert cannot ask for the server's time, and the server tells it in milliseconds. So the last
//! answer is carried on by a clock that only passes, and is moved no further than a new answer
//! forces it to. The wall clock of this machine plays no part.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use mongodb::bson::DateTime;
use relaybus::clock::Timestamp;

use super::lock;
use crate::background::{instant, passed_since};

/// How long an answer is carried on.
const FRESH: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct ServerClock(Mutex<Option<(Timestamp, Instant)>>);

impl ServerClock {
    /// The server's time, unless it has to be asked again.
    pub(crate) fn now(&self) -> Option<Timestamp> {
        let (time, at) = (*lock(&self.0))?;
        let passed = passed_since(at);
        (passed < FRESH).then(|| time.after(passed))
    }

    /// Takes in the answer to a question that was sent at `sent`; the server's time.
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
