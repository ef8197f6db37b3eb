//! Converts a payload that the TypeScript implementation of relaybus stored as BSON into the JSON text that
//! `JSON.stringify` would produce.

use mongodb::bson::RawBsonRef;

/// Serializes a BSON value as JSON. Returns `None` if it contains a value that JSON cannot represent. The recursion is
/// bounded, because the server limits a document's nesting depth.
pub(crate) fn text_of(value: RawBsonRef<'_>) -> Option<String> {
    Some(match value {
        RawBsonRef::Null => "null".to_owned(),
        RawBsonRef::Boolean(value) => value.to_string(),
        RawBsonRef::Int32(number) => number.to_string(),
        RawBsonRef::Int64(number) => number.to_string(),
        RawBsonRef::Double(number) if number.is_finite() => format_number(number),
        RawBsonRef::String(text) => serde_json::to_string(text).ok()?,
        RawBsonRef::Array(items) => {
            let items = items.into_iter().map(|item| text_of(item.ok()?));
            format!("[{}]", items.collect::<Option<Vec<_>>>()?.join(","))
        }
        RawBsonRef::Document(fields) => {
            let fields = fields.into_iter().map(|field| {
                let (name, value) = field.ok()?;
                Some(format!(
                    "{}:{}",
                    text_of(AsRef::<str>::as_ref(name).into())?,
                    text_of(value)?
                ))
            });
            format!("{{{}}}", fields.collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => return None,
    })
}

/// Formats a double as `JSON.stringify` does, because it comes from a payload that the TypeScript implementation of
/// relaybus stored. That implementation stores integers beyond 32 bits as doubles, so they must be written without
/// `.0`, or they could not be deserialized as `i64`.
fn format_number(number: f64) -> String {
    match number.abs() {
        0.0 | 1e-6..1e21 => number.to_string(),
        ..1e-6 => format!("{number:e}"),
        _ => format!("{number:e}").replace('e', "e+"),
    }
}
