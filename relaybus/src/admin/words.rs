//! Formats numbers, times and untrusted text for display. The CLI and the dashboard both use these functions.

use std::time::Duration;

use crate::clock::Timestamp;
pub use crate::event::redaction::without_passwords;
use crate::store::operate::Count;

/// Formats a number with thousands separators, such as `1,826`.
#[must_use]
pub fn number(number: u64) -> String {
    Count::Exact(number).to_string()
}

/// Formats a count followed by the singular `one` or the plural `many`, such as `1 delivery` or
/// `318 deliveries`.
#[must_use]
pub fn counted(count: Count, one: &str, many: &str) -> String {
    format!(
        "{count} {}",
        if count == Count::Exact(1) { one } else { many }
    )
}

/// Like [`counted`], for an exact count.
pub(super) fn exactly(count: u64, one: &str, many: &str) -> String {
    counted(Count::Exact(count), one, many)
}

/// Formats a duration using at most its two largest units, such as `320 ms`, `4.2 s`, `5 min 52 s`, `1 h 21 min`
/// or `3 d`.
#[must_use]
pub fn span(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (large, unit, small, small_unit) = match seconds {
        0 => return format!("{} ms", duration.as_millis()),
        1..10 if duration.subsec_millis() >= 100 => {
            return format!("{seconds}.{} s", duration.subsec_millis() / 100);
        }
        1..60 => (seconds, "s", 0, ""),
        60..3_600 => (seconds / 60, "min", seconds % 60, "s"),
        3_600..86_400 => (seconds / 3_600, "h", seconds / 60 % 60, "min"),
        _ => (seconds / 86_400, "d", seconds / 3_600 % 24, "h"),
    };
    match small {
        0 => format!("{large} {unit}"),
        _ => format!("{large} {unit} {small} {small_unit}"),
    }
}

/// Formats a duration like [`span`], but rounds down to whole minutes if it is a minute or longer, such as
/// `29 min`.
#[must_use]
pub fn rough_span(duration: Duration) -> String {
    match duration.as_secs() / 60 {
        0 => span(duration),
        minutes => span(Duration::from_secs(minutes * 60)),
    }
}

/// Formats a time in UTC, such as `14:31:07`. The date is included if it differs from the date of `now`.
#[must_use]
pub fn time(at: Timestamp, now: Timestamp) -> String {
    let text = at.to_string();
    match text
        .split_once('T')
        .and_then(|(date, time)| Some((date, time.get(..8)?)))
    {
        Some((date, time)) if now.to_string().starts_with(date) => time.to_owned(),
        Some((date, time)) => format!("{date} {time}"),
        None => "never".to_owned(),
    }
}

pub use crate::text::escaped::is_deceptive;

/// Escapes untrusted text for display on one line. Each [deceptive](is_deceptive) character is replaced by an
/// escape sequence such as `\n` or `\u{202e}`.
#[doc(alias("escape", "sanitize"))]
#[must_use]
pub fn printable(text: &str) -> String {
    crate::text::Escaped(text).to_string()
}

/// Quotes `text` as a single shell argument that is safe to print and to paste.
#[doc(alias = "quote")]
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/@#+,".contains(c);
    if text.chars().all(is_plain) && text.starts_with(|c| c != '#') {
        return text.to_owned();
    }
    // Shells disagree about a backslash between single quotes.
    if !text.contains(|c| is_deceptive(c) || c == '\\') {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let bytes = text.bytes().map(|byte| match char::from(byte) {
        plain if is_plain(plain) => plain.to_string(),
        _ => format!("\\{byte:03o}"),
    });
    format!("$'{}'", bytes.collect::<String>())
}

/// Serializes `value` as one line of JSON with a trailing newline. The same characters are escaped as in
/// [`printable`], so the line is safe to print on a terminal.
///
/// # Errors
/// Returns an error if `value` cannot be serialized as JSON.
pub fn json_line(value: &impl serde::Serialize) -> serde_json::Result<String> {
    Ok(crate::text::escaped(serde_json::to_string(value)?, is_deceptive) + "\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn passwords_are_hidden_in_the_login_and_in_the_query() {
        let text =
            "`postgres://me:$@db/app?a=1&password=$` or mongodb://db/?keyFilePassword=$&b=2 failed";
        assert_eq!(
            super::without_passwords(&text.replace('$', "s3cret")),
            text.replace('$', crate::admin::HIDDEN)
        );
    }
}
