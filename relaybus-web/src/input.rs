//! Parses the numbers, times and durations that people type. The CLI uses this module too; it is not a stable API.

use std::time::Duration;

use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo, civil};
use relaybus::admin::words::number;
use relaybus::clock::{Timestamp, parse_duration};
use relaybus::{Error, Result};

const DAY_MICROS: i64 = 86_400_000_000;
/// The length of a present-day time in microseconds since the Unix epoch, as JSON output has it.
const MICROS_DIGITS: usize = 16;

/// Parses a whole number, which may have the commas that the CLI and the dashboard print.
///
/// # Errors
/// Returns `RELAYBUS_CONFIGURATION` for any other text, such as `1,5`.
pub fn count(text: &str) -> Result<u64> {
    let text: &str = trimmed(text);
    let count: Option<u64> = text.replace(',', "").parse().ok();
    count
        .filter(|count| !text.contains(',') || number(*count) == text)
        .ok_or_else(|| {
            let text = text.escape_debug();
            Error::configuration(format!(
                "`{text}` is not a whole number: write it as `10` or `1,000`"
            ))
        })
}

/// Parses a duration such as `10m`, `1h30m`, `2 hours`, `1 h 21 min` or `PT2H`.
///
/// # Errors
/// Returns `RELAYBUS_CONFIGURATION` if the text is ambiguous or not a duration.
pub fn duration(text: &str) -> Result<Duration> {
    let text: &str = trimmed(text);
    if let Ok(duration) = parse_duration(text) {
        return Ok(duration);
    }
    let invalid = |why: &str| Error::configuration(format!("`{}` {why}", text.escape_debug()));
    if text.parse::<f64>().is_ok() {
        return Err(invalid("has no unit: add `s`, `min`, `h` or `d`"));
    }
    if !text.starts_with(['P', 'p'])
        && text
            .split(|c: char| !c.is_alphabetic())
            .any(|unit| unit == "M")
    {
        return Err(invalid(
            "could mean minutes or months: write `min` or a number of days",
        ));
    }
    let malformed = || {
        invalid("is not a duration: write numbers with units, such as `90s`, `1h30m` or `7 days`")
    };
    let span: Span = text.to_lowercase().parse().map_err(|_| malformed())?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err(invalid(
            "has no fixed length: write months and years as a number of days",
        ));
    }
    let signed = span
        .to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_| malformed())?;
    signed
        .try_into()
        .map_err(|_| invalid("is negative: write the duration without a sign or `ago`"))
}

/// A point in time that may depend on the current time.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    base: Base,
    /// Whether it is written as the CLI and the dashboard print times, which omits the fraction of the second.
    is_truncated: bool,
}

#[derive(Clone, Copy, Debug)]
enum Base {
    Ago(Duration),
    At(Timestamp),
    /// The time since midnight, in microseconds.
    Today(i64),
}

impl Moment {
    /// Parses an age such as `2h`, an ISO 8601 date or time, or a time of today. The default zone is UTC.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the text is ambiguous or not a time.
    pub fn parse(text: &str) -> Result<Self> {
        let text: &str = trimmed(text);
        let local: &str = ["UTC", "utc", "GMT"]
            .iter()
            .fold(text, |text, zone| text.trim_end_matches(zone))
            .trim_end();
        let is_truncated: bool =
            local.matches(':').count() == 2 && !local.contains(['T', 't', 'Z', 'z', '.', '+']);
        let base: Base = if let Some(micros) = absolute(local) {
            Base::At(Timestamp::from_micros(micros.max(0)))
        } else if let Some(time) = local
            .parse::<civil::Time>()
            .ok()
            .filter(|_| is_time_of_day(local))
        {
            Base::Today(time.duration_since(civil::Time::midnight()).as_micros() as i64)
        } else if local
            .get(1..)
            .is_some_and(|rest| rest.contains([':', '-', '/']))
            || local.matches('.').count() > 1
        {
            return Err(Error::configuration(format!(
                "`{}` is not a valid time: write the year first, as in `2026-01-31 14:00` for UTC or `2026-01-31T14:00+02:00`",
                text.escape_debug()
            )));
        } else {
            let age = duration(text.trim_end_matches("ago"));
            Base::Ago(age.map_err(|error| {
                Error::configuration(format!(
                    "{error}; or give a time, such as `14:00` or `2026-01-31 14:00`"
                ))
            })?)
        };
        Ok(Self { base, is_truncated })
    }

    /// Returns the time as the start of a period.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` for a time of day that has not come yet today.
    pub fn start(self, now: Timestamp) -> Result<Timestamp> {
        match self.base {
            Base::Ago(age) => Ok(now.before(age).max(Timestamp::EPOCH)),
            Base::At(at) => Ok(at),
            Base::Today(micros) => {
                let at =
                    Timestamp::from_micros(now.as_micros() - now.as_micros() % DAY_MICROS + micros);
                (at <= now).then_some(at).ok_or_else(|| {
                    Error::configuration(format!(
                        "{at} is in the future: give the time in UTC, or add a date"
                    ))
                })
            }
        }
    }

    /// Returns the time as the end of a period, which includes the whole second of a printed time.
    ///
    /// # Errors
    /// The same as for [`Moment::start`].
    pub fn end(self, now: Timestamp) -> Result<Timestamp> {
        let rest = Duration::from_micros(if self.is_truncated { 999_999 } else { 0 });
        Ok(self.start(now)?.after(rest))
    }
}

/// The microseconds since the Unix epoch of a text that has a date.
fn absolute(text: &str) -> Option<i64> {
    if text.len() == MICROS_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse().ok();
    }
    let text: String = text.replace(" +", "+").replace(" -", "-");
    // The name of a zone without an offset would be ignored.
    let in_utc = || {
        Offset::UTC
            .to_timestamp(
                text.parse::<civil::DateTime>()
                    .ok()
                    .filter(|_| !text.contains('['))?,
            )
            .ok()
    };
    Some(
        text.parse::<jiff::Timestamp>()
            .ok()
            .or_else(in_utc)?
            .as_microsecond(),
    )
}

/// The parser would also take `14` for a time, and would ignore an offset.
fn is_time_of_day(text: &str) -> bool {
    text.contains(':')
        && text
            .chars()
            .all(|c| c.is_ascii_digit() || matches!(c, ':' | '.'))
}

fn trimmed(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '"' | '\''))
}

#[cfg(test)]
mod tests {
    use relaybus::admin::words;

    use super::*;

    #[test]
    fn durations_are_read_as_typed_and_as_printed() {
        for text in [
            "90m",
            "1h30m",
            "1 h 30 min",
            "1.5h",
            "90 Minutes",
            "1 hour, 30 minutes",
            "PT1H30M",
            " 5400s\r\n",
        ] {
            assert_eq!(duration(text).unwrap().as_secs(), 5_400, "{text}");
        }
        for millis in [
            320,
            4_200,
            352_000,
            600_000,
            4_860_000,
            259_200_000,
            270_000_000,
        ] {
            let span = Duration::from_millis(millis);
            assert_eq!(duration(&words::span(span)).unwrap(), span);
        }
        for (text, cause) in [
            ("30", "no unit"),
            ("1M", "minutes or months"),
            ("2 months", "fixed length"),
            ("P1M", "fixed length"),
            ("-5m", "negative"),
            ("soon", "not a duration"),
            ("", "not a duration"),
        ] {
            let error: String = duration(text).unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn times_are_read_as_typed_and_as_printed() {
        let [at, now]: [Timestamp; 2] =
            ["2026-01-02T14:00:00Z", "2026-01-02T16:00:00Z"].map(|text| text.parse().unwrap());
        let spellings = [
            "2026-01-02T14:00:00Z",
            "2026-01-02 14:00",
            "2026-01-02 14:00:00",
            "2026-01-02 14:00:00 UTC",
            "2026-01-02T16:00+02:00",
            "2026-01-02 09:00:00 -0500",
            "2026-01-02 14:00:00+00",
            "20260102T140000Z",
            "14:00",
            "14:00:00",
            "2h",
            "2 hours ago",
            &at.as_micros().to_string(),
        ];
        for text in spellings {
            assert_eq!(
                Moment::parse(text).unwrap().start(now).unwrap(),
                at,
                "{text}"
            );
        }
        let late: Timestamp = at.after(Duration::from_millis(700));
        assert!(
            Moment::parse(&words::time(late, now))
                .unwrap()
                .end(now)
                .unwrap()
                >= late
        );
        assert_eq!(
            Moment::parse("2026-01-02T14:00:00Z")
                .unwrap()
                .end(now)
                .unwrap(),
            at
        );
        for text in [
            "30",
            "1M",
            "01/02/2026",
            "2.1.2026",
            "2026-02-30",
            "2026-01-02 14:00 CET",
            "2026-01-02T14:00[Europe/Berlin]",
            "14:00+02:00",
            "17:00",
        ] {
            assert!(
                Moment::parse(text)
                    .and_then(|moment| moment.start(now))
                    .is_err(),
                "{text}"
            );
        }
    }
}
