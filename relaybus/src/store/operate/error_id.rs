//! Kinds of errors: what is left of a message without the parts that differ from one event to the next.

use std::fmt;
use std::str::FromStr;

use crate::error::{Error, Result};
use crate::error_info::ErrorInfo;
use crate::event::fnv1a;
use crate::handler_id::HandlerId;
use crate::text::serde_as_text;

/// Characters of a pattern: what follows is mostly a response or a backtrace.
const PATTERN_LENGTH: usize = 160;

/// The kind of a dead letter's error, written as eight hexadecimal digits. A store writes it with each
/// burial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ErrorId(pub i32);

impl ErrorId {
    /// The kind of `error`, which is the text of a verdict: a hash of the handler, the error's name,
    /// and its message without numbers, ids, quoted text, URLs and addresses.
    #[must_use]
    pub fn of(handler: &HandlerId, error: &str) -> Self {
        let (name, pattern) = match ErrorInfo::from_json(error) {
            Some(error) => (error.name, pattern_of(&error.message)),
            None => (String::new(), pattern_of(error)),
        };
        let hash = fnv1a(&format!("{handler}#{name}#{pattern}"));
        Self((hash ^ (hash >> 32)) as i32)
    }
}

impl fmt::Display for ErrorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl FromStr for ErrorId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let number = u32::from_str_radix(text, 16)
            .ok()
            .filter(|_| text.len() == 8);
        number.map(|number| Self(number.cast_signed())).ok_or_else(|| {
            Error::configuration(format!(
                "`{}` is not the id of an error: write the eight digits that the list of dead letters shows",
                text.escape_debug()
            ))
        })
    }
}

serde_as_text!(ErrorId);

/// The first line of a message, with each part that varies replaced by its kind: `<number>`, `<id>`,
/// `<text>`, `<url>` or `<address>`.
pub(crate) fn pattern_of(message: &str) -> String {
    let mut rest = message.trim_start().lines().next().unwrap_or_default();
    let mut pattern = String::new();
    let mut word_before = "";
    while let Some(first) = rest.chars().next() {
        let (length, shown) = if let Some(length) = quoted(rest, &pattern) {
            (length, "<text>")
        } else if first.is_alphanumeric() {
            let word = word_at(rest);
            let kind = kind_of(word).filter(|_| !is_status(word_before, word, &rest[word.len()..]));
            word_before = word;
            (word.len(), kind.unwrap_or(word))
        } else {
            (first.len_utf8(), &rest[..first.len_utf8()])
        };
        if shown == "<number>" && pattern.ends_with(" -") {
            pattern.pop();
        }
        pattern.push_str(shown);
        rest = &rest[length..];
    }
    pattern.chars().take(PATTERN_LENGTH).collect()
}

/// The length of the quotation that `text` begins with. Backticks are around names, which tell kinds
/// apart, and an apostrophe follows a letter.
fn quoted(text: &str, before: &str) -> Option<usize> {
    let quote = text.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    if before.ends_with(char::is_alphanumeric) {
        return None;
    }
    let mut characters = text.char_indices().skip(1);
    while let Some((place, character)) = characters.next() {
        if character == quote {
            return Some(place + 1);
        }
        if character == '\\' {
            characters.next();
        }
    }
    // A long message is cut, and its last quotation with it.
    Some(text.len())
}

fn word_at(text: &str) -> &str {
    let until = |ends: fn(char) -> bool| &text[..text.find(ends).unwrap_or(text.len())];
    let word = until(|c| !c.is_alphanumeric() && !"-_.:@+".contains(c));
    if word.ends_with(':') && text[word.len()..].starts_with("//") {
        return until(|c| c.is_whitespace() || ")\"'`>".contains(c))
            .trim_end_matches([':', ',', '.']);
    }
    word.trim_end_matches(|c: char| !c.is_alphanumeric())
}

fn kind_of(word: &str) -> Option<&'static str> {
    let is_hexadecimal = word.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    let unit = ["ms", "ns", "µs", "s"]
        .iter()
        .find_map(|unit| word.strip_suffix(unit));
    let is_number = unit
        .unwrap_or(word)
        .chars()
        .all(|c| c.is_ascii_digit() || c == '.');
    if word.contains("://") {
        Some("<url>")
    } else if word.contains('@')
        || word.parse::<std::net::SocketAddr>().is_ok()
        || word.parse::<std::net::IpAddr>().is_ok()
    {
        Some("<address>")
    } else if is_hexadecimal && word.len() >= 16 {
        Some("<id>")
    } else if !word.contains(|c: char| c.is_ascii_digit()) || is_name(word) {
        None
    } else if is_number {
        Some("<number>")
    } else {
        Some("<id>")
    }
}

/// Words with digits that do not vary: `order.placed.v1`, `u64`.
fn is_name(word: &str) -> bool {
    let stem = word.trim_end_matches(|c: char| c.is_ascii_digit());
    let digits = &word[stem.len()..];
    let is_version = (stem == "v" || stem.ends_with(".v")) && digits.len() <= 2;
    let is_type = matches!(stem, "u" | "i" | "f" | "utf-" | "UTF-" | "base");
    is_version || is_type && matches!(digits, "8" | "16" | "32" | "64" | "128")
}

/// Whether a number is a status of HTTP: 503 and 404 want different remedies.
fn is_status(before: &str, word: &str, behind: &str) -> bool {
    const TELLING: [&str; 7] = [
        "answered",
        "returned",
        "responded",
        "status",
        "code",
        "http",
        "error",
    ];
    let mut phrase = behind.strip_prefix(' ').unwrap_or_default().chars();
    let has_phrase = phrase.next().is_some_and(char::is_uppercase)
        && phrase.next().is_some_and(char::is_lowercase);
    matches!(word.parse::<u16>(), Ok(400..600))
        && (has_phrase
            || TELLING
                .iter()
                .any(|telling| before.eq_ignore_ascii_case(telling)))
}
