//! The identity of an event.

use crate::error::{Error, Result};
use crate::text::text_newtype;

text_newtype! {
    /// The unique id of an event. Publishing and receiving are idempotent: events are deduplicated by this id.
    ///
    /// By default, the bus generates version 7 UUIDs. They increase over time, which keeps the store's index compact. A
    /// publisher can supply its own id instead, which may contain any character except NUL, including quotes and line
    /// breaks.
    #[doc(alias = "message id")]
    EventId
}

/// Longest event id, in bytes.
const MAX_ID_BYTES: usize = 1024;

crate::text::deserialize_with!(EventId, EventId::new);

impl EventId {
    /// Validates and creates an event id.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the id is empty, is longer than 1024 bytes, or contains a NUL character.
    pub fn new(id: impl Into<String>) -> Result<Self> {
        let id = id.into();
        check_name("an event id", &id, MAX_ID_BYTES)?;
        Ok(Self(id.into()))
    }
}

impl std::str::FromStr for EventId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::new(text)
    }
}

/// Checks that an id or a name has 1 to `max_bytes` bytes and no NUL character, so that every store can hold it.
pub(crate) fn check_name(what: &str, name: &str, max_bytes: usize) -> Result {
    if !(1..=max_bytes).contains(&name.len()) {
        return Err(Error::configuration(format!(
            "{what} must have 1 to {max_bytes} bytes, and this one has {} bytes: change its length",
            name.len()
        )));
    }
    if name.contains('\0') {
        return Err(Error::configuration(format!(
            "{what} must have no NUL character: remove or encode it"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_that_are_empty_too_long_or_contain_nul_are_rejected() {
        assert!(EventId::new("").is_err());
        assert!(EventId::new("a\0b").is_err());
        assert!(EventId::new("x".repeat(1025)).is_err());
        assert!(EventId::new("it's \"quoted\"\n").is_ok());
    }
}
