//! Escapes untrusted text, so that an event cannot forge a log line or control a terminal.

use std::fmt::{self, Write};

/// Displays a value on one line, with each [deceptive](is_deceptive) character as an escape sequence such as `\n`.
///
/// Log subscribers write `%` fields and messages as they are, so every such value goes through this wrapper, which
/// `cargo xtask tidy` checks. Nothing is formatted unless the line is logged.
#[derive(Debug)]
pub struct Escaped<T>(pub T);

impl<T: fmt::Display> fmt::Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escaping(f), "{}", self.0)
    }
}

struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut written: usize = 0;
        for (at, deceptive) in text.match_indices(is_deceptive) {
            self.0.write_str(&text[written..at])?;
            write!(self.0, "{}", deceptive.escape_default())?;
            written = at + deceptive.len();
        }
        self.0.write_str(&text[written..])
    }
}

/// Returns whether a character could mislead a reader: a control character, a character that changes the text
/// direction, or an invisible character.
#[must_use]
pub fn is_deceptive(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}'
        )
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{e0000}'..='\u{e007f}')
}
