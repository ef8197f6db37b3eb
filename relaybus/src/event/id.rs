//! The identity of an event.

use crate::error::{Error, Result};
use crate::text::text_newtype;

text_newtype! {
    /// The identity of an event, on which publishing and receiving are idempotent.
    ///
    /// The bus makes version 7 UUIDs: they rise with time, which keeps a store's index small. A
    /// caller may use any text of its own, quotes and line breaks included.
    EventId
}

/// Longest event id, in bytes.
const MAX_ID_BYTES: usize = 1024;

crate::text::deserialize_with!(EventId, EventId::new);

impl EventId {
    /// An id of the caller's own.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when the text is empty, longer than 1024 bytes or contains NUL.
    pub fn new(id: impl Into<String>) -> Result<Self> {
        let id = id.into();
        if id.is_empty() || id.len() > MAX_ID_BYTES || id.contains('\0') {
            return Err(Error::configuration(format!(
                "an event id has 1 to {MAX_ID_BYTES} bytes and no NUL character, this one has {} bytes: pass a shorter or cleaned one",
                id.len()
            )));
        }
        Ok(Self(id.into()))
    }
}

impl std::str::FromStr for EventId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::new(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_what_cannot_be_stored() {
        assert!(EventId::new("").is_err());
        assert!(EventId::new("a\0b").is_err());
        assert!(EventId::new("x".repeat(1025)).is_err());
        assert!(EventId::new("it's \"quoted\"\n").is_ok());
    }
}
