//! The fields of objects: those that both sides list, those that one does, and those that
//! are only described.

use serde_json::Value;

use super::change::{Audience, Severity};
use super::shape::Object;
use super::walk::{Direction, Walk};
use super::words::{joined, listed, subject};

impl Walk<'_> {
    pub(super) fn fields(&mut self, path: &str, writer: &Object, reader: &Object) {
        self.rules(path, &writer.rules, &reader.rules);
        for name in &reader.required {
            if !writer.required.contains(name) {
                let field = joined(path, name);
                let what = match (writer.properties.contains_key(name), self.direction) {
                    (true, Direction::NewToDeployed) => {
                        format!("the field `{field}` may now be omitted")
                    }
                    (true, Direction::OldToNew) => format!("the field `{field}` became required"),
                    (false, Direction::NewToDeployed) => format!("the field `{field}` was removed"),
                    (false, Direction::OldToNew) => {
                        format!("the required field `{field}` was added")
                    }
                };
                self.breaks(&field, what);
            }
        }
        for (name, given) in &writer.properties {
            match (reader.properties.get(name), &reader.additional) {
                (Some(wanted), _) => self.node(&joined(path, name), given, wanted),
                (None, Some(Value::Bool(false))) => {
                    let field = joined(path, name);
                    let (seen, who) = match self.direction {
                        Direction::NewToDeployed => ("added", "deployed consumers reject"),
                        Direction::OldToNew => ("removed", "consumers of this version reject"),
                    };
                    self.breaks(
                        &field,
                        format!("the field `{field}` was {seen}, and {who} unknown fields"),
                    );
                }
                (None, Some(wanted)) => self.node(&joined(path, name), given, wanted),
                (None, None) => {}
            }
        }
        self.fields_by_pattern(path, writer, reader);
        self.optional_fields(path, writer, reader);
        self.further_fields(path, writer, reader);
    }

    /// The fields whose names fit a pattern of the writer.
    fn fields_by_pattern(&mut self, path: &str, writer: &Object, reader: &Object) {
        for (pattern, given) in &writer.patterns {
            let wanted = reader
                .patterns
                .iter()
                .find(|(known, _)| is_within(pattern, known))
                .map(|(_, schema)| schema);
            match (wanted, &reader.additional) {
                (None, Some(Value::Bool(false))) => {
                    let wanted: String = listed(reader.patterns.keys(), "a list of names");
                    let aspect = "field names that are allowed in";
                    let what = self.changed(aspect, path, &format!("`{pattern}`"), &wanted);
                    self.breaks(path, what);
                }
                (Some(wanted), _) | (None, Some(wanted)) => {
                    self.node(&format!("{path}{{}}"), given, wanted)
                }
                (None, None) => {}
            }
        }
    }

    /// Fields that only the reader has, and can do without.
    fn optional_fields(&mut self, path: &str, writer: &Object, reader: &Object) {
        let is_map = writer
            .additional
            .as_ref()
            .is_some_and(|schema| *schema != Value::Bool(false));
        for (name, wanted) in &reader.properties {
            if writer.properties.contains_key(name) || reader.required.contains(name) {
                continue;
            }
            let field = joined(path, name);
            match (&writer.additional, self.direction) {
                (Some(given), _) if is_map => self.node(&field, given, wanted),
                (_, Direction::OldToNew) => {
                    let what = format!("the optional field `{field}` was added");
                    self.report(&field, what, Severity::Compatible, &[]);
                }
                (_, Direction::NewToDeployed) => {
                    let why = "these consumers can decode the new events, but the removed field will always be missing";
                    let what = format!("the field `{field}` was removed");
                    let affects = [(Audience::DeployedConsumers, why)];
                    self.report(&field, what, Severity::Breaking, &affects);
                }
            }
        }
    }

    /// What is said of fields that are not listed: the values of a map, or that there are none.
    fn further_fields(&mut self, path: &str, writer: &Object, reader: &Object) {
        let (given, Some(wanted)) = (&writer.additional, &reader.additional) else {
            return;
        };
        let has_any = given.as_ref().filter(|given| **given != Value::Bool(false));
        match (has_any, *wanted == Value::Bool(false)) {
            (Some(given), false) => self.node(&format!("{path}{{}}"), given, wanted),
            (Some(_), true) => {
                let (old, new) = self.in_time("any", "listed");
                let what = format!(
                    "{} changed from an object with {old} fields to one with {new} fields",
                    subject(path)
                );
                self.breaks(path, what);
            }
            (None, true) if given.is_none() && self.direction == Direction::OldToNew => {
                let what = format!("{} now rejects unknown fields", subject(path));
                let why = "upgraded consumers reject events that contain a field that is not in their schema";
                let affects = [(Audience::LaterPublishers, why)];
                self.report(path, what, Severity::Caution, &affects);
            }
            (None, _) => {}
        }
    }
}

/// Whether names that fit `pattern` fit `wider`: the same, or the numbers with a sign.
fn is_within(pattern: &str, wider: &str) -> bool {
    pattern == wider || (pattern == r"^\d+$" && wider == r"^-?\d+$")
}
