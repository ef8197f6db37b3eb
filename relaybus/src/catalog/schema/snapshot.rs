//! Catalog snapshots: files that you commit and later compare with the current catalog.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::canonical::{canonical, merged, reads, writes};
use super::compare::{Comparison, compare};
use super::{DescribedCatalog, DescribedEvent, alone, described};
use crate::error::{Error, Result};

/// The version of the file's form.
const FORMAT: u64 = 1;

/// A snapshot of a catalog's contract: the catalog's name, and each event's type, names, ordering key and payload
/// schema. Create one from a catalog or parse one from a file, then compare two snapshots to find breaking changes.
///
/// ```
/// # use relaybus::{Event, catalog}; use relaybus::catalog::schema::CatalogSnapshot;
/// # #[derive(Event, serde::Serialize, serde::Deserialize, schemars::JsonSchema)] #[event("order.placed.v1")]
/// # struct OrderPlaced { order_id: String }
/// # #[catalog(schema)] enum OrderEvents { OrderPlaced(OrderPlaced) }
/// let text = CatalogSnapshot::of::<OrderEvents>().to_text();
/// assert_eq!(CatalogSnapshot::parse(&text)?, CatalogSnapshot::of::<OrderEvents>());
/// # Ok::<(), relaybus::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct CatalogSnapshot {
    /// The name of the catalog.
    pub catalog: String,
    /// The catalog's events, keyed by event type.
    pub events: BTreeMap<String, EventSnapshot>,
}

/// The contract of one event in a catalog snapshot.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct EventSnapshot {
    /// The name of the enum variant.
    pub name: String,
    /// The name that identifies the event in broker messages (its wire name). Equals the event type unless the catalog
    /// declares another name.
    pub wire: String,
    /// Previous names of the event type.
    pub formerly: Vec<String>,
    /// Where the event's ordering key comes from, such as the name of a field. `None` if the event has no ordering key.
    pub key: Option<String>,
    /// The JSON schema of the payloads that consumers accept (deserialization).
    pub reads: Value,
    /// The JSON schema of the payloads that publishers produce (serialization). It may require fields that are optional
    /// for consumers.
    pub writes: Value,
}

impl CatalogSnapshot {
    /// Takes a snapshot of the catalog `C` as it is compiled into this program.
    #[must_use]
    pub fn of<C: DescribedCatalog>() -> Self {
        let events =
            described::<C>().map(|event| (event.meta.event_type.to_owned(), event.snapshot()));
        Self {
            catalog: C::NAME.to_owned(),
            events: events.collect(),
        }
    }

    /// Parses the contents of a snapshot file.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the text is not a valid catalog snapshot.
    pub fn parse(text: &str) -> Result<Self> {
        let text: &str = text.trim_start_matches('\u{feff}');
        if text.lines().any(|line| line.starts_with("<<<<<<<")) {
            return Err(not_a_snapshot("it contains merge conflict markers"));
        }
        let file: Value = serde_json::from_str(text)
            .map_err(|error| not_a_snapshot(&format!("it is not JSON: {error}")))?;
        if file["relaybusCatalog"] != json!(FORMAT) {
            return Err(not_a_snapshot(
                "the format version in `relaybusCatalog` is not 1",
            ));
        }
        let Value::Object(events) = &file["events"] else {
            return Err(not_a_snapshot("it has no `events`"));
        };
        let events = events
            .iter()
            .map(|(event_type, event)| Ok((event_type.clone(), parsed(event_type, event)?)));
        Ok(Self {
            catalog: text_at(&file, "catalog")?,
            events: events.collect::<Result<_>>()?,
        })
    }

    /// Returns the contents of the snapshot file. The output is deterministic, has sorted keys and ends with a newline.
    #[must_use]
    pub fn to_text(&self) -> String {
        let events: Map<String, Value> = self
            .events
            .iter()
            .map(|(event_type, event)| (event_type.clone(), event.to_json(event_type)))
            .collect();
        let file = json!({ "relaybusCatalog": FORMAT, "catalog": self.catalog, "events": events });
        format!("{:#}\n", canonical(&file))
    }

    /// Compares this catalog snapshot with the newer snapshot `new`. Returns each change, with the consumers and
    /// publishers that it affects. The changes are sorted by severity, most severe first, and then by event and field.
    ///
    /// | Change | Severity |
    /// | --- | --- |
    /// | An event or an optional field is added, a rule is relaxed only for consumers, or documentation changes | Compatible |
    /// | A value or variant is added to an enum | Caution: upgrade consumers first, because deployed consumers cannot decode it |
    /// | Unknown fields were ignored and are now rejected, or numbers gain precision that consumers drop | Caution |
    /// | The event type changes, and `formerly` lists the old type | Caution: upgrade consumers first, because deployed consumers do not know the new type |
    /// | A set becomes a list, or a list becomes a set | Caution: a consumer that reads a set drops duplicates |
    /// | A field is removed, or can now be omitted or null | Breaking for deployed consumers |
    /// | A required field is added, or an optional field becomes required | Breaking for stored events and for publishers that are not upgraded |
    /// | A value or variant is removed from an enum | Breaking for stored events and for publishers that are not upgraded |
    /// | A field's type, range, format or length changes | Breaking for consumers whose schema does not accept the values that they receive |
    /// | An event is removed; its event type, wire name, ordering key or variant name changes; a name is removed from `formerly`; or the catalog is renamed | Breaking |
    ///
    /// The comparison checks the schema that publishers write against the schema that consumers accept, so adding an
    /// `Option` field or a field with `#[serde(default)]` is compatible. It understands `$ref`, `allOf`, `anyOf`,
    /// `oneOf`, tagged and untagged enums, maps and tuples. Any other schema rule is reported as a change unless it is
    /// identical in both snapshots.
    ///
    /// The comparison sees only what JSON schemas express:
    /// - Schemas omit `#[serde(alias)]` and `#[serde(other)]`, so a field or value that is accepted only through these
    ///   attributes is reported as removed.
    /// - Schemas omit most of what restricts map keys. These changes of a key type are not detected: `u8` to `u64`,
    ///   `String` to `Uuid`, and removing a variant from an enum that has doc comments.
    /// - A type that cannot deserialize its own output is not a change, and neither is an `Option` field that serde
    ///   requires because it has `with` but no `default`. `relaybus_testing::catalog_snapshots!` reports both.
    #[must_use]
    pub fn compare(&self, new: &Self) -> Comparison {
        compare(self, new)
    }
}

impl DescribedEvent {
    pub(super) fn snapshot(&self) -> EventSnapshot {
        let side = |settings: SchemaSettings| {
            let mut generator = settings.into_generator();
            let schema = self.payload(&mut generator);
            alone(schema, generator.take_definitions(true))
        };
        EventSnapshot {
            name: self.meta.name.to_owned(),
            wire: self.wire_name().to_owned(),
            formerly: self.meta.formerly.iter().map(ToString::to_string).collect(),
            key: self.described.key.map(str::to_owned),
            reads: side(SchemaSettings::draft2020_12()),
            writes: side(SchemaSettings::draft2020_12().for_serialize()),
        }
    }
}

impl EventSnapshot {
    fn to_json(&self, event_type: &str) -> Value {
        let mut event = json!({ "name": self.name });
        if self.wire != event_type {
            event["wire"] = json!(self.wire);
        }
        if !self.formerly.is_empty() {
            event["formerly"] = json!(self.formerly);
        }
        if let Some(key) = &self.key {
            event["key"] = json!(key);
        }
        match merged(&self.reads, &self.writes) {
            Some(both) => event["payload"] = both,
            None => {
                event["reads"] = self.reads.clone();
                event["writes"] = self.writes.clone();
            }
        }
        event
    }
}

fn parsed(event_type: &str, event: &Value) -> Result<EventSnapshot> {
    let (reads, writes) = match ["payload", "reads", "writes"].map(|name| event.get(name)) {
        [Some(both), ..] => (reads(both), writes(both)),
        [_, Some(reads), Some(writes)] => (reads.clone(), writes.clone()),
        _ => {
            return Err(not_a_snapshot(&format!(
                "the event `{event_type}` has no `payload`"
            )));
        }
    };
    let optional = |name: &str| match event.get(name) {
        None => Ok(None),
        Some(_) => text_at(event, name).map(Some),
    };
    let formerly = match event.get("formerly") {
        None => Vec::new(),
        Some(names) => serde_json::from_value(names.clone()).map_err(|_| {
            not_a_snapshot(&format!(
                "`formerly` of the event `{event_type}` is not a list of strings"
            ))
        })?,
    };
    Ok(EventSnapshot {
        name: text_at(event, "name")?,
        wire: optional("wire")?.unwrap_or_else(|| event_type.to_owned()),
        formerly,
        key: optional("key")?,
        reads,
        writes,
    })
}

fn text_at(value: &Value, name: &str) -> Result<String> {
    value[name]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| not_a_snapshot(&format!("`{name}` is not a string")))
}

fn not_a_snapshot(why: &str) -> Error {
    Error::configuration(format!(
        "this is not a valid catalog snapshot ({why}): restore the committed file, or regenerate it with \
         `cargo relaybus catalog update --accept`"
    ))
}
