//! Reads the lists of commands, routes and JSON fields in this folder, on which users' scripts depend.
//!
//! The tests of `relaybus-cli` and `relaybus-web` include this file. In a list, a line that starts
//! with `$ ` is a command or a request, and the lines below it are the JSON fields of its result.
//! Lines that start with `#` are comments.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;

/// A command or request, with the JSON fields that its result must have.
pub(crate) struct Entry {
    pub(crate) request: String,
    fields: Vec<String>,
}

impl Entry {
    /// Checks that `output`, which is one or more JSON documents, has every listed field.
    pub(crate) fn check_fields(&self, output: &str) -> Result<(), String> {
        let mut found = BTreeSet::new();
        for document in serde_json::Deserializer::from_str(output)
            .into_iter()
            .flatten()
        {
            collect_fields(&document, "", &mut found);
        }
        let missing: Vec<&String> = self
            .fields
            .iter()
            .filter(|field| !found.contains(*field))
            .collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!(
            "`{}` lacks {missing:?}; it has {found:?}",
            self.request
        ))
    }
}

/// Adds the path of every field, such as `.items[].id`.
fn collect_fields(value: &Value, path: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                let path = format!("{path}.{name}");
                collect_fields(field, &path, found);
                found.insert(path);
            }
        }
        Value::Array(items) => {
            for item in items {
                collect_fields(item, &format!("{path}[]"), found);
            }
        }
        _ => {}
    }
}

/// Reads the list in the file `name`.
pub(crate) fn read(name: &str) -> Vec<Entry> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/releases/lists");
    let text = fs::read_to_string(folder.join(name)).unwrap();
    let mut entries: Vec<Entry> = Vec::new();
    for line in text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        match line.strip_prefix("$ ") {
            Some(request) => entries.push(Entry {
                request: request.to_owned(),
                fields: Vec::new(),
            }),
            None => entries.last_mut().unwrap().fields.push(line.to_owned()),
        }
    }
    assert!(!entries.is_empty(), "`{name}` has no entries");
    entries
}
