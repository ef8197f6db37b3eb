//! Kinds of values that a schema can stand for, and which are among others.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// Rules about a value beside its kind, by keyword: `format`, `maxLength`, `pattern`.
pub(super) type Rules = BTreeMap<String, Value>;

/// A kind of values.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Alternative {
    Anything,
    Null,
    Boolean,
    /// Listed ones: `enum` and `const`.
    Values(Vec<Value>),
    Number(Number),
    Text(Rules),
    List(List),
    Object(Object),
    /// What this check cannot follow: equal only to itself.
    Opaque(Value),
}

/// Numbers.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Number {
    pub(super) whole: bool,
    /// The least and the largest.
    pub(super) range: (f64, f64),
    pub(super) rules: Rules,
}

/// Lists: the schemas of the first items, then that of all others.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct List {
    pub(super) first: Vec<Value>,
    pub(super) items: Option<Value>,
    pub(super) rules: Rules,
}

/// Objects.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Object {
    pub(super) properties: BTreeMap<String, Value>,
    /// The schemas of the properties whose names fit a pattern: how a map by numbers is described.
    pub(super) patterns: BTreeMap<String, Value>,
    pub(super) required: BTreeSet<String>,
    /// The schema of further properties, where something is said of them.
    pub(super) additional: Option<Value>,
    pub(super) rules: Rules,
}

/// The values that are among both. Neither side has an opaque alternative.
pub(super) fn both(left: Vec<Alternative>, right: Vec<Alternative>) -> Vec<Alternative> {
    left.iter()
        .flat_map(|left| right.iter().filter_map(move |right| meet(left, right)))
        .collect()
}

fn meet(left: &Alternative, right: &Alternative) -> Option<Alternative> {
    use Alternative::{Anything, Boolean, List, Null, Number, Object, Text, Values};
    Some(match (left, right) {
        (Anything, other) | (other, Anything) => other.clone(),
        (Null, Null) => Null,
        (Boolean, Boolean) => Boolean,
        (Values(values), kind) | (kind, Values(values)) => {
            let of_kind = values
                .iter()
                .filter(|value| is_of_kind(value, kind))
                .cloned();
            Values(of_kind.collect())
        }
        (Number(left), Number(right)) => Number(self::Number {
            whole: left.whole || right.whole,
            range: (
                left.range.0.max(right.range.0),
                left.range.1.min(right.range.1),
            ),
            rules: joined(&left.rules, &right.rules),
        }),
        (Text(left), Text(right)) => Text(joined(left, right)),
        (List(left), List(right)) => List(self::List {
            first: if left.first.is_empty() {
                right.first.clone()
            } else {
                left.first.clone()
            },
            items: left.items.clone().or_else(|| right.items.clone()),
            rules: joined(&left.rules, &right.rules),
        }),
        (Object(left), Object(right)) => Object(merged(left, right)),
        _ => return None,
    })
}

fn joined(left: &Rules, right: &Rules) -> Rules {
    left.iter()
        .chain(right)
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

fn merged(left: &Object, right: &Object) -> Object {
    let mut both = left.clone();
    for (all, more) in [
        (&mut both.properties, &right.properties),
        (&mut both.patterns, &right.patterns),
    ] {
        for (name, schema) in more {
            let known = all.get(name).filter(|known| *known != schema);
            let schema = known.map_or_else(
                || schema.clone(),
                |known| json!({ "allOf": [known, schema] }),
            );
            all.insert(name.clone(), schema);
        }
    }
    both.required.extend(right.required.iter().cloned());
    both.rules = joined(&left.rules, &right.rules);
    let closed = [&left.additional, &right.additional].contains(&&Some(Value::Bool(false)));
    both.additional = if closed {
        Some(Value::Bool(false))
    } else {
        left.additional.clone().or_else(|| right.additional.clone())
    };
    both
}

/// Whether a listed value is of a kind, whatever its rules.
pub(super) fn is_of_kind(value: &Value, kind: &Alternative) -> bool {
    match kind {
        Alternative::Anything => true,
        Alternative::Null => value.is_null(),
        Alternative::Boolean => value.is_boolean(),
        Alternative::Values(values) => values.contains(value),
        Alternative::Number(number) => value.as_f64().is_some_and(|it| {
            (!number.whole || it.fract() == 0.0) && number.range.0 <= it && it <= number.range.1
        }),
        Alternative::Text(_) => value.is_string(),
        Alternative::List(_) => value.is_array(),
        Alternative::Object(_) => value.is_object(),
        Alternative::Opaque(_) => false,
    }
}

pub(super) fn is_same_kind(given: &Alternative, wanted: &Alternative) -> bool {
    match (given, wanted) {
        (Alternative::Number(given), Alternative::Number(wanted)) => given.whole || !wanted.whole,
        (Alternative::Text(_), Alternative::Text(_))
        | (Alternative::List(_), Alternative::List(_)) => true,
        _ => false,
    }
}

/// Whether some kind of the reader is one of the writer's, whatever the rules about it.
pub(super) fn has_kind(given: &Alternative, reads: &[Alternative]) -> bool {
    use Alternative::{Anything, Boolean, List, Null, Number, Object, Opaque, Text, Values};
    reads.iter().any(|wanted| match (given, wanted) {
        (Null, _) => true,
        (Values(values), Values(wanted)) => {
            let kind = |value: &Value| std::mem::discriminant(value);
            values
                .iter()
                .all(|value| wanted.iter().any(|other| kind(value) == kind(other)))
        }
        // An enum whose last variant without data went, or whose first with data came.
        (Values(values), Object(variant)) | (Object(variant), Values(values)) => {
            values.iter().all(Value::is_string) && variant.is_external()
        }
        (Values(values), kind) => values.iter().all(|value| is_of_kind(value, kind)),
        (Number(given), Number(wanted)) => given.whole || !wanted.whole,
        (Opaque(given), Opaque(wanted)) => given == wanted,
        (Boolean, Boolean) | (Text(_), Text(_)) | (List(_), List(_)) | (Object(_), Object(_)) => {
            true
        }
        (Anything | Boolean | Number(_) | Text(_) | List(_) | Object(_) | Opaque(_), _) => false,
    })
}

/// Whether a kind is of texts of one form, which no list of names has.
pub(super) fn has_form(kind: &Alternative) -> bool {
    matches!(kind, Alternative::Text(rules) if rules.contains_key("format") || rules.contains_key("pattern"))
}

impl Object {
    /// Whether it is a variant whose one property is its name, as serde writes an enum where
    /// nobody says otherwise.
    pub(super) fn is_external(&self) -> bool {
        let is_closed = self.additional == Some(Value::Bool(false));
        is_closed
            && self.patterns.is_empty()
            && self.properties.len() == 1
            && self
                .properties
                .keys()
                .all(|name| self.required.contains(name))
    }
}
