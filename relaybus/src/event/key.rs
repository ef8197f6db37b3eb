//! Ordering keys, and the types that can be used as one.

use std::borrow::Cow;
use std::sync::Arc;

use super::id::check_name;
use crate::error::{Error, Result};
use crate::text::text_newtype;

text_newtype! {
    /// An ordering key. Each handler processes events with the same key one at a time, in commit order.
    #[doc(alias("partition key", "message group", "FIFO"))]
    OrderingKey
}

/// Longest ordering key, in bytes.
const MAX_KEY_BYTES: usize = 64 * 1024;

crate::text::deserialize_with!(OrderingKey, OrderingKey::new);

impl OrderingKey {
    /// Validates and creates an ordering key.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the key is empty, is longer than 64 KiB, or contains a NUL character.
    pub fn new(key: impl Into<String>) -> Result<Self> {
        let key = key.into();
        if key.is_empty() {
            return Err(Error::configuration(
                "an ordering key must not be empty: pass a non-empty string, or omit the key for an unordered event",
            ));
        }
        check_name("an ordering key", &key, MAX_KEY_BYTES)?;
        Ok(Self(key.into()))
    }
}

/// A type that can be used as an ordering key. It is implemented for strings, UUIDs and integers, and for options of
/// and references to them.
///
/// `#[event(key = field)]` uses this trait to read the field. An empty string is an error, and `None` means that the
/// event has no key.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an ordering key",
    label = "not usable as a key",
    note = "an ordering key must be a string, a UUID, an integer or an `Option` of one of these",
    note = "convert the value in a closure, as in `key = |event| event.id.to_string()`; use `to_hex()` for an `ObjectId`, a newtype's inner field, or `format!` to join several fields",
    note = "if the type is your own, you can implement `relaybus::event::KeyValue` for it instead"
)]
pub trait KeyValue {
    /// Returns the key as text, or `None` if the event is unordered.
    fn key_text(&self) -> Option<Cow<'_, str>>;
}

macro_rules! text_keys {
    ($($text:ty),*) => {$(
        impl KeyValue for $text {
            fn key_text(&self) -> Option<Cow<'_, str>> {
                Some(Cow::Borrowed(self))
            }
        }
    )*};
}
text_keys!(str, String, Arc<str>, Box<str>, Cow<'_, str>);

impl KeyValue for uuid::Uuid {
    fn key_text(&self) -> Option<Cow<'_, str>> {
        Some(Cow::Owned(self.hyphenated().to_string()))
    }
}

impl<T: KeyValue + ?Sized> KeyValue for &T {
    fn key_text(&self) -> Option<Cow<'_, str>> {
        (**self).key_text()
    }
}

impl<T: KeyValue> KeyValue for Option<T> {
    fn key_text(&self) -> Option<Cow<'_, str>> {
        self.as_ref().and_then(KeyValue::key_text)
    }
}

macro_rules! integer_keys {
    ($($integer:ty),*) => {$(
        impl KeyValue for $integer {
            fn key_text(&self) -> Option<Cow<'_, str>> {
                Some(Cow::Owned(self.to_string()))
            }
        }
    )*};
}
integer_keys!(
    u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize
);

/// Converts a value to an ordering key. Used by generated code.
///
/// # Errors
/// Returns the same errors as [`OrderingKey::new`].
pub fn key_of<T: KeyValue + ?Sized>(value: &T) -> Result<Option<OrderingKey>> {
    value
        .key_text()
        .map(|text| OrderingKey::new(text.into_owned()))
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_convert_from_strings_integers_uuids_and_options() {
        let text = |value: &dyn KeyValue| value.key_text().map(Cow::into_owned);
        assert_eq!(text(&"a"), Some("a".to_owned()));
        assert_eq!(text(&-5_i64), Some("-5".to_owned()));
        assert_eq!(text(&Some(7_u8)), Some("7".to_owned()));
        assert_eq!(text(&None::<String>), None);
        assert_eq!(
            text(&uuid::Uuid::nil()),
            Some("00000000-0000-0000-0000-000000000000".to_owned())
        );
    }

    #[test]
    fn an_empty_key_is_an_error_and_none_is_no_key() {
        assert_eq!(
            key_of("").map_err(|e| e.code()),
            Err("RELAYBUS_CONFIGURATION")
        );
        assert_eq!(
            key_of(&Some(String::new())).map_err(|e| e.code()),
            Err("RELAYBUS_CONFIGURATION")
        );
        assert_eq!(key_of(&None::<String>).ok(), Some(None));
        assert!(OrderingKey::new("k".repeat(64 * 1024)).is_ok());
        assert!(OrderingKey::new("k".repeat(64 * 1024 + 1)).is_err());
    }
}
