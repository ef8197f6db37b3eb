//! A cron expression in a time zone, and the times that it matches.

use std::fmt;
use std::time::Duration;

use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

use crate::clock::Timestamp;
use crate::error::{Error, Result};

relaybus_macros::cron_syntax!();

/// Creates a [`Cron`](crate::recurring::Cron) from an expression and a time zone, and checks both at compile time.
///
/// ```
/// let weekdays = relaybus::recurring::cron!("0 9 * * MON-FRI", "America/New_York");
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! __cron {
    ($($arguments:tt)*) => {
        $crate::recurring::Cron::__unchecked($crate::__private::cron_arguments!($($arguments)*))
    };
}

/// A cron expression in a time zone. Create it with [`cron!`](crate::recurring::cron), or with [`Cron::new`] if it
/// comes from configuration.
///
/// An expression has five fields, or six with seconds first, or is an alias such as `@daily`. A fixed time that daylight
/// saving skips occurs when the gap ends, and one that it repeats occurs once. Wildcards and steps follow real time.
///
/// Weekdays are `mon` to `sun`, or 0 to 7 with both ends for Sunday. If both the day and the weekday are set, either
/// one matches. A step starts again in every period of its field: `*/45` means minutes 0 and 45, `5/45` means 5 and 50,
/// and `*/90` is rejected. `*/1` is the same as `*`.
#[derive(Clone)]
pub struct Cron {
    pub(super) expression: String,
    pub(super) time_zone: String,
    parsed: Result<(croner::Cron, TimeZone), String>,
}

impl Cron {
    /// Parses a cron expression and an IANA time zone name, such as `Europe/Berlin` or `UTC`.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if either is invalid, or if the schedule never occurs.
    pub fn new(expression: &str, time_zone: &str) -> Result<Self> {
        let cron: Self = Self::__unchecked((expression, time_zone));
        cron.fault()
            .map_or(Ok(cron), |fault| Err(Error::configuration(fault)))
    }

    /// Lets `cron!` return a value without a `Result`. The bus's `build` reports any fault.
    #[doc(hidden)]
    #[must_use]
    pub fn __unchecked((expression, time_zone): (&str, &str)) -> Self {
        let (expression, time_zone): (&str, &str) = (expression.trim(), time_zone.trim());
        Self {
            expression: expression.to_owned(),
            time_zone: time_zone.to_owned(),
            parsed: cron_syntax::pattern(expression)
                .and_then(|pattern| Ok((pattern, cron_syntax::zone(time_zone)?))),
        }
    }

    /// Returns the first tick that is later than `time`, or `None` if there is none before the year 5000.
    #[must_use]
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let (pattern, zone) = self.parsed.as_ref().ok()?;
        let second: i64 = time.as_micros().div_euclid(1_000_000);
        let local: ZonedDateTime = jiff::Timestamp::from_second(second)
            .ok()?
            .to_zoned_datetime(zone.clone());
        let next: ZonedDateTime = pattern.find_next_occurrence(&local, false).ok()?;
        Some(Timestamp::from_micros(next.timestamp().as_microsecond()))
    }

    pub(super) fn fault(&self) -> Option<String> {
        match &self.parsed {
            Err(fault) => Some(fault.clone()),
            Ok(_) if self.next_after(Timestamp::EPOCH).is_some() => None,
            Ok(_) => Some(format!(
                "the cron expression `{}` never occurs: choose a day that the month has",
                self.expression
            )),
        }
    }

    /// The newest `limit` ticks after `from` and up to `to`, oldest first. A binary search finds the first of them,
    /// because a long outage can span millions of ticks.
    pub(super) fn newest(&self, from: Timestamp, to: Timestamp, limit: usize) -> Vec<Timestamp> {
        let ticks = |after: Timestamp| {
            std::iter::successors(self.next_after(after), |tick| self.next_after(*tick))
                .take_while(move |tick| *tick <= to)
        };
        let fits = |after: Timestamp| ticks(after).nth(limit).is_none();
        let (mut early, mut late): (Timestamp, Timestamp) =
            (from, if fits(from) { from } else { to });
        while late.since(early) > Duration::from_secs(1) {
            let middle: Timestamp = early.after(late.since(early) / 2);
            if fits(middle) {
                late = middle;
            } else {
                early = middle;
            }
        }
        ticks(late).collect()
    }
}

impl fmt::Debug for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cron")
            .field(&self.expression)
            .field(&self.time_zone)
            .finish()
    }
}
