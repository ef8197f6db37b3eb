//! Points in time as other systems write them: RFC 3339 with offsets, lower-case letters and leap
//! seconds, or counted from the Unix epoch.

use crate::clock::Timestamp;

const DAY: i64 = 86_400;

/// RFC 3339 in UTC with milliseconds, `2026-01-01T00:00:00.000Z`; none outside of the years 0 to
/// 9999, which it cannot write.
pub(crate) fn write(at: Timestamp) -> Option<String> {
    let millis = at.as_millis();
    let (seconds, milli) = (millis.div_euclid(1000), millis.rem_euclid(1000));
    let (year, month, day) = date_of(seconds.div_euclid(DAY));
    let second = seconds.rem_euclid(DAY);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    (0..=9999).contains(&year).then(|| {
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
    })
}

/// Reads RFC 3339. Digits beyond the microsecond are cut off, a leap second is the one after it.
pub(crate) fn read(text: &str) -> Option<Timestamp> {
    let mut rest = text.as_bytes();
    let year = digits(&mut rest, 4)?;
    sign(&mut rest, b"-")?;
    let month = digits(&mut rest, 2)?;
    sign(&mut rest, b"-")?;
    let day = digits(&mut rest, 2)?;
    sign(&mut rest, b"Tt")?;
    let hour = digits(&mut rest, 2)?;
    sign(&mut rest, b":")?;
    let minute = digits(&mut rest, 2)?;
    sign(&mut rest, b":")?;
    let second = digits(&mut rest, 2)?;
    let micros = match sign(&mut rest, b".") {
        Some(_) => fraction(&mut rest)?,
        None => 0,
    };
    let offset = match sign(&mut rest, b"Zz+-")? {
        b'Z' | b'z' => 0,
        direction => {
            let hours = digits(&mut rest, 2).filter(|hours| *hours < 24)?;
            sign(&mut rest, b":")?;
            let minutes = digits(&mut rest, 2).filter(|minutes| *minutes < 60)?;
            let offset = hours * 3600 + minutes * 60;
            if direction == b'-' { -offset } else { offset }
        }
    };
    let days = days_to(year, month, day);
    let is_valid = rest.is_empty()
        && date_of(days) == (year, month, day)
        && hour < 24
        && minute < 60
        && second <= 60;
    let seconds = days * DAY + hour * 3600 + minute * 60 + second - offset;
    is_valid.then(|| Timestamp::from_micros(seconds * 1_000_000 + micros))
}

/// Reads a whole number of units of so many microseconds since the Unix epoch.
pub(crate) fn read_count(text: &str, unit: i64) -> Option<Timestamp> {
    let count: i64 = text.parse().ok()?;
    count.checked_mul(unit).map(Timestamp::from_micros)
}

fn sign(rest: &mut &[u8], allowed: &[u8]) -> Option<u8> {
    let (&first, others) = rest.split_first()?;
    allowed.contains(&first).then(|| {
        *rest = others;
        first
    })
}

fn digits(rest: &mut &[u8], count: usize) -> Option<i64> {
    let (number, others) = rest.split_at_checked(count)?;
    *rest = others;
    number.iter().try_fold(0, |sum, digit| {
        digit
            .is_ascii_digit()
            .then(|| sum * 10 + i64::from(digit - b'0'))
    })
}

/// Microseconds from the digits behind the point, of which there is at least one.
fn fraction(rest: &mut &[u8]) -> Option<i64> {
    let length = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (number, others) = rest.split_at(length);
    *rest = others;
    let at = |i: usize| number.get(i).map_or(0, |digit| i64::from(digit - b'0'));
    (length > 0).then(|| (0..6).fold(0, |sum, i| sum * 10 + at(i)))
}

/// Days from 1970-01-01 to a date of the Gregorian calendar. Years are counted from March, so that
/// the leap day is the last of its year.
fn days_to(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (era, of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468
}

/// The date so many days after 1970-01-01.
fn date_of(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let (era, of_era) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    let year = year + era * 400 + i64::from(month <= 2);
    (year, month, day)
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
    fn day_numbers_round_trip_through_dates() {
        for days in (-719_528..2_932_897).step_by(13) {
            let (year, month, day) = date_of(days);
            assert_eq!(days_to(year, month, day), days);
        }
    }

    #[test]
    fn out_of_range_times_are_neither_formatted_nor_parsed() {
        assert_eq!(write(Timestamp::MAX), None);
        assert_eq!(write(Timestamp::from_micros(i64::MIN)), None);
        assert_eq!(read_count("9223372036854775807", 1_000), None);
    }
}
