//! The layout of the documents in the collection `outbox`, and the code that parses them.
//!
//! An event's document also holds the delivery for the event's first handler. Each further handler gets a small
//! *separate delivery document*, with `_id: { e: <event id>, h: <handler> }`. For a large
//! event, the first handler gets one too. Times are in microseconds. Fields that are null, zero or the default are
//! omitted.
//!
//! | Field | Belongs to | Meaning |
//! | --- | --- | --- |
//! | `n`, `t` | both | the position (a number that orders events as they were stored); the event type |
//! | `k`, `ko` | both | the ordering key; a delayed event has `ko`, and its delivery gains `k` when it joins the key |
//! | `b` | both | the size of payload and headers in bytes, only for a large event |
//! | `at`, `oc`, `s`, `co`, `ca` | event | time stored, time occurred, source, correlation id, causation id |
//! | `da` | event | the due time, if the event was published with a delay |
//! | `p`, `hd` | event | payload and headers as JSON text, which preserves every byte |
//! | `hs` | event | every handler that ever had a delivery of it, unless that was reassigned by a hand-over |
//! | `rm`, `ho` | event | the handlers whose deliveries were removed unhandled; those that were handed over |
//! | `g` | event | the number of hand-overs (reassignments of a delivery to another handler) and of repeated deliveries |
//! | `h` | delivery | the handler; removed on completion, unless the completion history is kept |
//! | `l` | delivery | the bucket, while the delivery is pending or processing |
//! | `u` or `d` | delivery | the due time: `u` without `k`, `d` with `k`; renamed to `v` once it is dead or completed |
//! | `q`, `tn` | delivery | the queue, unless it is the default one; the tenant, only in the high-priority queue |
//! | `pv` | delivery | the previous due time, while the delivery is a parked dead letter |
//! | `y` | delivery | set if the delivery is deliberately scheduled for later, by a delay or a retry; see also `append::announced` |
//! | `c`, `a`, `err` | delivery | the claim counter (the number of ended claims), the attempts, the last error |
//! | `x`, `z` | delivery | when it was dead-lettered; when it completed |
//! | `e` | delivery | the id of its error group, while it is a dead letter |
//! | `ff`, `fl` | delivery | the first failure and the last nine, each with its text `m` and claim counter `c` |
//! | `ro`, `ra` | delivery | the session that it is reserved for (see `lease::reservation`); its attempts before that |
//! | `rj` | delivery | the delivery may be claimed as part of a run again while `c` has this value |
//! | `i` | delivery | how often a worker checked whether a commit with an unknown outcome completed it |
//!
//! A dead letter that parks its key keeps `l`, and its `d` is set to [`PARKED`]. A claim therefore finds it as the head
//! of its key, and that head is never due. Dead-lettering, requeueing and discarding each write only this one document.

use std::collections::BTreeMap;

use mongodb::bson::spec::BinarySubtype;
use mongodb::bson::{Binary, Bson, Document, RawBsonRef, RawDocument, doc};
use relaybus::Envelope;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType, Headers, OrderingKey, Priority, RawPayload, Scheduling};
use relaybus::registry::HandlerId;
use relaybus::store::operate::ErrorId;
use relaybus::store::queues::QueueId;
use relaybus::store::{DeliveryId, ERASED_HEADERS, Lease, LeaseToken, StoredCopy, lane_of};

use crate::ids::{uuid_bytes, uuid_text};

/// The size of payload and headers, in bytes, above which all of an event's deliveries get their own documents. A
/// smaller event keeps its first delivery in the event's document. With separate documents, a claim can choose
/// deliveries before it loads a large payload, and a completion never rewrites a large document.
pub(crate) const MAX_INLINE_BYTES: usize = 4_096;

/// The due time of a dead letter that parks its key, chosen so that it never becomes due. The due time of an extremely
/// long delay saturates at `i64::MAX`, so this value is one less: a query can then tell parked deliveries from delayed
/// ones by the index alone.
pub(crate) const PARKED: i64 = i64::MAX - 1;

/// The number of buckets per handler. A bucket is a group of eight lanes, and is the unit that a session owns.
pub(crate) const BUCKETS: usize = 32;

pub(crate) fn bucket_of(lane: u8) -> u8 {
    lane >> 3
}

pub(crate) fn lane(event: &EventId, key: Option<&OrderingKey>) -> u8 {
    lane_of(key.map_or(event.as_str(), OrderingKey::as_str))
}

/// Returns the name of the field that holds a delivery's due time: `d` with an ordering key, `u` without.
pub(crate) fn due_field(key: Option<&OrderingKey>) -> &'static str {
    if key.is_some() { "d" } else { "u" }
}

/// Returns the queue (field `q`) and the tenant (field `tn`) of a delivery without a key, given its event's headers.
/// The queue is `None` for the default queue. The tenant is returned only for high priority, because the names of the
/// other queues already include it.
pub(crate) fn queue_fields(headers: &Headers) -> (Option<QueueId>, Option<String>) {
    if headers.is_empty() {
        return (None, None);
    }
    let scheduling = Scheduling::of(headers);
    let queue = (scheduling != Scheduling::default()).then(|| QueueId::new(&scheduling));
    let tenant = scheduling
        .tenant
        .filter(|_| scheduling.priority == Priority::High);
    (queue, tenant)
}

/// Converts a time into an event position, the number that orders stored events. Each microsecond has 256 positions,
/// and this returns the first. Positions count from the year 2020 and last for 280 years.
pub(crate) fn position_at(time: Timestamp) -> i64 {
    let since = time.as_micros().saturating_sub(1_577_836_800_000_000);
    since.clamp(0, 1 << 53) << 8
}

/// Converts a count to a 64-bit BSON integer, saturating at `i64::MAX`.
pub(crate) fn long(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Returns the `_id` of an event's document: a binary UUID if the id is a UUID in canonical form, otherwise the string.
pub(crate) fn event_id(id: &EventId) -> Bson {
    match uuid_bytes(id.as_str()) {
        Some(bytes) => Bson::Binary(Binary {
            subtype: BinarySubtype::Uuid,
            bytes: bytes.to_vec(),
        }),
        None => id.as_str().into(),
    }
}

/// Returns the `_id` of a delivery that is stored in its own document, separately from its event.
pub(crate) fn separate_id(event: &EventId, handler: &HandlerId) -> Bson {
    doc! { "e": event_id(event), "h": handler.as_str() }.into()
}

/// Whether the lease's delivery is stored in its own document, separately from its event. [`Row::lease`] encodes this
/// in the lowest bit of the lease's position.
pub(crate) fn is_separate(lease: &Lease) -> bool {
    lease.position & 1 == 1
}

pub(crate) fn is_stored_before(lease: &Lease, time: Timestamp) -> bool {
    lease.position >> 1 < position_at(time)
}

pub(crate) fn id_of(lease: &Lease) -> Bson {
    if is_separate(lease) {
        separate_id(&lease.event_id, &lease.handler)
    } else {
        event_id(&lease.event_id)
    }
}

/// Returns the fencing filter: it matches those of the deliveries `ids` that are not finished and whose claim counter
/// still equals `claims`. Every write for a claimed delivery uses it, so a write under an outdated claim matches
/// nothing.
pub(crate) fn fence(ids: Vec<Bson>, claims: i64) -> Document {
    doc! { "_id": { "$in": ids }, "l": { "$exists": true }, "c": (claims != 0).then_some(claims) }
}

/// Returns the update that removes the delivery's fields from an event's document, and keeps the event.
pub(crate) fn without_delivery() -> Document {
    let fields = [
        "h", "l", "u", "d", "v", "pv", "y", "x", "e", "err", "ff", "fl", "q", "tn",
    ];
    doc! { "$unset": Document::from_iter(fields.map(|name| (name.to_owned(), 1.into()))) }
}

/// A parsed outbox document. A field that is missing or has an unexpected BSON type is left empty.
#[derive(Debug, Default)]
pub(crate) struct Row {
    pub(crate) id: Bson,
    pub(crate) event_id: Option<EventId>,
    pub(crate) position: i64,
    pub(crate) event_type: String,
    pub(crate) key: Option<OrderingKey>,
    pub(crate) unordered_key: Option<OrderingKey>,
    pub(crate) bytes: usize,
    pub(crate) stored_at: Option<Timestamp>,
    pub(crate) delayed_until: Option<Timestamp>,
    pub(crate) handlers: Vec<HandlerId>,
    pub(crate) removed: Vec<HandlerId>,
    pub(crate) handed_over: Vec<HandlerId>,
    pub(crate) hand_overs: Option<i64>,
    pub(crate) handler: Option<HandlerId>,
    pub(crate) bucket: Option<u8>,
    pub(crate) queue: Option<QueueId>,
    pub(crate) due: i64,
    due_before_parking: Option<i64>,
    pub(crate) claims: i64,
    pub(crate) rejoins_at: i64,
    pub(crate) is_reserved: bool,
    pub(crate) attempts: u32,
    pub(crate) error: Option<String>,
    pub(crate) error_id: Option<ErrorId>,
    /// The recorded failures, keyed by the claim counter of the claim that failed, so that they sort oldest first.
    pub(crate) failures: BTreeMap<i64, String>,
    pub(crate) died_at: Option<Timestamp>,
    pub(crate) completed_at: Option<Timestamp>,
    occurred_at: Option<Timestamp>,
    source: String,
    correlation: Option<String>,
    causation: Option<String>,
    payload: Option<RawPayload>,
    pub(crate) headers: Option<String>,
}

impl Row {
    pub(crate) fn read(document: &RawDocument) -> mongodb::error::Result<Self> {
        let mut row = Self::default();
        for field in document {
            let (name, value) = field?;
            let text = || value.as_str().map(str::to_owned);
            let time = || number(value).map(Timestamp::from_micros);
            match AsRef::<str>::as_ref(name) {
                "_id" => (row.id, row.event_id) = (value.try_into()?, event_in(value)),
                "n" => row.position = number(value).unwrap_or(0),
                "t" => row.event_type = text().unwrap_or_default(),
                "k" => row.key = text().map(OrderingKey::stored),
                "ko" => row.unordered_key = text().map(OrderingKey::stored),
                "ro" => row.is_reserved = true,
                "b" => row.bytes = number(value).unwrap_or(0),
                "at" => row.stored_at = time(),
                "da" => row.delayed_until = time(),
                "oc" => row.occurred_at = time(),
                "s" => row.source = text().unwrap_or_default(),
                "co" => row.correlation = text(),
                "ca" => row.causation = text(),
                "p" => row.payload = value.as_str().map(RawPayload::stored),
                "hd" => row.headers = text(),
                "hs" => row.handlers = handlers_in(value),
                "rm" => row.removed = handlers_in(value),
                "ho" => row.handed_over = handlers_in(value),
                "g" => row.hand_overs = number(value),
                "h" => row.handler = text().map(HandlerId::stored),
                "l" => row.bucket = number(value),
                "q" => row.queue = value.as_str().map(QueueId::stored),
                "u" | "d" | "v" => row.due = number(value).unwrap_or(0),
                "pv" => row.due_before_parking = number(value),
                "rj" => row.rejoins_at = number(value).unwrap_or(0),
                "c" => row.claims = number(value).unwrap_or(0),
                "a" => row.attempts = number(value).unwrap_or(u32::MAX),
                "err" => row.error = text(),
                "e" => row.error_id = number(value).map(ErrorId),
                "ff" => row.failures.extend(failure_in(value)),
                "fl" => row.failures.extend(elements(value).filter_map(failure_in)),
                "x" => row.died_at = time(),
                "z" => row.completed_at = time(),
                _ => {}
            }
        }
        Ok(row)
    }

    pub(crate) fn is_separate(&self) -> bool {
        matches!(self.id, Bson::Document(_))
    }

    /// Whether the document holds a delivery that is pending, processing or dead.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.bucket.is_some() || self.died_at.is_some()
    }

    /// Whether the event's payload has been erased. Always `false` if the query did not return the headers.
    pub(crate) fn is_erased(&self) -> bool {
        self.headers.as_deref() == Some(ERASED_HEADERS)
    }

    pub(crate) fn is_parked(&self) -> bool {
        self.bucket.is_some() && self.died_at.is_some()
    }

    /// Returns the due time to show to operators. For a parked dead letter, that is its due time before it was parked.
    pub(crate) fn shown_due_at(&self) -> Timestamp {
        let before = self.due_before_parking.filter(|_| self.is_parked());
        Timestamp::from_micros(before.unwrap_or(self.due))
    }

    pub(crate) fn delivery_id(&self) -> Option<DeliveryId> {
        Some(DeliveryId::new(
            self.handler.clone()?,
            self.event_id.clone()?,
        ))
    }

    /// Builds the `Lease`, the value that identifies one claim of this delivery. `epoch` identifies the claiming
    /// session in the fencing token.
    pub(crate) fn lease(&self, epoch: i64) -> Option<Lease> {
        let event = self.event_id.clone()?;
        // A delayed delivery is in the bucket of its id or of its key, depending on the release that stored it.
        let lane = lane(&event, self.key.as_ref());
        let other = self.bucket.filter(|bucket| *bucket != bucket_of(lane));
        let token = LeaseToken {
            lane: other.map_or(lane, |bucket| bucket << 3),
            epoch,
            claims: self.claims,
        };
        let position = (self.position << 1) | i64::from(self.is_separate());
        let due_at = Timestamp::from_micros(self.due);
        let (handler, key) = (self.handler.clone()?, self.key.clone());
        Some(Lease::new(event, handler, key, position, due_at, token))
    }

    /// Returns the fields that distinguish this event from a different event with the same id, or `None` if the query
    /// did not return the payload.
    pub(crate) fn stored_copy(&self) -> Option<StoredCopy<'_>> {
        let (payload, occurred_at) = (self.payload.as_ref()?, self.occurred_at.or(self.stored_at)?);
        Some(StoredCopy::new(
            &self.event_type,
            &self.source,
            payload.as_str(),
            occurred_at,
        ))
    }

    /// Moves the event out of the row. Returns `None` if the row lacks the event's id, payload or time.
    pub(crate) fn take_event(&mut self) -> Option<Envelope<RawPayload>> {
        let payload = self.payload.take()?;
        let mut event = Envelope::new(
            self.event_id.clone()?,
            EventType::stored(std::mem::take(&mut self.event_type)),
            self.source.as_str(),
            payload,
            self.occurred_at.or(self.stored_at)?,
        );
        event.key = self.key.clone().or(self.unordered_key.take());
        event.causation_id = self.causation.take().map(Into::into);
        if let Some(correlation) = self.correlation.take() {
            event.correlation_id = correlation.into();
        }
        if let Some(headers) = self.headers.take() {
            event.headers = Headers::stored(headers);
        }
        Some(event)
    }
}

/// Reads a 32-bit or 64-bit BSON integer. Both are accepted, because copying a document in a MongoDB shell can narrow
/// its 64-bit integers.
pub(crate) fn number<N: TryFrom<i64>>(value: RawBsonRef<'_>) -> Option<N> {
    let number = value.as_i64().or(value.as_i32().map(i64::from))?;
    number.try_into().ok()
}

pub(crate) fn field<'d>(document: &'d RawDocument, name: &str) -> Option<RawBsonRef<'d>> {
    document.get(name).ok()?
}

pub(crate) fn number_at<N: TryFrom<i64>>(document: &RawDocument, name: &str) -> Option<N> {
    number(field(document, name)?)
}

pub(crate) fn elements(array: RawBsonRef<'_>) -> impl Iterator<Item = RawBsonRef<'_>> {
    array.as_array().into_iter().flatten().flatten()
}

pub(crate) fn handlers_in(array: RawBsonRef<'_>) -> Vec<HandlerId> {
    elements(array)
        .filter_map(|name| Some(HandlerId::stored(name.as_str()?.to_owned())))
        .collect()
}

fn failure_in(failure: RawBsonRef<'_>) -> Option<(i64, String)> {
    let failure = failure.as_document()?;
    let code = number_at(failure, "c")?;
    Some((code, failure.get_str("m").ok()?.to_owned()))
}

fn event_in(id: RawBsonRef<'_>) -> Option<EventId> {
    match id {
        // Ignore a UUID that is stored as a string. The store converts every UUID to binary when it filters by `_id`,
        // so the write that completes the delivery could never match this document.
        RawBsonRef::String(text) if uuid_bytes(text).is_none() => {
            Some(EventId::stored(text.to_owned()))
        }
        RawBsonRef::Binary(uuid) if uuid.subtype == BinarySubtype::Uuid => {
            Some(EventId::stored(uuid_text(uuid.bytes.try_into().ok()?)))
        }
        RawBsonRef::Document(separate) => event_in(field(separate, "e")?),
        _ => None,
    }
}
