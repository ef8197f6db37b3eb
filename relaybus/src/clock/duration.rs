//! Durations as text: `"250ms"`, `"30s"`, `"5m"`, `"1h"`, `"7d"`, in attributes, options and files.

use std::time::Duration;

use crate::error::{Error, Result};

/// The units with their lengths in milliseconds, the longest first.
const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Parses a duration written as a whole number followed by a unit: `ms`, `s`, `m`, `h` or `d`.
///
/// ```
/// use std::time::Duration;
/// assert_eq!(relaybus::clock::parse_duration("250ms")?, Duration::from_millis(250));
/// assert_eq!(relaybus::clock::parse_duration("7d")?, Duration::from_secs(7 * 24 * 3600));
/// assert!(relaybus::clock::parse_duration("soon").is_err());
/// # Ok::<(), relaybus::Error>(())
/// ```
///
/// # Errors
/// Returns `RELAYBUS_CONFIGURATION` if the string has another format or the duration is too large to represent.
pub fn parse_duration(text: &str) -> Result<Duration> {
    parse(text).ok_or_else(|| {
        Error::configuration(format!(
            "`{text}` is not a duration: write a whole number and one of `ms`, `s`, `m`, `h`, `d`, such as `250ms` or `7d`"
        ))
    })
}

fn parse(text: &str) -> Option<Duration> {
    let digits = text.find(|c: char| !c.is_ascii_digit())?;
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().ok()?;
    let (_, millis) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
    number.checked_mul(millis).map(Duration::from_millis)
}

/// A value that duration options accept: a [`Duration`], or a string such as `"250ms"`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a duration",
    label = "expected a string with a unit, such as `\"30s\"`, or a `std::time::Duration`"
)]
pub trait IntoDuration {
    /// Converts the value to a [`Duration`].
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the value is a string that is not a valid duration.
    fn into_duration(self) -> Result<Duration>;
}

impl IntoDuration for Duration {
    fn into_duration(self) -> Result<Duration> {
        Ok(self)
    }
}

impl IntoDuration for &str {
    fn into_duration(self) -> Result<Duration> {
        parse_duration(self)
    }
}

impl IntoDuration for String {
    fn into_duration(self) -> Result<Duration> {
        parse_duration(&self)
    }
}

/// Serde for a duration as a number of seconds.
pub(crate) mod seconds {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_f64(duration.as_secs_f64())
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        duration_of(f64::deserialize(from)?)
    }

    /// The longest duration is rounded up on its way to a float.
    fn duration_of<E: serde::de::Error>(seconds: f64) -> Result<Duration, E> {
        if seconds >= Duration::MAX.as_secs_f64() {
            return Ok(Duration::MAX);
        }
        Duration::try_from_secs_f64(seconds).map_err(E::custom)
    }

    pub(crate) mod optional {
        use serde::Serialize;

        use super::{Deserialize, Deserializer, Duration, Serializer, duration_of};

        pub(crate) fn serialize<S: Serializer>(
            duration: &Option<Duration>,
            to: S,
        ) -> Result<S::Ok, S::Error> {
            duration.as_ref().map(Duration::as_secs_f64).serialize(to)
        }

        pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
            from: D,
        ) -> Result<Option<Duration>, D::Error> {
            Option::deserialize(from)?.map(duration_of).transpose()
        }
    }
}

/// Formats a duration in the syntax of [`parse_duration`](crate::clock::parse_duration).
pub(crate) fn in_one_unit(span: Duration) -> String {
    let millis = span.as_millis();
    let fits = |(_, size): &(&str, u64)| millis.is_multiple_of((*size).into());
    let (unit, size) = UNITS.into_iter().find(fits).unwrap_or(("ms", 1));
    format!("{}{unit}", millis / u128::from(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_duration_unit_is_parsed() {
        for (text, millis) in [
            ("0ms", 0),
            ("250ms", 250),
            ("30s", 30_000),
            ("5m", 300_000),
            ("1h", 3_600_000),
            ("7d", 604_800_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for text in [
            "",
            "5",
            "ms",
            "-5s",
            "1.5s",
            "5 s",
            " 5s",
            "5s ",
            "5S",
            "5min",
            "99999999999999999999s",
            "18446744073709551615d",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
