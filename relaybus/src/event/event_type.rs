//! The name of an event type and its grammar.

use crate::error::{Error, Result};
use crate::text::{Text, text_newtype};

text_newtype! {
    /// The name of an event type, such as `order.placed.v1`. It has 1 to 255 characters from `A-Za-z0-9 . _ : / -`.
    ///
    /// ```
    /// use relaybus::event::EventType;
    /// const PLACED: EventType = EventType::from_static("order.placed.v1"); // checked by the compiler
    /// assert!(EventType::new("order placed").is_err());
    /// ```
    EventType
}

/// Longest event type, in characters.
pub(crate) const MAX_EVENT_TYPE: usize = 255;

crate::text::deserialize_with!(EventType, EventType::new);

impl EventType {
    /// Creates an event type from a static string. In a `const` context, an invalid name is a compile error.
    ///
    /// # Panics
    /// Panics if `name` is not a valid event type name.
    #[must_use]
    #[allow(
        clippy::panic,
        reason = "evaluated in a const, the panic is the compiler's message"
    )]
    pub const fn from_static(name: &'static str) -> Self {
        assert!(
            is_valid(name.as_bytes()),
            "an event type name must have 1 to 255 characters from `A-Za-z0-9 . _ : / -`, such as `order.placed.v1`"
        );
        Self(Text::Static(name))
    }

    /// Returns the name if it was created from a static string, which is always the case for [`crate::Event::TYPE`].
    /// Otherwise returns an empty string.
    #[must_use]
    pub const fn static_name(&self) -> &'static str {
        match &self.0 {
            Text::Static(name) => name,
            Text::Shared(_) => "",
        }
    }

    /// Validates and creates an event type at run time.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if `name` is not a valid event type name.
    pub fn new(name: impl Into<String>) -> Result<Self> {
        let name = name.into();
        if is_valid(name.as_bytes()) {
            return Ok(Self(name.into()));
        }
        let shown: String = name.chars().take(64).collect();
        Err(Error::configuration(format!(
            "`{shown}` is not an event type: use 1 to 255 characters of `A-Za-z0-9 . _ : / -`"
        )))
    }

    /// Whether both names are the same except for a final version, such as `.v2`.
    pub(crate) fn is_version_of(&self, other: &Self) -> bool {
        without_version(self.as_str()) == without_version(other.as_str())
    }
}

impl From<EventType> for String {
    fn from(event_type: EventType) -> Self {
        event_type.as_str().to_owned()
    }
}

fn without_version(name: &str) -> &str {
    let before_number = name.trim_end_matches(|character: char| character.is_ascii_digit());
    let before_v = before_number.strip_suffix(['v', 'V']);
    let stem = before_v.and_then(|rest| rest.strip_suffix(['.', '_', ':', '/', '-']));
    stem.filter(|_| before_number != name).unwrap_or(name)
}

const fn is_valid(name: &[u8]) -> bool {
    if name.is_empty() || name.len() > MAX_EVENT_TYPE {
        return false;
    }
    let mut i = 0;
    while i < name.len() {
        if !matches!(name[i], b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b':' | b'/' | b'-')
        {
            return false;
        }
        i += 1;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_types_are_validated_for_characters_and_length() {
        for good in ["a", "order.placed.v1", "A/b:c_d-e.9", &"x".repeat(255)] {
            assert!(EventType::new(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            " ",
            "order placed",
            "é",
            "a\n",
            "a\0",
            "a*",
            &"x".repeat(256),
        ] {
            assert!(EventType::new(bad).is_err(), "{bad:?}");
        }
    }
}
