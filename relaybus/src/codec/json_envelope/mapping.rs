//! What a finished mapping knows.

use std::fmt;

use crate::event::{Envelope, EventType};
use crate::text::json::push_text;

/// The format of timestamps in a [`JsonEnvelope`](super::JsonEnvelope).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimeFormat {
    /// RFC 3339 with milliseconds: `2026-01-01T00:00:00.000Z`. The default.
    #[default]
    Rfc3339,
    /// Whole milliseconds since the Unix epoch.
    EpochMillis,
    /// Whole seconds since the Unix epoch; milliseconds are dropped.
    EpochSeconds,
}

/// A value of an event that a location may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Type,
    Id,
    Payload,
    Key,
    Source,
    OccurredAt,
    CorrelationId,
    CausationId,
    Headers,
    /// The extra value of this number.
    Extra(usize),
}

/// Where an event's headers are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum HeadersIn {
    #[default]
    Message,
    Body,
    /// Spread over the top level of the body.
    TopLevel,
}

pub(super) type ExtraValue = Box<dyn Fn(&Envelope) -> serde_json::Value + Send + Sync>;
pub(super) type RecordKey = Box<dyn Fn(&Envelope) -> Option<String> + Send + Sync>;

#[derive(Default)]
pub(super) struct Mapping {
    /// The type of every message, if the format has no place for one.
    pub(super) fixed_type: Option<EventType>,
    /// Whether a message without an id of its own gets the broker's.
    pub(super) takes_broker_id: bool,
    /// The body is the payload.
    pub(super) is_bare: bool,
    pub(super) body: Tree,
    /// Paths of what is read from the body.
    pub(super) paths: Vec<(Part, Vec<String>)>,
    pub(super) message_headers: Vec<(Part, String)>,
    pub(super) headers: HeadersIn,
    pub(super) time: TimeFormat,
    pub(super) extras: Vec<ExtraValue>,
    /// The field of the payload that has what the top level has besides.
    pub(super) other_fields: Option<String>,
    pub(super) field_order: Vec<String>,
    pub(super) content_type: Option<String>,
    pub(super) record_key: Option<RecordKey>,
}

impl fmt::Debug for Mapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mapping")
            .field("paths", &self.paths)
            .field("message_headers", &self.message_headers)
            .finish_non_exhaustive()
    }
}

impl Mapping {
    pub(super) fn is_mapped(&self, part: Part) -> bool {
        let in_body = self.paths.iter().any(|(mapped, _)| *mapped == part);
        in_body
            || self
                .message_headers
                .iter()
                .any(|(mapped, _)| *mapped == part)
    }

    /// Whether a field of the top level has a meaning of its own.
    pub(super) fn has_field(&self, name: &str) -> bool {
        let mut first = self.paths.iter().filter_map(|(_, path)| path.first());
        first.any(|first| first == name)
    }

    pub(super) fn has_header(&self, name: &str) -> bool {
        let mut names = self.message_headers.iter();
        names.any(|(_, mapped)| mapped.eq_ignore_ascii_case(name))
    }
}

/// The shape of a body: what is at the ends of its paths.
#[derive(Debug, Default)]
pub(super) enum Tree {
    /// A place that no path has taken.
    #[default]
    Empty,
    Value(Part),
    Object(Vec<(String, Tree)>),
    /// Elements that nobody named are `null`.
    Array(Vec<Tree>),
}

/// Longest array that a path may ask for.
const MAX_ELEMENTS: usize = 100;

impl Tree {
    /// Puts a value at a path. `false` when something else is there already, which may damage the tree.
    pub(super) fn insert(&mut self, path: &[String], part: Part) -> bool {
        let Some((step, rest)) = path.split_first() else {
            return matches!(std::mem::replace(self, Self::Value(part)), Self::Empty);
        };
        match (&mut *self, index_of(step)) {
            (Self::Empty, None) => *self = Self::Object(Vec::new()),
            (Self::Empty, Some(_)) => *self = Self::Array(Vec::new()),
            _ => {}
        }
        match (self, index_of(step)) {
            (Self::Object(members), _) => {
                if members.iter().all(|(name, _)| name != step) {
                    members.push((step.clone(), Self::Empty));
                }
                let member = members.iter_mut().find(|(name, _)| name == step);
                member.is_some_and(|(_, member)| member.insert(rest, part))
            }
            (Self::Array(elements), Some(index)) => {
                elements.resize_with(elements.len().max(index + 1), || Self::Empty);
                elements[index].insert(rest, part)
            }
            _ => false,
        }
    }

    /// Writes what `value` has for the ends. `false`, and nothing is written, when it has none.
    pub(super) fn write(
        &self,
        out: &mut String,
        value: &impl Fn(Part, &mut String) -> bool,
    ) -> bool {
        let begin = out.len();
        let mut is_empty = true;
        match self {
            Self::Empty => {}
            Self::Value(part) => return value(*part, out),
            Self::Object(members) => {
                out.push('{');
                for (name, member) in members {
                    let before = out.len();
                    if !is_empty {
                        out.push(',');
                    }
                    push_text(out, name);
                    out.push(':');
                    if member.write(out, value) {
                        is_empty = false;
                    } else {
                        out.truncate(before);
                    }
                }
                out.push('}');
            }
            Self::Array(elements) => {
                out.push('[');
                for (index, element) in elements.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    match element.write(out, value) {
                        true => is_empty = false,
                        false => out.push_str("null"),
                    }
                }
                out.push(']');
            }
        }
        if is_empty {
            out.truncate(begin);
        }
        !is_empty
    }
}

fn index_of(step: &str) -> Option<usize> {
    let is_number = step.bytes().all(|byte| byte.is_ascii_digit());
    step.parse()
        .ok()
        .filter(|index| is_number && *index < MAX_ELEMENTS)
}
