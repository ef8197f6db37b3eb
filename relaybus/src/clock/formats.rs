//! Points in time as other systems write them: RFC 3339 with offsets, lower-case letters and leap
//! seconds, or counted from the Unix epoch.

use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};

use crate::clock::Timestamp;

/// Times are counted from a civil date, because `jiff::Timestamp` cannot represent 9999-12-31.
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// RFC 3339 in UTC with milliseconds, `2026-01-01T00:00:00.000Z`; none outside of the years 0 to
/// 9999, which it cannot write.
pub(crate) fn write(at: Timestamp) -> Option<String> {
    in_utc(at).map(|time| format!("{time:.3}Z"))
}

/// The date and time in UTC, if the year is between 0 and 9999.
pub(super) fn in_utc(at: Timestamp) -> Option<DateTime> {
    let time = EPOCH.checked_add(SignedDuration::from_micros(at.as_micros()));
    time.ok().filter(|time| time.year() >= 0)
}

/// Reads RFC 3339. Digits beyond the microsecond are cut off, a leap second is the one after it.
///
/// The parsers of jiff differ: they reject more than nine fractional digits, and read a leap second as the one before it.
pub(crate) fn read(text: &str) -> Option<Timestamp> {
    let (start, rest) = text.split_at_checked("2026-01-01T00:00:00".len())?;
    has_shape(start, "0000-00-00T00:00:00").then_some(())?;
    let (minute, second) = start.rsplit_once(':')?;
    let (minute, second): (DateTime, i64) = (minute.parse().ok()?, below(second, 61)?);
    let (fraction, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-'])?);
    let seconds = minute.duration_since(EPOCH).as_secs() + second - offset(zone)?;
    let micros: i64 = seconds * 1_000_000 + micros_in(fraction)?;
    Some(Timestamp::from_micros(micros))
}

/// Reads a whole number of units of so many microseconds since the Unix epoch.
pub(crate) fn read_count(text: &str, unit: i64) -> Option<Timestamp> {
    let count: i64 = text.parse().ok()?;
    count.checked_mul(unit).map(Timestamp::from_micros)
}

/// Whether `text` matches `shape`, in which `0` stands for any digit and letters for either case.
fn has_shape(text: &str, shape: &str) -> bool {
    let matches = |(byte, wanted): (u8, u8)| match wanted {
        b'0' => byte.is_ascii_digit(),
        _ => byte.eq_ignore_ascii_case(&wanted),
    };
    text.len() == shape.len() && text.bytes().zip(shape.bytes()).all(matches)
}

fn below(digits: &str, limit: i64) -> Option<i64> {
    digits.parse().ok().filter(|number| *number < limit)
}

/// The seconds that a zone, such as `Z` or `+02:00`, is ahead of UTC.
fn offset(zone: &str) -> Option<i64> {
    let sign: i64 = match zone {
        "Z" | "z" => return Some(0),
        _ if has_shape(zone, "+00:00") => 1,
        _ if has_shape(zone, "-00:00") => -1,
        _ => return None,
    };
    Some(sign * (below(&zone[1..3], 24)? * 3600 + below(&zone[4..], 60)? * 60))
}

/// The microseconds in a fraction, such as `.25`, or in an empty text. Further digits are cut off.
fn micros_in(fraction: &str) -> Option<i64> {
    let digits: &str = match fraction {
        "" => return Some(0),
        _ => fraction.strip_prefix('.')?,
    };
    let is_number: bool = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let six = digits.bytes().chain(std::iter::repeat(b'0')).take(6);
    is_number.then(|| six.fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_and_written(text: &str) -> Option<String> {
        read(text).and_then(write)
    }

    #[test]
    fn rfc_3339_variants_are_parsed() {
        for (text, same) in [
            ("2026-05-01T10:20:00Z", "2026-05-01T10:20:00.000Z"),
            ("2026-05-01T10:20:30.52Z", "2026-05-01T10:20:30.520Z"),
            ("2026-05-01t10:20:30.123456789z", "2026-05-01T10:20:30.123Z"),
            (
                "2026-05-01T10:20:30.9999999999Z",
                "2026-05-01T10:20:30.999Z",
            ),
            ("2026-05-01T02:00:00+05:30", "2026-04-30T20:30:00.000Z"),
            ("2026-12-31T23:30:00-01:00", "2027-01-01T00:30:00.000Z"),
            ("2016-12-31T23:59:60Z", "2017-01-01T00:00:00.000Z"),
            ("2024-02-29T00:00:00Z", "2024-02-29T00:00:00.000Z"),
            ("1969-12-31T23:59:59.999Z", "1969-12-31T23:59:59.999Z"),
            ("0000-01-01T00:00:00Z", "0000-01-01T00:00:00.000Z"),
            ("9999-12-31T23:59:59.999Z", "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(read_and_written(text).as_deref(), Some(same), "{text}");
        }
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in [
            "",
            "2026-05-01",
            "2026-05-01T10:20Z",
            "2026-05-01T10:20:30",
            "2026-05-01T10:20:30 GMT",
            "2026-05-01T10:20:30.Z",
            "2026-05-01T10:20:30+0100",
            "2026-05-01T10:20:61Z",
            "2026-05-01T24:00:00Z",
            "2025-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-00-10T00:00:00Z",
            "2026-05-01T10:20:30Zx",
            "2026-05-01T10:20:30+24:00",
            "+026-05-01T10:20:30Z",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn out_of_range_times_are_neither_formatted_nor_parsed() {
        assert_eq!(write(Timestamp::MAX), None);
        assert_eq!(read_and_written("0000-01-01T00:00:00+01:00"), None);
        assert_eq!(write(Timestamp::from_micros(i64::MIN)), None);
        assert_eq!(read_count("9223372036854775807", 1_000), None);
    }
}
