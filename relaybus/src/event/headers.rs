//! The headers of an event: string names and values, kept as the JSON text the producer wrote.
//!
//! Headers are parsed on first access, so dispatching an event whose headers are never read costs nothing extra.

use std::fmt;
use std::sync::{Arc, OnceLock};

use crate::error::{Error, Result};
use crate::text::json::Object;

/// An event's headers: string names with string values. Cloning is cheap.
///
/// ```
/// use relaybus::event::Headers;
/// let headers = Headers::new([("tenant", "acme")])?;
/// assert_eq!(headers.get("tenant"), Some("acme"));
/// assert_eq!(headers.as_json(), r#"{"tenant":"acme"}"#);
/// # Ok::<(), relaybus::Error>(())
/// ```
#[derive(Clone, Default)]
pub struct Headers(Option<Arc<Inner>>);

struct Inner {
    text: String,
    parsed: OnceLock<Vec<(String, String)>>,
}

impl Headers {
    /// Creates headers from name-value pairs, keeping their order. If a name occurs more than once, the last value
    /// wins.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if a name is empty, or if a name or value contains a NUL character.
    pub fn new<N, V>(pairs: impl IntoIterator<Item = (N, V)>) -> Result<Self>
    where
        N: Into<String>,
        V: Into<String>,
    {
        let mut kept: Vec<(String, String)> = Vec::new();
        let mut places: std::collections::HashMap<String, usize> = std::collections::HashMap::new();
        for (name, value) in pairs {
            let (name, value) = (name.into(), value.into());
            if name.is_empty() || name.contains('\0') || value.contains('\0') {
                return Err(Error::configuration(format!(
                    "header `{}` has an empty name or contains a NUL character: fix the header before publishing",
                    name.replace('\0', "\u{FFFD}")
                )));
            }
            match places.get(&name) {
                Some(&place) => kept[place].1 = value,
                None => {
                    places.insert(name.clone(), kept.len());
                    kept.push((name, value));
                }
            }
        }
        if kept.is_empty() {
            return Ok(Self(None));
        }
        let (text, parsed) = (write_object(&kept), OnceLock::from(kept));
        Ok(Self(Some(Arc::new(Inner { text, parsed }))))
    }

    /// Restores headers from the JSON text that [`Headers::as_json`] produced. Stores use this when they read an event.
    #[must_use]
    pub fn stored(text: String) -> Self {
        if text == "{}" {
            Self(None)
        } else {
            Self(Some(Arc::new(Inner {
                text,
                parsed: OnceLock::new(),
            })))
        }
    }

    /// The JSON text of the headers, byte for byte as written.
    #[must_use]
    pub fn as_json(&self) -> &str {
        self.0.as_ref().map_or("{}", |inner| &inner.text)
    }

    /// Whether there are no headers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the value of the header with this name, if there is one.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs()
            .iter()
            .find(|(n, _)| n == name)
            .map(|(_, value)| value.as_str())
    }

    /// Iterates over all headers in the order they were written.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs()
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns a copy of these headers with `more` added. A header in `more` replaces an existing header with the same
    /// name.
    ///
    /// # Errors
    /// Returns the same errors as [`Headers::new`].
    pub fn with<N, V>(&self, more: impl IntoIterator<Item = (N, V)>) -> Result<Self>
    where
        N: Into<String>,
        V: Into<String>,
    {
        let own = self.iter().map(|(n, v)| (n.to_owned(), v.to_owned()));
        Self::new(own.chain(more.into_iter().map(|(n, v)| (n.into(), v.into()))))
    }

    /// Appends `member` to the JSON text.
    pub(crate) fn with_last(&self, member: &str) -> Self {
        let open = self
            .as_json()
            .trim_end()
            .strip_suffix('}')
            .map(str::trim_end);
        Self::stored(match open.filter(|open| !open.ends_with('{')) {
            Some(others) => format!("{others},{member}}}"),
            None => format!("{{{member}}}"),
        })
    }

    /// Returns the other headers if the JSON text ends with `member`.
    pub(crate) fn without_last(&self, member: &str) -> Option<Self> {
        match self.as_json().strip_suffix('}')?.strip_suffix(member)? {
            "{" => Some(Self(None)),
            others => Some(Self::stored(format!("{}}}", others.strip_suffix(',')?))),
        }
    }

    fn pairs(&self) -> &[(String, String)] {
        let Some(inner) = &self.0 else { return &[] };
        inner.parsed.get_or_init(|| read_object(&inner.text))
    }
}

impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_json())
    }
}

impl PartialEq for Headers {
    fn eq(&self, other: &Self) -> bool {
        self.as_json() == other.as_json()
    }
}

fn write_object(pairs: &[(String, String)]) -> String {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let members: Vec<String> = pairs
        .iter()
        .map(|(name, value)| format!("{}:{}", quoted(name), quoted(value)))
        .collect();
    format!("{{{}}}", members.join(","))
}

/// Reads the object in its own order. Text that is no object of strings has no headers: a store row
/// written by somebody else must not stop a handler that reads none.
fn read_object(text: &str) -> Vec<(String, String)> {
    let pair =
        |(name, value): (&str, &str)| Some((name.to_owned(), serde_json::from_str(value).ok()?));
    let pairs = Object::read(text).and_then(|object| object.iter().map(pair).collect());
    pairs.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_headers_keep_their_json_text_and_order() {
        let text = r#"{"z":"1", "a" : "\u0041"}"#;
        let headers = Headers::stored(text.to_owned());
        assert_eq!(headers.as_json(), text);
        assert_eq!(headers.iter().collect::<Vec<_>>(), [("z", "1"), ("a", "A")]);
    }

    #[test]
    fn later_values_replace_earlier_ones() {
        let headers = Headers::new([("a", "1"), ("b", "2"), ("a", "3")]).unwrap();
        assert_eq!(headers.as_json(), r#"{"a":"3","b":"2"}"#);
        assert_eq!(headers.with([("b", "4")]).unwrap().get("b"), Some("4"));
    }

    #[test]
    fn nul_and_empty_header_names_are_rejected() {
        assert!(Headers::new([("", "x")]).is_err());
        assert!(Headers::new([("a", "x\0")]).is_err());
    }

    #[test]
    fn stored_json_that_is_not_an_object_yields_no_headers() {
        assert_eq!(Headers::stored("[1]".to_owned()).get("a"), None);
    }
}
