//! The documents of the collection `outbox`: what their fields mean, and how they are read.
//!
//! An event's document is also the delivery of its first handler. Each further handler has a small
//! document *apart*, with `_id: { e: <event id>, h: <handler> }`; so has the first one of a large
//! event. Times are microseconds. What is null, zero or the default is left out.
//!
//! | field | of | is |
//! | --- | --- | --- |
//! | `n`, `t` | both | position in the order of storing, type |
//! | `k` or `ko` | both | the key; `ko` where the event is outside of its order |
//! | `b` | both | bytes of payload and headers, of a large event |
//! | `at`, `oc`, `s`, `co`, `ca` | event | stored, occurred, source, correlation, causation |
//! | `da` | event | when it is due, if it was published with a delay |
//! | `p`, `hd` | event | payload and headers as JSON text, which keeps every byte |
//! | `hs` | event | every handler that it ever had a delivery for, but those that handed it over |
//! | `g` | event | how often one did |
//! | `h` | delivery | the handler; gone with the completion, unless a history is kept |
//! | `l` | delivery | its bucket, while it is pending or processing |
//! | `u` or `d` | delivery | when it is due, without or with `k`; `v` once it has ended |
//! | `q`, `tn` | delivery | its queue, unless that is the default one; its tenant, in the high-priority queue |
//! | `pv` | delivery | when it was due, while it is a parked dead letter |
//! | `y` | delivery | it waits on purpose: a delay or a retry |
//! | `c`, `a`, `err` | delivery | claims that ended, attempts, the last failure |
//! | `x`, `z` | delivery | when it died, when it completed |
//! | `e` | delivery | the id of its error, while it is dead |
//! | `ff`, `fl` | delivery | its first failure and its last nine: the line `m` under the claims `c` |
//! | `ro`, `ra` | delivery | the session for which an early takeover reserved it, and its attempts until then |
//! | `rj` | delivery | it may rejoin a run while `c` has this value |
//! | `i` | delivery | how often a commit in doubt was looked up |
//!
//! A dead letter that parks its key keeps `l`, and has `d` at [`PARKED`]. A claim therefore finds it as the first
//! delivery of its key, which is never due. Dead-lettering, requeueing and discarding each write this one document.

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

/// Bytes of payload and headers above which an event carries no delivery. A claim can then choose
/// before it loads anything large, and a completion rewrites nothing large.
pub(super) const LARGE: usize = 4_096;

/// The due time of a parked dead letter. An extremely long delay saturates at `i64::MAX`, so this value is one less:
/// an index alone can then tell the two apart.
pub(super) const PARKED: i64 = i64::MAX - 1;

/// Groups of eight lanes: what sessions own.
pub(super) const BUCKETS: usize = 32;

pub(super) fn bucket_of(lane: u8) -> u8 {
    lane >> 3
}

pub(super) fn lane(event: &EventId, key: Option<&OrderingKey>) -> u8 {
    lane_of(key.map_or(event.as_str(), OrderingKey::as_str))
}

/// The field that says when a delivery is due.
pub(super) fn due_field(key: Option<&OrderingKey>) -> &'static str {
    if key.is_some() { "d" } else { "u" }
}

/// The values of `q` and `tn` for a delivery without a key, given its event's headers.
pub(super) fn queue_fields(headers: &Headers) -> (Option<QueueId>, Option<String>) {
    if headers.is_empty() {
        return (None, None);
    }
    let scheduling = Scheduling::of(headers);
    let queue = (scheduling != Scheduling::default()).then(|| QueueId::new(&scheduling));
    (
        queue,
        scheduling
            .tenant
            .filter(|_| scheduling.priority == Priority::High),
    )
}

/// The first of the 256 positions of a microsecond. They count from 2020 and last for 280 years.
pub(super) fn position_at(time: Timestamp) -> i64 {
    let since = time.as_micros().saturating_sub(1_577_836_800_000_000);
    since.clamp(0, 1 << 53) << 8
}

/// A count as the server takes it.
pub(super) fn long(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// The `_id` of an event: 16 bytes for a UUID in its usual spelling, else the text.
pub(super) fn event_id(id: &EventId) -> Bson {
    match uuid_bytes(id.as_str()) {
        Some(bytes) => Bson::Binary(Binary {
            subtype: BinarySubtype::Uuid,
            bytes: bytes.to_vec(),
        }),
        None => id.as_str().into(),
    }
}

/// The `_id` of a delivery apart.
pub(super) fn apart_id(event: &EventId, handler: &HandlerId) -> Bson {
    doc! { "e": event_id(event), "h": handler.as_str() }.into()
}

/// Whether the delivery of a lease is apart; [`Row::lease`] puts that into its position.
pub(super) fn is_apart(lease: &Lease) -> bool {
    lease.position & 1 == 1
}

pub(super) fn is_stored_before(lease: &Lease, time: Timestamp) -> bool {
    lease.position >> 1 < position_at(time)
}

pub(super) fn id_of(lease: &Lease) -> Bson {
    if is_apart(lease) {
        apart_id(&lease.event_id, &lease.handler)
    } else {
        event_id(&lease.event_id)
    }
}

/// Matches those of the deliveries whose claim still stands. Every write of a claim has it.
pub(super) fn fence(ids: Vec<Bson>, claims: i64) -> Document {
    doc! { "_id": { "$in": ids }, "l": { "$exists": true }, "c": (claims != 0).then_some(claims) }
}

/// Takes the delivery out of the document of its event.
pub(super) fn without_delivery() -> Document {
    let fields = [
        "h", "l", "u", "d", "v", "pv", "y", "x", "e", "err", "ff", "fl", "q", "tn",
    ];
    doc! { "$unset": Document::from_iter(fields.map(|name| (name.to_owned(), 1.into()))) }
}

/// A document as it was read. What it lacks, or has of another type, is empty.
#[derive(Debug, Default)]
pub(crate) struct Row {
    pub(super) id: Bson,
    pub(super) event_id: Option<EventId>,
    pub(super) position: i64,
    pub(super) event_type: String,
    pub(super) key: Option<OrderingKey>,
    pub(super) loose_key: Option<OrderingKey>,
    pub(super) bytes: usize,
    pub(super) stored_at: Option<Timestamp>,
    pub(super) delayed_until: Option<Timestamp>,
    pub(super) handlers: Vec<HandlerId>,
    pub(super) hand_overs: Option<i64>,
    pub(super) handler: Option<HandlerId>,
    pub(super) bucket: Option<u8>,
    pub(super) queue: Option<QueueId>,
    pub(super) due: i64,
    due_before_parking: Option<i64>,
    pub(super) claims: i64,
    pub(super) rejoins_at: i64,
    pub(super) attempts: u32,
    pub(super) error: Option<String>,
    pub(super) error_id: Option<ErrorId>,
    /// Lines of failures, by the claims that they ended.
    pub(super) failures: BTreeMap<i64, String>,
    pub(super) died_at: Option<Timestamp>,
    pub(super) completed_at: Option<Timestamp>,
    occurred_at: Option<Timestamp>,
    source: String,
    correlation: Option<String>,
    causation: Option<String>,
    payload: Option<RawPayload>,
    pub(super) headers: Option<String>,
}

impl Row {
    pub(super) fn read(document: &RawDocument) -> mongodb::error::Result<Self> {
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
                "ko" => row.loose_key = text().map(OrderingKey::stored),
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

    pub(super) fn is_apart(&self) -> bool {
        matches!(self.id, Bson::Document(_))
    }

    /// Whether it has a delivery that is pending, processing or dead.
    pub(super) fn is_unfinished(&self) -> bool {
        self.bucket.is_some() || self.died_at.is_some()
    }

    /// Whether the event is erased, provided that its headers were read.
    pub(super) fn is_erased(&self) -> bool {
        self.headers.as_deref() == Some(ERASED_HEADERS)
    }

    pub(super) fn is_parked(&self) -> bool {
        self.bucket.is_some() && self.died_at.is_some()
    }

    /// The due time that operators see.
    pub(super) fn shown_due_at(&self) -> Timestamp {
        let before = self.due_before_parking.filter(|_| self.is_parked());
        Timestamp::from_micros(before.unwrap_or(self.due))
    }

    pub(super) fn delivery_id(&self) -> Option<DeliveryId> {
        Some(DeliveryId::new(
            self.handler.clone()?,
            self.event_id.clone()?,
        ))
    }

    /// The lease under which the session of `epoch` holds it.
    pub(super) fn lease(&self, epoch: i64) -> Option<Lease> {
        let event = self.event_id.clone()?;
        let token = LeaseToken {
            lane: lane(&event, self.key.as_ref()),
            epoch,
            claims: self.claims,
        };
        let position = (self.position << 1) | i64::from(self.is_apart());
        let due_at = Timestamp::from_micros(self.due);
        Some(Lease::new(
            event,
            self.handler.clone()?,
            self.key.clone(),
            position,
            due_at,
            token,
        ))
    }

    /// What tells the event apart from another one with the same id, if the payload was read.
    pub(super) fn copy(&self) -> Option<StoredCopy<'_>> {
        let (payload, occurred_at) = (self.payload.as_ref()?, self.occurred_at.or(self.stored_at)?);
        Some(StoredCopy::new(
            &self.event_type,
            &self.source,
            payload.as_str(),
            occurred_at,
        ))
    }

    /// Takes the event out of it, if it has a whole one.
    pub(super) fn take_event(&mut self) -> Option<Envelope<RawPayload>> {
        let payload = self.payload.take()?;
        let mut event = Envelope::new(
            self.event_id.clone()?,
            EventType::stored(std::mem::take(&mut self.event_type)),
            self.source.as_str(),
            payload,
            self.occurred_at.or(self.stored_at)?,
        );
        event.key = self.key.clone().or(self.loose_key.take());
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

/// A whole number of either width: a shell that copies a document narrows them.
pub(super) fn number<N: TryFrom<i64>>(value: RawBsonRef<'_>) -> Option<N> {
    value
        .as_i64()
        .or(value.as_i32().map(i64::from))?
        .try_into()
        .ok()
}

pub(super) fn field<'d>(document: &'d RawDocument, name: &str) -> Option<RawBsonRef<'d>> {
    document.get(name).ok()?
}

pub(super) fn number_at<N: TryFrom<i64>>(document: &RawDocument, name: &str) -> Option<N> {
    number(field(document, name)?)
}

pub(super) fn elements(array: RawBsonRef<'_>) -> impl Iterator<Item = RawBsonRef<'_>> {
    array.as_array().into_iter().flatten().flatten()
}

pub(super) fn handlers_in(array: RawBsonRef<'_>) -> Vec<HandlerId> {
    elements(array)
        .filter_map(|name| Some(HandlerId::stored(name.as_str()?.to_owned())))
        .collect()
}

fn failure_in(failure: RawBsonRef<'_>) -> Option<(i64, String)> {
    let failure = failure.as_document()?;
    Some((
        number_at(failure, "c")?,
        failure.get_str("m").ok()?.to_owned(),
    ))
}

fn event_in(id: RawBsonRef<'_>) -> Option<EventId> {
    match id {
        // Only what `event_id` gives back as it is stored can be completed.
        RawBsonRef::String(text) if uuid_bytes(text).is_none() => {
            Some(EventId::stored(text.to_owned()))
        }
        RawBsonRef::Binary(uuid) if uuid.subtype == BinarySubtype::Uuid => {
            Some(EventId::stored(uuid_text(uuid.bytes.try_into().ok()?)))
        }
        RawBsonRef::Document(apart) => event_in(field(apart, "e")?),
        _ => None,
    }
}
