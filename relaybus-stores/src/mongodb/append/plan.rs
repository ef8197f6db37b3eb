//! Compares a batch with the events that are already stored, and builds the documents for the new events and
//! deliveries.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bson3::raw::{CStr, cstr};
use mongodb::bson::spec::BinarySubtype;
use mongodb::bson::{Document, RawArrayBuf, RawBinaryRef, RawBsonRef, RawDocumentBuf, doc};
use relaybus::event::{EventId, EventType, OrderingKey};
use relaybus::registry::HandlerId;
use relaybus::store::{AppendBatch, AppendOutcome, NewEvent};
use relaybus::{Result, clock::Timestamp};

use crate::ids::uuid_bytes;
use crate::mongodb::encoding::documents::{
    MAX_INLINE_BYTES, Row, bucket_of, event_id, lane, long, queue_fields,
};

pub(super) struct Plan<'b> {
    /// One entry for each distinct event id in the batch.
    pub(super) events: Vec<Planned<'b>>,
    pub(super) outcomes: Vec<AppendOutcome>,
    /// `publisher_time` is the batch's time on the publisher's clock. `now` is the storage time, which may come from
    /// the server's clock.
    publisher_time: Timestamp,
    now: Timestamp,
}

/// An event as it is already stored, or as it will be stored. If an id is published more than once, the first copy
/// wins.
pub(super) struct Planned<'b> {
    event: &'b NewEvent,
    pub(super) is_new: bool,
    is_erased: bool,
    pub(super) position: i64,
    pub(super) key: Option<OrderingKey>,
    unordered_key: Option<OrderingKey>,
    event_type: EventType,
    bytes: usize,
    existing_handlers: Vec<HandlerId>,
    added: Vec<(&'b HandlerId, Timestamp)>,
}

impl<'b> Plan<'b> {
    pub(super) fn new(batch: &'b AppendBatch, known: Vec<Row>, now: Timestamp) -> Result<Self> {
        let mut known: HashMap<EventId, Row> = known
            .into_iter()
            .filter_map(|row| Some((row.event_id.clone()?, row)))
            .collect();
        batch.check_ids(|id| known.get(id)?.stored_copy())?;
        let mut indexes = HashMap::with_capacity(batch.events.len());
        let (mut events, mut outcomes) = (Vec::new(), Vec::new());
        for event in &batch.events {
            let index = indexes.entry(&event.envelope.id);
            let is_first = matches!(index, Entry::Vacant(_));
            let index = *index.or_insert(events.len());
            if is_first {
                events.push(Planned::new(event, known.remove(&event.envelope.id)));
            }
            let planned = &mut events[index];
            if let Some(conflict) = event.conflict_with(&planned.event_type) {
                return Err(conflict);
            }
            let added = planned.add(event);
            outcomes.push(if is_first && planned.is_new {
                AppendOutcome::Stored { deliveries: added }
            } else {
                AppendOutcome::Known { added }
            });
        }
        Ok(Self {
            events,
            outcomes,
            publisher_time: batch.now,
            now,
        })
    }

    pub(super) fn documents(&self) -> Vec<RawDocumentBuf> {
        let mut documents = Vec::with_capacity(self.events.len());
        for planned in &self.events {
            let text = planned.event.envelope.id.as_str();
            let uuid = uuid_bytes(text);
            let id = uuid.as_ref().map_or(RawBsonRef::String(text), |bytes| {
                RawBsonRef::Binary(RawBinaryRef {
                    subtype: BinarySubtype::Uuid,
                    bytes,
                })
            });
            let mut deliveries = planned.added.iter();
            if planned.is_new {
                let mut document = planned.document(id);
                planned.write_event(&mut document, self.now);
                if planned.event.due_at > self.publisher_time {
                    document.append(cstr!("da"), self.by_store_clock(planned.event.due_at));
                }
                if planned.bytes <= MAX_INLINE_BYTES
                    && let Some(first) = deliveries.next()
                {
                    self.write_delivery(&mut document, planned, *first);
                }
                documents.push(document);
            }
            for delivery in deliveries {
                let mut separate = RawDocumentBuf::new();
                append_id(&mut separate, cstr!("e"), id);
                separate.append(cstr!("h"), delivery.0.as_str());
                let mut document = planned.document(RawBsonRef::Document(&separate));
                self.write_delivery(&mut document, planned, *delivery);
                documents.push(document);
            }
        }
        documents
    }

    fn write_delivery(
        &self,
        document: &mut RawDocumentBuf,
        planned: &Planned<'_>,
        (handler, due_at): (&HandlerId, Timestamp),
    ) {
        let due = if planned.key.is_some() {
            cstr!("d")
        } else {
            cstr!("u")
        };
        let lane = lane(
            &planned.event.envelope.id,
            planned.key.as_ref().or(planned.unordered_key.as_ref()),
        );
        document.append(cstr!("h"), handler.as_str());
        document.append(due, self.by_store_clock(due_at));
        document.append(cstr!("l"), i32::from(bucket_of(lane)));
        if planned.key.is_none() {
            let (queue, tenant) = queue_fields(&planned.event.envelope.headers);
            if let Some(queue) = queue {
                document.append(cstr!("q"), queue.as_str());
            }
            if let Some(tenant) = tenant {
                document.append(cstr!("tn"), tenant.as_str());
            }
        }
        if due_at > self.publisher_time {
            document.append(cstr!("y"), true);
        }
    }

    /// Converts a time on the publisher's clock to the store's clock, which may be the server's, in microseconds. `now`
    /// and `publisher_time` are the time of this publish on those two clocks, so their difference is the offset.
    fn by_store_clock(&self, at: Timestamp) -> i64 {
        let now = self.now.as_micros();
        let shift = now.saturating_sub(self.publisher_time.as_micros());
        at.as_micros().saturating_add(shift)
    }

    /// Returns a filter and an update for each existing event that gains handlers. The update appends them to `hs`, the
    /// event's list of the handlers that have had a delivery of it.
    pub(super) fn added_handlers(&self) -> Vec<(Document, Document)> {
        let grown = self
            .events
            .iter()
            .filter(|planned| !planned.is_new && !planned.added.is_empty());
        let change = |planned: &Planned<'_>| {
            let added: Vec<&str> = planned.names().collect();
            (
                doc! { "_id": event_id(&planned.event.envelope.id) },
                doc! { "$push": { "hs": { "$each": added } } },
            )
        };
        grown.map(change).collect()
    }
}

impl<'b> Planned<'b> {
    fn new(event: &'b NewEvent, known: Option<Row>) -> Self {
        let new = Self {
            event,
            is_new: true,
            is_erased: false,
            position: 0,
            key: event.order_key().cloned(),
            unordered_key: event.envelope.key.clone().filter(|_| event.is_unordered),
            event_type: event.envelope.event_type.clone(),
            bytes: event.size(),
            existing_handlers: Vec::new(),
            added: Vec::new(),
        };
        let Some(row) = known else {
            return new;
        };
        Self {
            is_new: false,
            is_erased: row.is_erased(),
            position: row.position,
            key: row.key.filter(|_| row.unordered_key.is_none()),
            unordered_key: row.unordered_key,
            event_type: EventType::stored(row.event_type),
            bytes: row.bytes,
            existing_handlers: row.handlers,
            ..new
        }
    }

    /// Plans a delivery for each handler of `copy` that has none for this event yet, unless the event's payload was
    /// erased. `copy` is one publication of the event, whose id may be published several times. Returns the number of
    /// deliveries added.
    fn add(&mut self, copy: &'b NewEvent) -> usize {
        let before = self.added.len();
        let accepts: bool = !self.is_erased && (self.is_new || copy.extends_known);
        for handler in copy.handlers.iter().filter(|_| accepts) {
            if !self.existing_handlers.contains(handler)
                && self.added.iter().all(|(added, _)| *added != handler)
            {
                self.added.push((handler, copy.due_at));
            }
        }
        self.added.len() - before
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.added.iter().map(|(handler, _)| handler.as_str())
    }

    /// Starts a document for this event, or for one of its deliveries that is stored separately, with the fields that
    /// both kinds have: id, position, event type, ordering key and, for a large event, size.
    fn document(&self, id: RawBsonRef<'_>) -> RawDocumentBuf {
        let mut document = RawDocumentBuf::new();
        append_id(&mut document, cstr!("_id"), id);
        document.append(cstr!("n"), self.position);
        document.append(cstr!("t"), self.event_type.as_str());
        for (name, key) in [(cstr!("k"), &self.key), (cstr!("ko"), &self.unordered_key)] {
            if let Some(key) = key {
                document.append(name, key.as_str());
            }
        }
        if self.bytes > MAX_INLINE_BYTES {
            document.append(cstr!("b"), long(self.bytes));
        }
        document
    }

    fn write_event(&self, document: &mut RawDocumentBuf, now: Timestamp) {
        let envelope = &self.event.envelope;
        document.append(cstr!("at"), now.as_micros());
        if envelope.occurred_at != now {
            document.append(cstr!("oc"), envelope.occurred_at.as_micros());
        }
        document.append(cstr!("s"), &*envelope.source);
        if *envelope.correlation_id != *envelope.id.as_str() {
            document.append(cstr!("co"), &*envelope.correlation_id);
        }
        if let Some(cause) = &envelope.causation_id {
            document.append(cstr!("ca"), &**cause);
        }
        document.append(cstr!("p"), envelope.payload.as_str());
        if !envelope.headers.is_empty() {
            document.append(cstr!("hd"), envelope.headers.as_json());
        }
        document.append(cstr!("hs"), self.names().collect::<RawArrayBuf>());
    }
}

/// Appends an event id or a delivery id. It matches on the type because the driver can be built with version 2 or 3 of
/// the `bson` crate, and those have no common method for appending a `RawBsonRef`.
fn append_id(document: &mut RawDocumentBuf, key: &CStr, id: RawBsonRef<'_>) {
    match id {
        RawBsonRef::Binary(bytes) => document.append(key, bytes.to_binary()),
        RawBsonRef::Document(id) => document.append(key, id.to_owned()),
        RawBsonRef::String(text) => document.append(key, text),
        other => debug_assert!(false, "an id is never a {:?}", other.element_type()),
    }
}
