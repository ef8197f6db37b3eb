//! The rule about logging: text from an event must not be able to forge a log line or control a terminal.
//!
//! A subscriber writes a message and its `%` fields as they are. The rule cannot know which values contain event data,
//! so the published crates wrap all of them in `Escaped`. Strings and `?` fields are escaped by `Debug`, but errors may not be.

use std::ops::Range;

use super::finding::Finding;
use super::source::{Source, is_word, words};

const EVENTS: [&str; 8] = [
    "trace",
    "debug",
    "info",
    "warn",
    "error",
    "event",
    "log_attempt",
    "level",
];
const SPANS: [&str; 6] = [
    "span",
    "trace_span",
    "debug_span",
    "info_span",
    "warn_span",
    "error_span",
];
const WRAPPER: &str = "Escaped";

/// Checks the log macros of one file. Needs the original `text`, because string literals are blanked out in `source`.
pub(crate) fn check(source: &Source, text: &str, findings: &mut Vec<Finding>) {
    if !source.path.starts_with("relaybus") || source.path.split('/').nth(1) != Some("src") {
        return;
    }
    let lines = source.lines.iter().map(|line| line.code.as_str());
    let code: Vec<char> = Vec::from_iter(lines).join("\n").chars().collect();
    let text: Vec<char> = text.chars().collect();
    let part =
        |of: &[char], range: Range<usize>| String::from_iter(of.get(range).unwrap_or_default());
    for bang in (0..code.len()).filter(|&at| code[at..].starts_with(&['!', '('])) {
        let length = code[..bang]
            .iter()
            .rev()
            .take_while(|c| is_word(**c))
            .count();
        let name: String = part(&code, bang - length..bang);
        let has_message: bool = EVENTS.contains(&name.as_str());
        if !has_message && !SPANS.contains(&name.as_str()) {
            continue;
        }
        let ranges: Vec<Range<usize>> = arguments(&code, bang + 2);
        let all: Vec<String> = ranges
            .iter()
            .map(|range| part(&code, range.clone()).trim().to_owned())
            .collect();
        let message = all
            .iter()
            .position(|one| has_message && one.starts_with('"'));
        let (fields, rest) = all.split_at(message.unwrap_or(all.len()));
        let values: &[String] = rest.get(1..).unwrap_or_default();
        let format: String = message.map_or_else(String::new, |at| part(&text, ranges[at].clone()));
        let is_given = |name: &str| {
            values
                .iter()
                .any(|value| value.starts_with(&format!("{name} =")))
        };
        if fields.iter().any(|field| is_raw_field(field))
            || values
                .iter()
                .any(|value| !value.is_empty() && !is_wrapped(value))
            || captured(&format).iter().any(|name| !is_given(name))
        {
            let line = code[..bang].iter().filter(|c| **c == '\n').count();
            let text = "a log line can contain raw control characters: write `field = %Escaped(&value)`, or `\"{name}\", name = Escaped(&name)`";
            findings.push(Finding::fail(&source.path, line, "raw-log", text));
        }
    }
}

/// The arguments of the macro call whose first argument starts at `from`.
fn arguments(code: &[char], from: usize) -> Vec<Range<usize>> {
    let (mut all, mut start, mut depth) = (Vec::new(), from, 1_usize);
    for (at, character) in code.iter().enumerate().skip(from) {
        match character {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }
        if depth == 0 || (depth == 1 && *character == ',') {
            all.push(start..at);
            start = at + 1;
        }
        if depth == 0 {
            break;
        }
    }
    all
}

fn is_raw_field(field: &str) -> bool {
    let (name, value) = field.split_once(" = ").unwrap_or((field, field));
    let is_displayed: bool = value.starts_with('%') || words(value, "display").next().is_some();
    (is_displayed || ["error", "message"].contains(&name.trim_start_matches('?')))
        && !is_wrapped(value)
}

fn is_wrapped(code: &str) -> bool {
    words(code, WRAPPER).next().is_some()
}

/// The variables that a format string names. Constants are left out.
fn captured(format: &str) -> Vec<String> {
    let format: String = format.replace("{{", "");
    let names = format
        .split('{')
        .skip(1)
        .filter_map(|rest| rest.split(['}', ':']).next());
    names
        .filter(|name| name.starts_with(char::is_lowercase))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Source, check};

    fn lines(path: &str, call: &str) -> Vec<usize> {
        let (text, mut findings) = (format!("// “é”\n{call};\n"), Vec::new());
        check(&Source::parse(path, &text), &text, &mut findings);
        findings.into_iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn logging_unescaped_text_is_reported() {
        for call in [
            r#"tracing::warn!(%key, "a")"#,
            r#"warn!(id = %Escaped(id), key = %event.key, "a")"#,
            r#"warn!(?error, "a")"#,
            r#"warn!(error = &error as &dyn Error, "a")"#,
            r#"warn!("a {key}")"#,
            r#"warn!("{id} {key:>9}", id = Escaped(id))"#,
            "debug!(\n\"a {}\",\nkey,\n)",
            r#"info_span!("a", key = key.map(field::display))"#,
            r#"log_attempt!(warn, attempt, reason = %error.message, "a")"#,
            "tracing::$level!(key = %key, $($more)+)",
        ] {
            assert_eq!(lines("relaybus-web/src/a.rs", call), [2], "{call}");
            assert!(lines("relaybus/tests/a.rs", call).is_empty(), "{call}");
        }
    }

    #[test]
    fn logging_escaped_or_constant_text_is_allowed() {
        for call in [
            r#"warn!(error = %Escaped(&error), ?delay, topic, odd = n % 2, "100 %, {{ a }} {MAX}")"#,
            r#"warn!("{key} {}", Escaped(f(a, b)), key = Escaped(&key),)"#,
            r#"info_span!("a", number = 1, key = key.map(Escaped).map(field::display))"#,
            r#"format!("{key}")"#,
        ] {
            assert!(lines("relaybus/src/a.rs", call).is_empty(), "{call}");
        }
    }
}
