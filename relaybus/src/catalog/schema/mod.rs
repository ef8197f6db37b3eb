//! Catalogs as contracts between teams: JSON schemas for events, AsyncAPI documents, and snapshots that detect breaking
//! changes. Requires the `schema` feature.
//!
//! To opt in, mark a catalog with `#[catalog(schema)]` and derive `schemars::JsonSchema` for its events. Other catalogs
//! and their events are not affected.
//!
//! ```
//! use relaybus::catalog::schema::{AsyncApi, CatalogSnapshot, DescribedCatalog};
//! use relaybus::{catalog, catalog::produce, Event};
//! use schemars::JsonSchema;
//! use serde::{Deserialize, Serialize};
//!
//! /// A customer placed an order.
//! #[derive(Event, Serialize, Deserialize, JsonSchema)]
//! #[event("order.placed.v1", key = order_id)]
//! pub struct OrderPlaced {
//!     order_id: String,
//!     total: u64,
//! }
//!
//! #[catalog(schema)]
//! pub enum OrderEvents {
//!     OrderPlaced(OrderPlaced),
//! }
//!
//! let schema = OrderEvents::json_schema();
//! assert_eq!(schema["$defs"]["OrderPlaced"]["required"], serde_json::json!(["order_id", "total"]));
//!
//! let document = AsyncApi::new("Orders", "1.0.0").sends(produce::<OrderEvents>(), "orders").to_json();
//! assert_eq!(document["channels"]["orders"]["address"], "orders");
//!
//! let committed = CatalogSnapshot::of::<OrderEvents>().to_text();
//! let comparison = CatalogSnapshot::parse(&committed)?.compare(&CatalogSnapshot::of::<OrderEvents>());
//! assert!(comparison.changes.is_empty());
//! # Ok::<(), relaybus::Error>(())
//! ```
//!
//! # Detecting breaking changes
//!
//! A snapshot is a JSON file that describes a catalog, and that you commit with your code.
//! `relaybus_testing::catalog_snapshots!` generates a test that compares the catalog with its snapshot.
//! `cargo relaybus catalog` runs the same check for a whole workspace, and can also update snapshots and compare with
//! an earlier release. Both report each change together with its consequences. See [`CatalogSnapshot::compare`] for the
//! compatibility rules.

mod asyncapi;
mod canonical;
mod compare;
mod snapshot;

pub use asyncapi::{AsyncApi, MessageHeaders};
#[doc(hidden)]
pub use compare::decoding_problems;
pub use compare::{Audience, Change, Comparison, Severity};
pub use snapshot::{CatalogSnapshot, EventSnapshot};

use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::{JsonSchema, Schema};
use serde_json::{Map, Value, json};

use super::{Catalog, EventMeta, MemberOf};
use canonical::canonical;

/// An event that has a JSON schema. Implemented for every type that implements `schemars::JsonSchema`.
#[diagnostic::on_unimplemented(
    message = "the event `{Self}` has no JSON schema",
    label = "does not implement `JsonSchema`",
    note = "add `#[derive(schemars::JsonSchema)]` to the event and to the types of its fields, with \
         `schemars = \"1\"` in the dependencies",
    note = "if a field's type belongs to another crate, name its JSON form instead, as in `#[schemars(with = \"String\")]`",
    note = "or remove `schema` from `#[catalog(..)]`"
)]
pub trait Described {
    /// Returns the event's JSON schema.
    fn schema(generator: &mut SchemaGenerator) -> Schema;
}

#[diagnostic::do_not_recommend]
impl<T: JsonSchema> Described for T {
    fn schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}

/// Describes the JSON schema and the ordering key of one event in a catalog. The event's other metadata is in
/// [`EventMeta`].
#[derive(Clone, Copy, Debug)]
pub struct EventSchema {
    schema: fn(&mut SchemaGenerator) -> Schema,
    key: Option<&'static str>,
    decode: fn(&str) -> serde_json::Result<()>,
}

impl EventSchema {
    /// Creates the schema entry for the event `E` of the catalog `C`. Used by generated code.
    #[must_use]
    pub const fn of<C, E: MemberOf<C> + Described>() -> Self {
        Self {
            schema: E::schema,
            key: E::KEY,
            decode: |payload| serde_json::from_str::<E>(payload).map(drop),
        }
    }
}

/// A catalog whose events have JSON schemas. Implement it with `#[catalog(schema)]`.
#[diagnostic::on_unimplemented(
    message = "the catalog `{Self}` has no JSON schemas for its events",
    label = "has no JSON schemas",
    note = "add `#[catalog(schema)]` to the catalog's enum, and derive `schemars::JsonSchema` for its events"
)]
pub trait DescribedCatalog: Catalog {
    /// The schemas of the catalog's events, in the order of [`Catalog::EVENTS`].
    const SCHEMAS: &'static [EventSchema];

    /// Returns a JSON schema (draft 2020-12) for the whole catalog. It matches any one of the catalog's events, as an
    /// object with `type` and `payload` fields. The payload schemas are under `$defs` and describe what consumers
    /// accept. Keys are sorted.
    ///
    /// Each event's schema also contains its wire name as `x-wire-name` and, if the event has an ordering key, the
    /// key's source as `x-ordering-key`.
    #[must_use]
    fn json_schema() -> Value {
        let mut generator = SchemaSettings::draft2020_12().into_generator();
        let events: Vec<Value> = described::<Self>()
            .map(|event| event.envelope(&mut generator))
            .collect();
        let definitions = generator.take_definitions(true);
        canonical(&json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "title": Self::NAME,
            "oneOf": events,
            "$defs": definitions,
        }))
    }
}

/// An event with all that is known of it.
#[derive(Clone, Copy)]
struct DescribedEvent {
    meta: &'static EventMeta,
    described: EventSchema,
}

/// The events of a catalog, in its order.
fn described<C: DescribedCatalog>() -> impl Iterator<Item = DescribedEvent> {
    C::EVENTS
        .iter()
        .zip(C::SCHEMAS)
        .map(|(meta, described)| DescribedEvent {
            meta,
            described: *described,
        })
}

impl DescribedEvent {
    fn payload(&self, generator: &mut SchemaGenerator) -> Schema {
        (self.described.schema)(generator)
    }

    fn wire_name(&self) -> &'static str {
        self.meta.wire.unwrap_or(self.meta.event_type)
    }

    fn envelope(&self, generator: &mut SchemaGenerator) -> Value {
        let mut event = json!({
            "title": self.meta.name,
            "type": "object",
            "properties": { "type": { "const": self.meta.event_type }, "payload": self.payload(generator) },
            "required": ["type", "payload"],
            "x-wire-name": self.wire_name(),
        });
        if let Some(key) = self.described.key {
            event["x-ordering-key"] = json!(key);
        }
        event
    }
}

/// A schema that stands alone, with the definitions it uses. The one it is itself takes its place,
/// unless it is a part of itself.
fn alone(schema: Schema, mut definitions: Map<String, Value>) -> Value {
    let mut schema = schema.to_value();
    let own = schema
        .get("$ref")
        .and_then(Value::as_str)
        .and_then(|it| it.strip_prefix("#/$defs/"))
        .map(str::to_owned);
    if let Some(own) = own.filter(|_| schema.as_object().is_some_and(|map| map.len() == 1)) {
        let mentions = format!("{:?}:\"#/$defs/{own}\"", "$ref");
        let is_part = definitions
            .values()
            .any(|definition| definition.to_string().contains(&mentions));
        if let Some(definition) = definitions.get(&own).filter(|_| !is_part) {
            schema = definition.clone();
            definitions.remove(&own);
        }
    }
    if let (Value::Object(map), false) = (&mut schema, definitions.is_empty()) {
        map.insert("$defs".to_owned(), Value::Object(definitions));
    }
    canonical(&schema)
}

#[cfg(test)]
mod tests;
