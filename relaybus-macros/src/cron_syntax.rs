//! Parses cron expressions and time zones, for both `cron!` and `Cron::new`.
//!
//! A procedural macro crate cannot export functions, so `relaybus` compiles this file through `cron_syntax!`. It may
//! therefore use only `std`, `croner` and `jiff`.

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The lowest value and the number of values of each cron field. The order is right to left, because the leading
/// seconds field is optional.
const FIELDS: [(u16, u16); 6] = [(0, 7), (1, 12), (1, 31), (0, 24), (0, 60), (0, 60)];

pub(crate) fn pattern(expression: &str) -> Result<croner::Cron, String> {
    let parser = CronParser::builder()
        .seconds(Seconds::Optional)
        .year(Year::Disallowed)
        // Accepts a step with only a start, such as `5/15`.
        .sloppy_ranges(true)
        // The default rule loses the 02:00 of `0 2,14 * * *` when daylight saving skips that hour.
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    parser.parse(&with_checked_steps(expression)?).map_err(|error| {
        format!(
            "`{}` is not a cron expression ({}): write `[second] minute hour day month weekday`, as in `30 2 * * *`",
            expression.escape_debug(),
            error.to_string().trim_end_matches('.').replace(char::is_control, " ")
        )
    })
}

/// Replaces each step that matches every value with `*`, and rejects one that is longer than its field.
///
/// The parser would take `*/1` days for a restriction, so `0 9 */1 * MON` would mean every day or Monday. And a step
/// starts again in every period of its field, so `*/90` minutes would mean every hour.
fn with_checked_steps(expression: &str) -> Result<String, String> {
    let mut fields: Vec<_> = expression.split_whitespace().map(str::to_owned).collect();
    if !matches!(fields.len(), 5 | 6) {
        return Ok(expression.to_owned());
    }
    for (field, (first, size)) in fields.iter_mut().rev().zip(FIELDS) {
        let mut parts: Vec<_> = field.split(',').collect();
        for part in &mut parts {
            let (start, step) = part.split_once('/').unwrap_or_default();
            match step.parse::<u16>() {
                Ok(1) if matches!(start, "*" | "?" | "") || start.parse() == Ok(first) => {
                    *part = "*"
                }
                Ok(step) if step > size => {
                    return Err(format!(
                        "a step in `{}` is longer than its field, so the schedule would run too often: put the step in a larger unit, as in `0 */2 * * *`, or list the times",
                        expression.escape_debug()
                    ));
                }
                _ => {}
            }
        }
        *field = parts.join(",");
    }
    Ok(fields.join(" "))
}

pub(crate) fn zone(name: &str) -> Result<TimeZone, String> {
    // `TimeZone::get` prefers the system's database if any crate enables jiff's default features.
    let zone = TimeZoneDatabase::bundled().get(name.trim()).ok();
    zone.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        format!(
            "`{}` is not a time zone: use an IANA name, such as `Europe/Berlin` or `UTC`",
            name.escape_debug()
        )
    })
}
