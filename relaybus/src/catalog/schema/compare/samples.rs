//! Builds sample payloads from a schema, in which each kind of object appears without its optional fields.

use std::collections::{BTreeSet, HashSet};

use serde_json::{Map, Value, json};

use super::alternatives::alternatives;
use super::shape::{Alternative, List, Object, Rules};

const TIMESTAMP: &str = "2000-01-01T00:00:00Z";
const UUID: &str = "00000000-0000-4000-8000-000000000000";
const DATE: &str = "2000-01-01";

/// The values that are tried for strings without a format. A type without `JsonSchema` is usually described as such a
/// string.
const PLAIN_STRINGS: [&str; 4] = [TIMESTAMP, UUID, DATE, "1"];

/// The samples of one schema.
#[derive(Default)]
pub(super) struct Samples {
    pub(super) payloads: Vec<Value>,
    /// The names of all optional fields.
    pub(super) optional: BTreeSet<String>,
}

impl Samples {
    pub(super) fn of(root: &Value) -> Self {
        let mut samples = Self::default();
        for plain in PLAIN_STRINGS {
            let mut builder = Builder {
                root,
                plain,
                open: HashSet::new(),
                covered: HashSet::new(),
                optional: &mut samples.optional,
            };
            samples.payloads.extend(builder.all(root));
        }
        samples
    }
}

struct Builder<'s> {
    root: &'s Value,
    plain: &'static str,
    /// The schemas whose smallest value is being built, because a type may contain itself.
    open: HashSet<String>,
    /// The schemas that already have samples.
    covered: HashSet<String>,
    optional: &'s mut BTreeSet<String>,
}

impl Builder<'_> {
    /// The smallest value of each alternative, and copies of it that hold the samples of one of its parts.
    fn all(&mut self, schema: &Value) -> Vec<Value> {
        let mut samples = Vec::new();
        if !self.covered.insert(schema.to_string()) {
            return samples;
        }
        for kind in alternatives(schema, self.root) {
            match (&kind, self.smallest_of(&kind)) {
                (Alternative::Object(object), Some(Value::Object(smallest))) => {
                    samples.extend(self.objects(object, &smallest));
                }
                (Alternative::List(list), Some(Value::Array(smallest))) => {
                    samples.extend(self.lists(list, &smallest));
                }
                _ => {}
            }
        }
        samples
    }

    fn objects(&mut self, object: &Object, smallest: &Map<String, Value>) -> Vec<Value> {
        let names = object.properties.keys();
        self.optional.extend(
            names
                .filter(|name| !object.required.contains(*name))
                .cloned(),
        );
        let key = if object.patterns.is_empty() {
            self.plain
        } else {
            "1"
        };
        let entries = object.patterns.values().chain(&object.additional);
        let fields = object
            .properties
            .iter()
            .map(|(name, schema)| (name.as_str(), schema));
        let mut samples = vec![Value::Object(smallest.clone())];
        for (name, schema) in fields.chain(entries.map(|schema| (key, schema))) {
            for part in self.all(schema) {
                let mut sample = smallest.clone();
                sample.insert(name.to_owned(), part);
                samples.push(Value::Object(sample));
            }
        }
        samples
    }

    fn lists(&mut self, list: &List, smallest: &[Value]) -> Vec<Value> {
        let mut samples = Vec::new();
        for (index, schema) in list.first.iter().chain(&list.items).enumerate() {
            for part in self.all(schema) {
                let mut sample = smallest.to_vec();
                match sample.get_mut(index) {
                    Some(item) => *item = part,
                    None => sample.push(part),
                }
                samples.push(Value::Array(sample));
            }
        }
        samples
    }

    fn smallest(&mut self, schema: &Value) -> Option<Value> {
        let key = schema.to_string();
        if !self.open.insert(key.clone()) {
            return None;
        }
        let mut kinds = alternatives(schema, self.root);
        kinds.sort_by_key(|kind| *kind != Alternative::Null);
        let value = kinds.iter().find_map(|kind| self.smallest_of(kind));
        self.open.remove(&key);
        value
    }

    fn smallest_of(&mut self, kind: &Alternative) -> Option<Value> {
        Some(match kind {
            Alternative::Anything | Alternative::Null => Value::Null,
            Alternative::Boolean => json!(false),
            Alternative::Values(values) => values.first()?.clone(),
            Alternative::Number(number) => {
                json!(1_f64.max(number.range.0).min(number.range.1) as i64)
            }
            Alternative::Text(rules) => json!(self.string(rules)),
            Alternative::List(list) => {
                let least = list.rules.get("minItems").and_then(Value::as_u64);
                let count = usize::try_from(least.unwrap_or(0)).ok()?;
                let schemas = list.first.iter().chain(list.items.iter().cycle());
                let items = schemas.take(count.max(list.first.len()));
                items
                    .map(|schema| self.smallest(schema))
                    .collect::<Option<_>>()?
            }
            Alternative::Object(object) => {
                let field = |name: &String| {
                    Some((name.clone(), self.smallest(object.properties.get(name)?)?))
                };
                Value::Object(object.required.iter().map(field).collect::<Option<_>>()?)
            }
            Alternative::Opaque(_) => return None,
        })
    }

    fn string(&self, rules: &Rules) -> &'static str {
        match rules.get("format").and_then(Value::as_str) {
            Some("date-time") => TIMESTAMP,
            Some("partial-date-time") => "2000-01-01T00:00:00",
            Some("date") => DATE,
            Some("time" | "partial-time") => "00:00:00",
            Some("duration") => "PT1S",
            Some("uuid") => UUID,
            Some("ip" | "ipv4") => "192.0.2.1",
            Some("ipv6") => "2001:db8::1",
            Some("uri") => "https://example.com/",
            Some("email") => "user@example.com",
            // Decimal numbers have a pattern, and `char` has a length.
            _ if rules.contains_key("pattern") || rules.contains_key("maxLength") => "1",
            _ => self.plain,
        }
    }
}
