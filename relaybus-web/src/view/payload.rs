//! A payload, indented and coloured. Strings and numbers stay as they were written, and fields in their order.

use std::fmt;

use maud::{Html, html};
use relaybus::admin::HIDDEN;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::parts::short;

/// Of a longer one the beginning is shown as it is.
const LONGEST: usize = 64 * 1024;
/// The same holds for what is nested deeper.
const DEEPEST: usize = 12;

pub(crate) fn payload(json: &str) -> Html {
    html! { pre.json { @if json.len() > LONGEST { (short(json, LONGEST / 8)) } @else { (value(json.trim(), 0)) } } }
}

fn value(json: &str, depth: usize) -> Html {
    let members = match json.chars().next().filter(|_| depth < DEEPEST) {
        Some('{') => serde_json::Deserializer::from_str(json)
            .deserialize_map(Fields)
            .ok(),
        Some('[') => serde_json::from_str::<Vec<_>>(json)
            .ok()
            .map(|items| items.into_iter().map(|item| (None, item)).collect()),
        _ if json.trim_matches('"') == HIDDEN => return html! { span.j-h { "hidden" } },
        Some('"') => return string(json, depth),
        _ => return html! { span.j-n { (json) } },
    };
    let Some(members) = members.filter(|members| !members.is_empty()) else {
        return html! { (json) };
    };
    let (open, close) = if json.starts_with('{') {
        ("{", "}")
    } else {
        ("[", "]")
    };
    html! {
        (open)
        @for (place, (name, member)) in members.into_iter().enumerate() {
            @if place > 0 { "," }
            br; ("  ".repeat(depth + 1))
            @if let Some(name) = name { span.j-k { (name.get()) } ": " }
            (value(member.get(), depth + 1))
        }
        br; ("  ".repeat(depth)) (close)
    }
}

/// Renders a string. If it contains a JSON object or array, as a webhook's body does, that is indented behind a label.
/// The admin API has already redacted the fields inside the string.
fn string(json: &str, depth: usize) -> Html {
    let text: String = serde_json::from_str(json).unwrap_or_default();
    let inner: &str = text.trim();
    if inner.starts_with(['{', '[']) && serde_json::from_str::<&RawValue>(&text).is_ok() {
        html! { span.j-h { "JSON in a string" } " " (value(inner, depth)) }
    } else {
        html! { span.j-s { (json) } }
    }
}

struct Fields;

impl<'a> Visitor<'a> for Fields {
    type Value = Vec<(Option<&'a RawValue>, &'a RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}
