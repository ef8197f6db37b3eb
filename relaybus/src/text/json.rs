//! JSON whose texts are kept: members in their order, each with the text of its value.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// A JSON object.
pub(crate) struct Object<'j>(Vec<(Cow<'j, str>, &'j str)>);

impl<'j> Object<'j> {
    /// The object that a text is, if it is one.
    pub(crate) fn read(text: &'j str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// The text of a member's value. Of two with one name the last counts, as everywhere.
    pub(crate) fn get(&self, name: &str) -> Option<&'j str> {
        let (_, value) = self.0.iter().rfind(|(other, _)| other == name)?;
        Some(value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &'j str)> {
        self.0.iter().map(|(name, value)| (&**name, *value))
    }

    pub(crate) fn into_members(self) -> Vec<(Cow<'j, str>, &'j str)> {
        self.0
    }

    /// The text at a path: names of members, and numbers for the elements of arrays.
    pub(crate) fn at(&self, path: &[String]) -> Option<&'j str> {
        let (first, rest) = path.split_first()?;
        let mut value = self.get(first)?;
        for step in rest {
            value = if value.starts_with('[') {
                let elements: Vec<&'j RawValue> = serde_json::from_str(value).ok()?;
                elements.get(step.parse::<usize>().ok()?)?.get()
            } else {
                Object::read(value)?.get(step)?
            };
        }
        Some(value)
    }
}

impl<'j> Deserialize<'j> for Object<'j> {
    fn deserialize<D: Deserializer<'j>>(deserializer: D) -> Result<Self, D::Error> {
        struct Members;
        impl<'de> Visitor<'de> for Members {
            type Value = Vec<(Cow<'de, str>, &'de str)>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some((Text(name), value)) = map.next_entry::<Text<'de>, &RawValue>()? {
                    members.push((name, value.get()));
                }
                Ok(members)
            }
        }
        deserializer.deserialize_map(Members).map(Self)
    }
}

/// A JSON string, which is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Text<'j>(#[serde(borrow)] Cow<'j, str>);

/// What a value says as text.
pub(crate) enum Said<'j> {
    /// A text, or a whole number that every language reads the same.
    Text(Cow<'j, str>),
    /// `null`.
    Nothing,
    /// Anything else.
    Other,
}

/// Largest whole number that every language reads the same.
const MAX_SAFE: u64 = (1 << 53) - 1;

pub(crate) fn said(value: &str) -> Said<'_> {
    if value == "null" {
        return Said::Nothing;
    }
    if value.starts_with('"') {
        return serde_json::from_str(value).map_or(Said::Other, |Text(text)| Said::Text(text));
    }
    match value.parse::<i64>() {
        Ok(number) if number.unsigned_abs() <= MAX_SAFE => Said::Text(value.into()),
        _ => Said::Other,
    }
}

/// Writes a text as JSON does.
pub(crate) fn push_text(out: &mut String, text: &str) {
    let is_plain = text
        .bytes()
        .all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\');
    if is_plain {
        out.push('"');
        out.push_str(text);
        out.push('"');
    } else {
        out.push_str(&serde_json::Value::from(text).to_string());
    }
}

/// Writes an object from names and the texts of their values.
pub(crate) fn object<'a>(members: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut out = String::from("{");
    for (name, value) in members {
        if out.len() > 1 {
            out.push(',');
        }
        push_text(&mut out, name);
        out.push(':');
        out.push_str(value);
    }
    out.push('}');
    out
}
