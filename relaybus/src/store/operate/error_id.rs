//! Error fingerprints, computed from an error message without the parts that vary between events.

use std::fmt;
use std::str::FromStr;

use crate::error::{Error, ErrorInfo, Result};
use crate::event::{HandlerId, fnv1a};
use crate::text::serde_as_text;

/// Characters of a pattern: what follows is mostly a response or a backtrace.
const PATTERN_LENGTH: usize = 160;

/// The fingerprint of an error, by which dead letters are grouped. It is displayed as eight hexadecimal digits.
///
/// A store saves the fingerprint whenever it dead-letters a delivery.
#[doc(alias = "fingerprint", alias = "error group")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ErrorId(pub i32);

impl ErrorId {
    /// Computes the fingerprint of `error`, by which similar dead letters are grouped. `error` is the JSON text of a
    /// failure, as a [`Verdict`](crate::store::Verdict) carries it.
    ///
    /// The fingerprint is a hash of the handler, the error's name, and the error message with numbers, ids, quoted
    /// text, URLs and addresses removed.
    #[must_use]
    pub fn of(handler: &HandlerId, error: &str) -> Self {
        let (name, pattern) = match ErrorInfo::from_json(error) {
            Some(error) => (error.name, constant_of(&error.message)),
            None => (String::new(), constant_of(error)),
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
                "`{}` is not an error group id: use the eight hexadecimal digits shown in the list of dead letters",
                text.escape_debug()
            ))
        })
    }
}

serde_as_text!(ErrorId);

/// What is the same in all messages of a kind. Neither the sort of a part that varies counts nor its
/// punctuation: an id may be all digits by chance, and a list has any length.
fn constant_of(message: &str) -> String {
    let mut pattern = whole_pattern(message);
    for kind in ["<number>", "<id>", "<text>", "<url>", "<address>"] {
        pattern = pattern.replace(kind, "\n");
    }
    let parts = pattern
        .lines()
        .map(|part| part.trim_matches(|c: char| !c.is_alphanumeric()));
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
    parts.join(" ").chars().take(PATTERN_LENGTH).collect()
}

/// The first line of a message, with each part that varies replaced by its kind: `<number>`, `<id>`,
/// `<text>`, `<url>` or `<address>`.
pub(crate) fn pattern_of(message: &str) -> String {
    let whole = whole_pattern(message);
    if whole.chars().count() <= PATTERN_LENGTH {
        return whole;
    }
    (whole.chars().take(PATTERN_LENGTH - 1).chain(['…'])).collect()
}

fn whole_pattern(message: &str) -> String {
    let mut rest = message.trim_start().lines().next().unwrap_or_default();
    let mut pattern = String::new();
    let mut word_before = "";
    while let Some(first) = rest.chars().next() {
        let (length, shown) = if let Some(length) = quoted(rest, &pattern) {
            word_before = rest[..length].trim_matches('"');
            (length, "<text>")
        } else if let Some(length) = path(rest, &pattern) {
            (length, "<address>")
        } else if is_of_a_word(first) {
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
    pattern
}

/// The length of the quotation that `text` begins with. Backticks are around names, which tell kinds
/// apart, and an apostrophe follows a letter.
fn quoted(text: &str, before: &str) -> Option<usize> {
    let quote = match text.chars().next()? {
        '"' => '"',
        '\'' if !before.ends_with(is_of_a_word) => '\'',
        '“' => '”',
        '»' => '«',
        '«' => '»',
        _ => return None,
    };
    let mut characters = text.char_indices().skip(1);
    while let Some((place, character)) = characters.next() {
        if character == quote {
            return Some(place + quote.len_utf8());
        }
        if character == '\\' {
            characters.next();
        }
    }
    // A long message is cut, and its last quotation with it.
    Some(text.len())
}

/// The length of the absolute path that `text` begins with.
fn path(text: &str, before: &str) -> Option<usize> {
    if !text.starts_with('/') || !before.ends_with([' ', '`']) {
        return None;
    }
    let path = text.split([' ', '`', ')', ':', ',']).next()?;
    (path.len() > 1).then_some(path.len())
}

/// Scripts of East Asia have no spaces: a number in them would make an id of the whole sentence.
fn is_of_a_word(character: char) -> bool {
    character.is_alphanumeric() && character < '\u{2e80}'
}

fn word_at(text: &str) -> &str {
    let until = |ends: fn(char) -> bool| &text[..text.find(ends).unwrap_or(text.len())];
    let word = until(|c| !is_of_a_word(c) && !"-_.:@+".contains(c));
    if word.ends_with(':') && text[word.len()..].starts_with("//") {
        return until(|c| c.is_whitespace() || ")\"'`>".contains(c))
            .trim_end_matches([':', ',', '.']);
    }
    match word.split_once(':') {
        Some((label, _)) if tells_a_status(label) => label,
        _ => word.trim_end_matches(|c: char| !c.is_alphanumeric()),
    }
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
    } else if is_hexadecimal && word.len() >= 16 || is_prefixed_id(word) {
        Some("<id>")
    } else if !word.contains(|c: char| c.is_ascii_digit()) || is_name(word) {
        None
    } else if is_number {
        Some("<number>")
    } else {
        Some("<id>")
    }
}

/// Random letters behind a prefix, which need not have a digit among them: `cus_QzXkLmPwRtYbVc`.
fn is_prefixed_id(word: &str) -> bool {
    word.rsplit_once('_').is_some_and(|(prefix, rest)| {
        prefix.starts_with(char::is_lowercase)
            && rest.len() >= 12
            && rest.contains(char::is_uppercase)
    })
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
    let mut phrase = behind.strip_prefix(' ').unwrap_or_default().chars();
    let initial = phrase.next().filter(|c| c.is_alphabetic());
    let has_phrase =
        initial.is_some_and(char::is_uppercase) && phrase.next().is_some_and(char::is_lowercase);
    // `failed with 503`, and not `with 503 items`.
    let ends_a_clause = before == "with" && initial.is_none();
    matches!(word.parse::<u16>(), Ok(400..600))
        && (has_phrase || ends_a_clause || tells_a_status(before))
}

fn tells_a_status(word: &str) -> bool {
    const TELLING: [&str; 7] = [
        "answered",
        "returned",
        "responded",
        "status",
        "code",
        "http",
        "error",
    ];
    let word = word.to_ascii_lowercase();
    TELLING.iter().any(|telling| word.ends_with(telling))
}

#[cfg(test)]
mod tests {
    use super::{PATTERN_LENGTH, pattern_of};

    #[test]
    fn only_a_shortened_pattern_ends_with_an_ellipsis() {
        let longest = "no ".repeat(PATTERN_LENGTH / 3) + "é";
        assert_eq!(pattern_of(&longest), longest);
        let shortened = pattern_of(&format!("{longest} more"));
        assert_eq!(shortened, longest.replace('é', "…"));
        assert_eq!(pattern_of(&shortened), shortened);
    }
}
