//! A cron expression in a time zone, and the times that it matches.

use std::fmt;
use std::time::Duration;

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

use crate::clock::Timestamp;
use crate::error::{Error, Result};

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
            parsed: parse(expression, time_zone),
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

/// `cron!` makes the same checks in `relaybus-macros`.
fn parse(expression: &str, time_zone: &str) -> Result<(croner::Cron, TimeZone), String> {
    let parser: CronParser = CronParser::builder()
        .seconds(Seconds::Optional)
        .year(Year::Disallowed)
        // The default rule loses the 02:00 of `0 2,14 * * *` when daylight saving skips that hour.
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    let pattern: croner::Cron = parser.parse(expression).map_err(|error| {
        format!(
            "`{}` is not a cron expression ({}): write `[second] minute hour day month weekday`, as in `30 2 * * *`",
            expression.escape_debug(),
            error.to_string().trim_end_matches('.').replace(char::is_control, " ")
        )
    })?;
    if has_oversized_step(expression) {
        return Err(format!(
            "a step in `{}` is longer than its field, so the schedule would run too often: put the step in a larger unit, as in `0 */2 * * *`, or list the times",
            expression.escape_debug()
        ));
    }
    let zone: Option<TimeZone> = TimeZone::get(time_zone).ok();
    let zone: TimeZone = zone.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        format!(
            "`{}` is not a time zone: use an IANA name, such as `Europe/Berlin` or `UTC`",
            time_zone.escape_debug()
        )
    })?;
    Ok((pattern, zone))
}

/// A step starts again in every period of its field, so `*/90` minutes would mean every hour.
fn has_oversized_step(expression: &str) -> bool {
    const SIZES_FROM_LAST: [u16; 6] = [7, 12, 31, 24, 60, 60];
    let step = |part: &str| -> Option<u16> { part.split_once('/')?.1.parse().ok() };
    let mut fields = expression.split_whitespace().rev().zip(SIZES_FROM_LAST);
    fields.any(|(field, size)| field.split(',').any(|part| step(part) > Some(size)))
}
