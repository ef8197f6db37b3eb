//! Collects the bind values of a statement, and encodes lists as JSON for `json_each`.

use std::fmt::{self, Write};

use relaybus::event::EventId;
use sqlx::sqlite::SqliteArguments;
use sqlx::{Arguments, Encode, Sqlite, Type};

pub(crate) use crate::ids::{decode_id, encode_id};
use crate::statements::{BoundNames, FILLER};

/// The bind values of one call, in the order in which its statement expects them.
#[derive(Debug, Default)]
pub(crate) struct Binds {
    pub(crate) values: SqliteArguments,
    pub(crate) names: BoundNames,
}

impl Binds {
    pub(crate) fn with_capacity(binds: usize) -> Self {
        let mut new = Self::default();
        new.values.reserve(binds, 0);
        new
    }

    /// Adds the value of the parameter `name`. The types used here (integers, text, bytes) cannot
    /// fail to encode.
    pub(crate) fn push<'t, T: Encode<'t, Sqlite> + Type<Sqlite>>(
        &mut self,
        name: &'static str,
        value: T,
    ) {
        self.names.push(name);
        let added = self.values.add(value);
        debug_assert!(added.is_ok(), "integers, text and bytes always encode");
    }

    /// Like [`Self::push`], but returns `self` for method chaining.
    pub(crate) fn with<'t, T: Encode<'t, Sqlite> + Type<Sqlite>>(
        mut self,
        name: &'static str,
        value: T,
    ) -> Self {
        self.push(name, value);
        self
    }

    /// Adds `binds` nulls, as padding for the unused rows of a statement that has a fixed number of rows.
    pub(crate) fn fill(&mut self, binds: usize) {
        for _ in 0..binds {
            self.push(FILLER, Option::<i64>::None);
        }
    }
}

/// Converts a size or a limit to SQLite's integer type, saturating at `i64::MAX`.
pub(crate) fn integer(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// Encodes strings as a JSON array.
pub(crate) fn json_list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    json_array(names.map(JsonText))
}

/// Returns the stored form of the ids, as a JSON array of hexadecimal strings.
pub(crate) fn id_list<'a>(ids: impl Iterator<Item = &'a EventId>) -> String {
    json_array(ids.map(|id| format!("\"{}\"", hex::encode(encode_id(id.as_str())))))
}

/// Builds a JSON array from values whose `Display` output is already valid JSON.
pub(crate) fn json_array(values: impl Iterator<Item = impl fmt::Display>) -> String {
    let mut text = String::from("[");
    for value in values {
        if text.len() > 1 {
            text.push(',');
        }
        // Writing to a string cannot fail.
        let _ = write!(text, "{value}");
    }
    text.push(']');
    text
}

/// Displays a string as a quoted and escaped JSON string.
pub(crate) struct JsonText<'a>(pub(crate) &'a str);

impl fmt::Display for JsonText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for character in self.0.chars() {
            match character {
                '"' | '\\' => write!(f, "\\{character}")?,
                ..' ' => write!(f, "\\u{:04x}", u32::from(character))?,
                other => f.write_char(other)?,
            }
        }
        f.write_char('"')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_encoded_as_json_arrays() {
        assert_eq!(
            json_list(["a\n", "b\"c", "d\\e"].into_iter()),
            r#"["a\u000a","b\"c","d\\e"]"#
        );
        assert_eq!(json_list(std::iter::empty()), "[]");
    }
}
