//! What values a JSON schema stands for, as a list of alternatives: references followed, unions
//! flattened, and what must hold together merged. A comparison then needs to know nothing of the
//! many ways to write the same.

use std::collections::HashMap;

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

use super::shape::{Alternative, List, Number, Object, Rules, both};

/// References that lead to references only: more than anybody writes.
const MAX_REFERENCES: usize = 64;
/// The most combinations that are merged. Each flattened enum multiplies them.
const MAX_COMBINATIONS: usize = 4_096;

/// The alternatives of the references that have been followed.
type Followed = HashMap<String, Vec<Alternative>>;

/// Keywords that say nothing about values.
const NOTES: [&str; 15] = [
    "$comment",
    "$defs",
    "$id",
    "$schema",
    "default",
    "definitions",
    "deprecated",
    "description",
    "example",
    "examples",
    "readOnly",
    "title",
    "writeOnly",
    "contentMediaType",
    "discriminator",
];

/// Keywords whose meaning depends on more than the kind of the value.
const OPAQUE: [&str; 7] = [
    "if",
    "then",
    "else",
    "dependentSchemas",
    "dependentRequired",
    "$dynamicRef",
    "contains",
];

/// Keywords whose members are names with schemas.
const NAMED: [&str; 3] = ["properties", "patternProperties", "dependentSchemas"];

/// Keywords whose content is no schema.
const PLAIN: [&str; 4] = ["const", "enum", "required", "dependentRequired"];

/// The alternatives of a schema inside `root`; none when no value fits.
pub(super) fn alternatives(schema: &Value, root: &Value) -> Vec<Alternative> {
    within(schema, root, 0, &mut Followed::new())
}

fn within(schema: &Value, root: &Value, depth: usize, followed: &mut Followed) -> Vec<Alternative> {
    let map = match schema {
        Value::Object(map) => map,
        Value::Bool(false) => return Vec::new(),
        _ => return vec![Alternative::Anything],
    };
    if depth > MAX_REFERENCES
        || map.keys().any(|key| OPAQUE.contains(&key.as_str()))
        || has_unknown_not(map)
    {
        return vec![Alternative::Opaque(spelled_out(schema, root))];
    }
    let mut parts = vec![own(map)];
    if let Some(Value::String(reference)) = map.get("$ref") {
        if !followed.contains_key(reference) {
            let found = match resolve(reference, root) {
                Some(target) => within(target, root, depth + 1, followed),
                None => vec![Alternative::Opaque(json!({ "$ref": reference }))],
            };
            followed.insert(reference.clone(), found);
        }
        parts.push(followed[reference].clone());
    }
    parts.extend(
        items_of(map, "allOf")
            .iter()
            .map(|part| within(part, root, depth + 1, followed)),
    );
    for key in ["anyOf", "oneOf"]
        .into_iter()
        .filter(|key| map.contains_key(*key))
    {
        let mut union: Vec<Alternative> = Vec::new();
        for part in items_of(map, key) {
            let mut found = within(part, root, depth + 1, followed);
            found.retain(|one| !union.contains(one));
            union.append(&mut found);
        }
        parts.push(union);
    }
    parts.retain(|part| *part != [Alternative::Anything]);
    // What must hold together with a rule that cannot be followed is compared with it.
    let is_opaque = |part: &Alternative| matches!(part, Alternative::Opaque(_));
    let combinations = parts.iter().map(Vec::len).fold(1, usize::saturating_mul);
    if parts.len() > 1 && (combinations > MAX_COMBINATIONS || parts.iter().flatten().any(is_opaque))
    {
        return vec![Alternative::Opaque(spelled_out(schema, root))];
    }
    parts
        .into_iter()
        .reduce(both)
        .unwrap_or_else(|| vec![Alternative::Anything])
}

/// Whether it excludes something that is no rule about numbers and texts, as `not` is where
/// zero is not allowed.
fn has_unknown_not(map: &Map<String, Value>) -> bool {
    let is_followed = matches!(
        map.get("type").and_then(Value::as_str),
        Some("integer" | "number" | "string")
    );
    map.get("not")
        .is_some_and(|excluded| !is_followed || excluded.to_string().contains("\"$ref\""))
}

/// What a reference inside `root` leads to.
fn resolve<'r>(reference: &str, root: &'r Value) -> Option<&'r Value> {
    let pointer = reference.strip_prefix('#')?;
    root.pointer(pointer)
        .or_else(|| root.pointer(&percent_decode_str(pointer).decode_utf8().ok()?))
}

fn items_of<'m>(map: &'m Map<String, Value>, key: &str) -> &'m [Value] {
    map.get(key)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// What a schema says without its parts.
fn own(map: &Map<String, Value>) -> Vec<Alternative> {
    let listed = match (map.get("const"), map.get("enum")) {
        (Some(value), _) => Some(vec![value.clone()]),
        (None, Some(Value::Array(values))) => Some(values.clone()),
        _ => None,
    };
    if let Some(values) = listed {
        let (nulls, values): (Vec<Value>, Vec<Value>) =
            values.into_iter().partition(Value::is_null);
        let null = (!nulls.is_empty()).then_some(Alternative::Null);
        return null
            .into_iter()
            .chain((!values.is_empty()).then_some(Alternative::Values(values)))
            .collect();
    }
    let kinds: Vec<&str> = match map.get("type") {
        Some(Value::String(kind)) => vec![kind],
        Some(Value::Array(kinds)) => kinds.iter().filter_map(Value::as_str).collect(),
        _ if has(
            map,
            &[
                "properties",
                "required",
                "patternProperties",
                "additionalProperties",
                "unevaluatedProperties",
            ],
        ) =>
        {
            vec!["object"]
        }
        _ if has(map, &["items", "prefixItems", "maxItems", "minItems"]) => vec!["array"],
        _ => return vec![Alternative::Anything],
    };
    kinds.into_iter().map(|kind| of_kind(kind, map)).collect()
}

fn has(map: &Map<String, Value>, keys: &[&str]) -> bool {
    keys.iter().any(|key| map.contains_key(*key))
}

fn of_kind(kind: &str, map: &Map<String, Value>) -> Alternative {
    match kind {
        "null" => Alternative::Null,
        "boolean" => Alternative::Boolean,
        "integer" | "number" => Alternative::Number(number(kind, map)),
        "string" => Alternative::Text(rules(
            map,
            &[
                "format",
                "pattern",
                "minLength",
                "maxLength",
                "contentEncoding",
                "not",
            ],
        )),
        "array" => Alternative::List(list(map)),
        "object" => Alternative::Object(object(map)),
        _ => Alternative::Opaque(json!({ "type": kind })),
    }
}

fn rules(map: &Map<String, Value>, keys: &[&str]) -> Rules {
    keys.iter()
        .filter_map(|key| Some(((*key).to_owned(), map.get(*key)?.clone())))
        .collect()
}

fn number(kind: &str, map: &Map<String, Value>) -> Number {
    let mut range = (f64::NEG_INFINITY, f64::INFINITY);
    let mut rules = rules(
        map,
        &[
            "multipleOf",
            "exclusiveMinimum",
            "exclusiveMaximum",
            "format",
            "not",
        ],
    );
    if let Some(of_format) = map.get("format").and_then(Value::as_str).and_then(range_of) {
        rules.remove("format");
        range = of_format;
    }
    let said = |key: &str| map.get(key).and_then(Value::as_f64);
    range.0 = said("minimum").map_or(range.0, |least| least.max(range.0));
    range.1 = said("maximum").map_or(range.1, |most| most.min(range.1));
    Number {
        whole: kind == "integer",
        range,
        rules,
    }
}

/// The range of the integers of a format. Where the last digits of a limit are lost, they are
/// lost on both sides.
fn range_of(format: &str) -> Option<(f64, f64)> {
    let (signed, bits) = match format.strip_prefix('u') {
        Some(rest) => (false, rest.strip_prefix("int")?),
        None => (true, format.strip_prefix("int")?),
    };
    let bits: i32 = if bits.is_empty() {
        64
    } else {
        bits.parse().ok()?
    };
    let size = 2_f64.powi(if signed { bits - 1 } else { bits });
    Some((if signed { -size } else { 0.0 }, size - 1.0))
}

fn list(map: &Map<String, Value>) -> List {
    // Before draft 2020-12 a list of `items` was what `prefixItems` is now.
    let (first, items) = match (map.get("prefixItems"), map.get("items")) {
        (Some(Value::Array(first)), items) => (first.clone(), items.cloned()),
        (_, Some(Value::Array(first))) => (first.clone(), map.get("additionalItems").cloned()),
        (_, items) => (Vec::new(), items.cloned()),
    };
    List {
        first,
        items,
        rules: rules(map, &["minItems", "maxItems", "uniqueItems"]),
    }
}

fn object(map: &Map<String, Value>) -> Object {
    let named = |key: &str| {
        let members = map
            .get(key)
            .and_then(Value::as_object)
            .into_iter()
            .flatten();
        members
            .map(|(name, schema)| (name.clone(), schema.clone()))
            .collect()
    };
    let required = items_of(map, "required")
        .iter()
        .filter_map(Value::as_str)
        .map(str::to_owned);
    Object {
        properties: named("properties"),
        patterns: named("patternProperties"),
        required: required.collect(),
        additional: map
            .get("additionalProperties")
            .or_else(|| map.get("unevaluatedProperties"))
            .cloned(),
        rules: rules(map, &["propertyNames", "minProperties", "maxProperties"]),
    }
}

/// A schema as it is compared where it cannot be followed: without notes, and with the schemas that
/// it refers to, in the order of their first mention.
fn spelled_out(schema: &Value, root: &Value) -> Value {
    let mut references = References {
        root,
        schemas: vec![schema],
        numbers: HashMap::new(),
    };
    let mut spelled: Vec<Value> = Vec::new();
    while let Some(next) = references.schemas.get(spelled.len()) {
        spelled.push(numbered(next, &mut references));
    }
    Value::Array(spelled)
}

/// The schemas that [`spelled_out`] has met, and the place of each among them.
struct References<'r> {
    root: &'r Value,
    schemas: Vec<&'r Value>,
    numbers: HashMap<&'r str, usize>,
}

/// A schema without notes, and with numbers for its references.
fn numbered<'r>(schema: &'r Value, known: &mut References<'r>) -> Value {
    let map = match schema {
        Value::Object(map) => map,
        Value::Array(items) => {
            return items.iter().map(|item| numbered(item, known)).collect();
        }
        _ => return schema.clone(),
    };
    let mut spelled = Map::new();
    for (key, value) in map.iter().filter(|(key, _)| !NOTES.contains(&key.as_str())) {
        let value = match value {
            Value::String(reference) if key == "$ref" => match resolve(reference, known.root) {
                Some(target) => json!(*known.numbers.entry(reference).or_insert_with(|| {
                    known.schemas.push(target);
                    known.schemas.len()
                })),
                None => value.clone(),
            },
            Value::Object(members) if NAMED.contains(&key.as_str()) => members
                .iter()
                .map(|(name, schema)| (name.clone(), numbered(schema, known)))
                .collect(),
            _ if PLAIN.contains(&key.as_str()) => value.clone(),
            _ => numbered(value, known),
        };
        spelled.insert(key.clone(), value);
    }
    Value::Object(spelled)
}

impl Object {
    /// The text that a field always has.
    pub(super) fn constant(&self, field: &str, root: &Value) -> Option<String> {
        let schema = self
            .properties
            .get(field)
            .filter(|_| self.required.contains(field))?;
        match alternatives(schema, root).as_slice() {
            [Alternative::Values(values)] => match values.as_slice() {
                [Value::String(value)] => Some(value.clone()),
                _ => None,
            },
            _ => None,
        }
    }
}
