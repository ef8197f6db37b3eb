//! Finds events whose Rust type cannot decode what their schemas promise. Comparing two snapshots cannot show this.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use serde_json::Value;

use super::super::{DescribedCatalog, described};
use super::change::Severity;
use super::samples::Samples;
use super::title;
use super::walk::{Direction, Walk};
use super::words::subject;

/// Returns one message for each place where an event of `C` cannot decode its own output, or requires a field that its
/// schema calls optional. Used by `relaybus_testing::catalog_snapshots!`.
///
/// The usual causes are a field with `skip_serializing_if`, and an `Option` field with `with` or `deserialize_with`.
/// Both need `#[serde(default)]`.
#[must_use]
pub fn decoding_problems<C: DescribedCatalog>() -> Vec<String> {
    let mut problems = Vec::new();
    for event in described::<C>() {
        let snapshot = event.snapshot();
        let title = title(event.meta.event_type, &snapshot);
        let Some(findings) = Walk::compare(Direction::OldToNew, &snapshot.writes, &snapshot.reads)
        else {
            problems.push(format!(
                "{title}: the payload {}: simplify its type",
                Walk::limits()
            ));
            continue;
        };
        let unreadable: BTreeSet<String> = findings
            .into_iter()
            .filter(|finding| finding.severity == Severity::Breaking)
            .map(|finding| subject(&finding.path))
            .collect();
        problems.extend(unreadable.iter().map(|place| {
            format!(
                "{title}: the event cannot decode everything that it writes for {place}: make its serde attributes \
                 agree, for example by adding `default` to `skip_serializing_if`"
            )
        }));
        let required = falsely_optional(&snapshot.reads, event.described.decode);
        problems.extend(required.iter().map(|field| {
            format!(
                "{title}: the field `{field}` is optional in the schema, but an event that was stored without it \
                 cannot be decoded: add `#[serde(default)]` to the field"
            )
        }));
    }
    problems
}

/// The fields that `reads` calls optional and that `decode` reports as missing. Any other error is ignored, because a
/// sample may break a rule that the schema does not state.
fn falsely_optional(reads: &Value, decode: fn(&str) -> serde_json::Result<()>) -> BTreeSet<String> {
    let samples = Samples::of(reads);
    let missing = |payload: &Value| {
        let payload = payload.to_string();
        let error = catch_unwind(|| decode(&payload)).ok()?.err()?.to_string();
        let (field, _) = error.strip_prefix("missing field `")?.rsplit_once('`')?;
        samples.optional.get(field).cloned()
    };
    samples.payloads.iter().filter_map(missing).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::Ipv4Addr;

    use schemars::JsonSchema;
    use serde::{Deserialize, Deserializer, Serialize};

    use super::decoding_problems;
    use crate::{Event, catalog};

    /// Like every `with` module, this makes serde require the field.
    fn custom<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
        Option::deserialize(from)
    }

    /// A rule that the schema does not state.
    fn only_uuid<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        let text = String::deserialize(from)?;
        uuid::Uuid::parse_str(&text).map_err(|_| serde::de::Error::custom("not a UUID"))?;
        Ok(text)
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Parcel {
        #[serde(deserialize_with = "only_uuid")]
        id: String,
        sender: Ipv4Addr,
        weight: std::num::NonZeroU8,
        #[serde(deserialize_with = "custom")]
        shipped_at: Option<String>,
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    #[serde(tag = "kind")]
    enum Shipment {
        Split { parts: Vec<Shipment> },
        Post { parcel: Parcel },
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    enum Tree {
        Pair(Box<Tree>, Box<Tree>),
        Leaf(Parcel),
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Tagged {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    #[serde(deny_unknown_fields)]
    struct Sound {
        #[serde(default, deserialize_with = "custom")]
        shipped_at: Option<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
        #[serde(default, skip_serializing)]
        #[allow(dead_code, reason = "only its schema matters")]
        legacy: u8,
        note: Option<String>,
    }

    /// The problems of an event with this one field.
    macro_rules! problems {
        ($(#[$attribute:meta])* $field:ident: $ty:ty) => {{
            #[derive(Event, Serialize, Deserialize, JsonSchema)]
            #[event("placed.v1")]
            struct Placed {
                $(#[$attribute])*
                $field: $ty,
            }
            #[catalog(schema)]
            enum Orders {
                Placed(Placed),
            }
            decoding_problems::<Orders>()
        }};
    }

    #[test]
    fn an_optional_field_that_serde_requires_is_found_at_any_depth() {
        let found = [
            problems!(#[serde(flatten)] parcel: Parcel),
            problems!(parcel: Parcel),
            problems!(parcel: Option<Parcel>),
            problems!(parcels: Vec<Parcel>),
            problems!(parcels: (u8, Option<Parcel>)),
            problems!(parcels: BTreeMap<String, Parcel>),
            problems!(parcels: BTreeMap<u32, Parcel>),
            problems!(shipment: Shipment),
            problems!(tree: Tree),
        ];
        let expected = "Placed (placed.v1): the field `shipped_at` is optional in the schema, but an event that was \
                        stored without it cannot be decoded: add `#[serde(default)]` to the field";
        for (case, problems) in found.iter().enumerate() {
            assert_eq!(problems, &[expected], "case {case}");
        }
    }

    #[test]
    fn an_event_that_omits_its_own_required_field_is_found() {
        let expected = "Placed (placed.v1): the event cannot decode everything that it writes for `inner.tags`: make its \
                        serde attributes agree, for example by adding `default` to `skip_serializing_if`";
        assert_eq!(problems!(inner: Tagged), [expected]);
        let renamed = problems!(#[serde(rename(serialize = "sum"))] total: u32);
        assert!(renamed[0].contains("`total`"), "{renamed:?}");
    }

    #[test]
    fn fields_with_defaults_are_no_problem() {
        assert_eq!(problems!(sound: Option<Sound>), [""; 0]);
    }
}
