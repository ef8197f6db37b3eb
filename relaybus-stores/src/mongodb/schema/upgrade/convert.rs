//! Converts an event and its deliveries, as the TypeScript implementation of relaybus stored them, into this store's
//! outbox documents. Each delivery gets its own document.

use mongodb::bson::{Document, RawBsonRef, RawDocument, doc};
use relaybus::event::{EventId, OrderingKey};
use relaybus::registry::HandlerId;
use relaybus::store::operate::ErrorId;
use relaybus::{Error, Result};

use super::json::text_of;
use crate::mongodb::encoding::documents::{
    MAX_INLINE_BYTES, bucket_of, due_field, elements, event_id, field, handlers_in, lane, long,
    separate_id,
};
use crate::mongodb::options::MongoOptions;

/// The factor that converts the TypeScript implementation's per-key sequence numbers into *positions*, the numbers by
/// which this store orders events. A migrated event with a key gets the position `sequence * SPREAD + tie-breaker`. The
/// tie-breaker is less than `SPREAD`, so each key keeps its order.
///
/// New events get much higher positions, derived from the clock. They sort after all migrated events, so the old
/// per-key counters need not be migrated.
const SPREAD: i64 = 1 << 22;

/// Converts one event that the TypeScript implementation of relaybus stored, and returns its id and the documents to
/// insert. `number` is its running number in the migration.
pub(crate) fn documents(
    event: &RawDocument,
    number: i64,
    options: &MongoOptions,
) -> Result<(EventId, Vec<Document>)> {
    convert(OldDocument(event), number, options).map_err(|name| {
        Error::configuration(format!(
            "the field `{name}` of the event `{}` in `{}events`, or of one of its deliveries, is missing or not in the format that the TypeScript package writes: fix or delete the document, and start again",
            event.get_str("_id").unwrap_or("(id is not a string)"),
            options.prefix
        ))
    })
}

/// The parsed value, or the name of the field that is missing or invalid.
type Read<T> = std::result::Result<T, &'static str>;

fn convert(
    old: OldDocument<'_>,
    number: i64,
    options: &MongoOptions,
) -> Read<(EventId, Vec<Document>)> {
    let id = EventId::stored(old.required("_id", text)?);
    let key = old.optional("key", text)?.map(OrderingKey::stored);
    let mut event = envelope(old)?;
    let mut shared = doc! { "n": number % SPREAD, "t": old.required("type", text)? };
    if let Some(key) = &key {
        let position = old.required("sequence", count)? * SPREAD + number % SPREAD;
        shared.extend(doc! { "k": key.as_str(), "n": position });
    }
    let bytes = ["p", "hd"]
        .map(|name| event.get_str(name).map_or(0, str::len))
        .iter()
        .sum();
    if bytes > MAX_INLINE_BYTES {
        shared.insert("b", long(bytes));
    }

    // This document was written by the TypeScript implementation of relaybus. Its releases after 0.1.0 delete completed
    // deliveries, and store `handlers`, `createdAt` and `completedAt` in the event instead.
    let mut handlers = field(old.0, "handlers")
        .map(handlers_in)
        .unwrap_or_default();
    let mut stored_at = old.optional("createdAt", time)?;
    let mut completed_at = old.optional("completedAt", time)?;
    let mut documents = Vec::new();
    for delivery in elements(old.required("deliveries", Some)?) {
        let delivery = OldDocument(delivery.as_document().ok_or("deliveries")?);
        let handler = HandlerId::stored(delivery.required("handler", text)?);
        let mut document = doc! { "_id": separate_id(&id, &handler), "h": handler.as_str() };
        document.extend(shared.clone());
        document.extend(state(delivery, &id, key.as_ref())?);
        if document.contains_key("x") {
            let error_id = ErrorId::of(&handler, document.get_str("err").unwrap_or_default());
            document.insert("e", error_id.0);
        }
        stored_at = stored_at.or(delivery.optional("createdAt", time)?);
        completed_at = completed_at.max(document.get_i64("z").ok());
        if options.history || !document.contains_key("z") {
            documents.push(document);
        }
        if !handlers.contains(&handler) {
            handlers.push(handler);
        }
    }
    event.extend(shared);
    event.extend(doc! {
        "_id": event_id(&id), "at": stored_at.unwrap_or(old.required("occurredAt", time)?),
        "hs": handlers.iter().map(HandlerId::as_str).collect::<Vec<_>>(),
    });
    if let Some(completed_at) = completed_at {
        event.insert("z", completed_at);
    }
    documents.push(event);
    Ok((id, documents))
}

fn envelope(old: OldDocument<'_>) -> Read<Document> {
    // Read the payload directly: `old.required` would treat null as missing, but null is a valid payload.
    let payload = field(old.0, "payload").and_then(text_of).ok_or("payload")?;
    let mut event = doc! { "p": payload, "s": old.required("source", text)?, "oc": old.required("occurredAt", time)? };
    for (name, value) in [
        ("hd", old.optional("headers", text_of)?),
        ("co", old.optional("correlationId", text)?),
        ("ca", old.optional("causationId", text)?),
    ] {
        if let Some(value) = value {
            event.insert(name, value);
        }
    }
    Ok(event)
}

fn state(old: OldDocument<'_>, event: &EventId, key: Option<&OrderingKey>) -> Read<Document> {
    let created_at = old.required("createdAt", time)?;
    let attempts = old.required("attempts", count)?;
    let changed_at = old.optional("updatedAt", time)?.unwrap_or(created_at);
    let bucket = i32::from(bucket_of(lane(event, key)));
    let mut state = match old.required("status", text)?.as_str() {
        "pending" => match old.required("dueAt", time)? {
            due if due > created_at => doc! { "l": bucket, due_field(key): due, "y": true },
            due => doc! { "l": bucket, due_field(key): due },
        },
        // A worker of the TypeScript implementation had claimed this delivery. Those workers are stopped before the
        // migration, so it becomes pending. They count an attempt when they claim, so none is added here.
        "processing" => doc! { "l": bucket, due_field(key): created_at },
        "dead" => doc! { "v": created_at, "x": changed_at },
        "completed" => {
            doc! { "v": created_at, "z": old.optional("completedAt", time)?.unwrap_or(changed_at) }
        }
        _ => return Err("status"),
    };
    if attempts > 0 {
        state.extend(doc! { "a": attempts, "c": attempts });
    }
    if let Some(error) = old.optional("lastError", text_of)? {
        state.insert("err", error);
    }
    Ok(state)
}

#[derive(Clone, Copy)]
struct OldDocument<'d>(&'d RawDocument);

impl<'d> OldDocument<'d> {
    fn optional<T>(
        self,
        name: &'static str,
        read: fn(RawBsonRef<'d>) -> Option<T>,
    ) -> Read<Option<T>> {
        let value = field(self.0, name).filter(|value| *value != RawBsonRef::Null);
        value.map(|value| read(value).ok_or(name)).transpose()
    }

    fn required<T>(self, name: &'static str, read: fn(RawBsonRef<'d>) -> Option<T>) -> Read<T> {
        self.optional(name, read)?.ok_or(name)
    }
}

fn text(value: RawBsonRef<'_>) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn time(value: RawBsonRef<'_>) -> Option<i64> {
    value.as_datetime()?.timestamp_millis().checked_mul(1_000)
}

/// Reads an unsigned integer of at most 32 bits from a document that the TypeScript implementation of relaybus wrote.
/// JavaScript has only one number type, so the value may be stored as a BSON integer or as a double.
fn count(value: RawBsonRef<'_>) -> Option<i64> {
    text_of(value)?.parse::<u32>().ok().map(i64::from)
}
