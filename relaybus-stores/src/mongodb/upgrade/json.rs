//! A payload that JavaScript stored as BSON, as the text that `JSON.stringify` makes of it.

use mongodb::bson::RawBsonRef;

/// `None` for what JSON does not have. The server bounds how deep a document is.
pub(super) fn text_of(value: RawBsonRef<'_>) -> Option<String> {
    Some(match value {
        RawBsonRef::Null => "null".to_owned(),
        RawBsonRef::Boolean(value) => value.to_string(),
        RawBsonRef::Int32(number) => number.to_string(),
        RawBsonRef::Int64(number) => number.to_string(),
        RawBsonRef::Double(number) if number.is_finite() => spelled(number),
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

/// Whole numbers beyond 32 bits are stored as doubles. With a `.0` no `i64` would take them.
fn spelled(number: f64) -> String {
    match number.abs() {
        0.0 | 1e-6..1e21 => number.to_string(),
        ..1e-6 => format!("{number:e}"),
        _ => format!("{number:e}").replace('e', "e+"),
    }
}
