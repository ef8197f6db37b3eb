//! Computes the column values of new event and delivery rows.

use std::borrow::Cow;
use std::time::Duration;

use relaybus::store::{AppendBatch, AppendOutcome, Appended, NewEvent, lane_of};
use relaybus::{clock::Timestamp, registry::HandlerId};
use smallvec::SmallVec;

use super::atomicity::Required;
use super::key_locks::KeyLocks;
use crate::postgres::connection::values::{PgValue, Values};
use crate::postgres::encoding::args::{encode_id, int, key_hash, key_lock_id};
use crate::waking::WakeTargets;

/// The advisory lock numbers of a batch's ordering keys, sorted and without duplicates.
pub(crate) fn key_lock_ids(rows: &[Row<'_>]) -> Vec<i32> {
    let keys = rows.iter().filter_map(Row::order_key);
    let mut slots: Vec<i32> = keys.map(|key| key_lock_id(key_hash(key))).collect();
    slots.sort_unstable();
    slots.dedup();
    slots
}

/// The handlers and lanes to wake for newly stored rows. Delayed events are left out.
pub(crate) fn targets_of(rows: &[Row<'_>]) -> WakeTargets {
    let mut targets = WakeTargets::default();
    for row in rows.iter().filter(|row| row.is_due()) {
        targets.add_event(row.event);
    }
    targets
}

/// A delivery's row records the size of its event, so that a claim can limit the bytes that it loads. For an event of
/// at most this many bytes the size is left out, which keeps most rows small, and claims do not count it.
const SMALL_BYTES: usize = 4_096;

/// The cap on an event's delay, which keeps its due time within the range of `timestamptz`.
pub(crate) const MAX_DELAY: Duration = Duration::from_secs(250_000 * 365 * 86_400);

/// The numbers that stand for an event's handlers in the tables, in the handlers' order and without duplicates.
pub(crate) type Numbers = SmallVec<i16, 4>;

/// An event's identifiers as the tables store them: its id, its alias (the id to use if its own belongs to a different
/// event), and the small integers that stand for its handlers.
pub(crate) struct StoredIds {
    pub(crate) id: Vec<u8>,
    pub(crate) alias: Option<Vec<u8>>,
    pub(crate) handlers: Numbers,
}

/// An event to insert, with everything else that the statement needs to store it.
#[derive(Clone, Copy)]
pub(crate) struct Row<'e> {
    pub(crate) event: &'e NewEvent,
    pub(crate) id: &'e [u8],
    pub(crate) alias: Option<&'e [u8]>,
    /// The version of the subscriptions from which the publisher chose the handlers. It is the same for all rows of a
    /// statement.
    pub(crate) version: Option<i64>,
    /// How the inserting statement checks that the caller's transaction is still open. It is the same for all rows of a
    /// statement.
    pub(crate) required: Required,
    /// The payload of the `NOTIFY` that wakes the dispatchers for these events. It is the same for all rows of a
    /// statement. Only a few transactions may notify at a time (see `notify` in `sql/append.sql`). If an earlier
    /// publish has made this transaction one of them, the inserting statement sends the `NOTIFY` itself, which saves a
    /// round trip.
    pub(crate) wake: Option<&'e str>,
    pub(crate) handlers: &'e Numbers,
    pub(crate) now: Timestamp,
    /// Whether `now` is stored as the event's creation time. Otherwise the server's clock is used.
    pub(crate) uses_publisher_clock: bool,
}

impl<'e> Row<'e> {
    pub(crate) fn new(event: &'e NewEvent, names: &'e StoredIds, batch: &AppendBatch) -> Self {
        let uses_publisher_clock = !batch.by_store_clock;
        Self {
            event,
            id: &names.id,
            alias: names.alias.as_deref(),
            version: batch.subscriptions_version,
            required: Required::Nothing,
            wake: None,
            handlers: &names.handlers,
            now: batch.now,
            uses_publisher_clock,
        }
    }

    /// Creates one row for each event of a batch.
    pub(crate) fn all(batch: &'e AppendBatch, names: &'e [StoredIds]) -> Vec<Self> {
        let events = batch.events.iter().zip(names);
        let rows = events.map(|(event, names)| Self::new(event, names, batch));
        rows.collect()
    }

    pub(crate) fn id_text(&self) -> &'e str {
        self.event.envelope.id.as_str()
    }

    /// Whether the event has deliveries that are due immediately.
    fn is_due(&self) -> bool {
        self.event.due_at <= self.now && !self.handlers.is_empty()
    }

    /// The event's creation time on the publisher's clock, or `None` if the statement should use the server's clock.
    pub(crate) fn publisher_time(&self) -> Option<Timestamp> {
        self.uses_publisher_clock.then_some(self.now)
    }

    /// The value of the inserting statement's parameter `due`. If the event is timed by the publisher's clock, this is
    /// its due time. Otherwise it is the event's delay, encoded as a time after the Unix epoch, which the server adds
    /// to its own time.
    pub(crate) fn due(&self) -> Timestamp {
        let due_at = self.event.due_at;
        if self.uses_publisher_clock {
            due_at
        } else {
            Timestamp::EPOCH.after(due_at.since(self.now).min(MAX_DELAY))
        }
    }

    /// The key by which the event's deliveries are ordered, or `None` if the event has no key or is unordered.
    pub(crate) fn order_key(&self) -> Option<&'e str> {
        self.event.order_key().map(|key| key.as_str())
    }

    /// The key in the event's envelope, even if the event is unordered.
    pub(crate) fn envelope_key(&self) -> Option<&'e str> {
        self.event.envelope.key.as_ref().map(|key| key.as_str())
    }

    fn lane(&self) -> i16 {
        i16::from(lane_of(
            self.envelope_key().unwrap_or_else(|| self.id_text()),
        ))
    }

    fn occurred(&self) -> Option<Timestamp> {
        let at = self.event.envelope.occurred_at;
        (at != self.now).then_some(at)
    }

    /// The encoded correlation id, or `None` in the common case that it equals the event's own id.
    fn correlation(&self) -> Option<Vec<u8>> {
        let correlation = &*self.event.envelope.correlation_id;
        (correlation != self.id_text()).then(|| encode_id(correlation))
    }

    fn causation(&self) -> Option<Vec<u8>> {
        let cause = self.event.envelope.causation_id.as_ref();
        cause.map(|id| encode_id(id))
    }

    fn headers(&self) -> Option<Cow<'e, str>> {
        let headers = &self.event.envelope.headers;
        (!headers.is_empty()).then(|| Cow::Borrowed(headers.as_json()))
    }

    fn payload(&self) -> Cow<'e, str> {
        Cow::Borrowed(self.event.envelope.payload.as_str())
    }

    /// The size of the payload and headers in bytes, which a claim counts toward its limit on the bytes that it loads.
    /// It is 0 for a small event, which claims do not count. See `size` in `sql/append.sql`.
    fn size(&self) -> i32 {
        let envelope = &self.event.envelope;
        let (payload, headers) = (envelope.payload.as_str(), envelope.headers.as_json());
        let bytes = payload.len().saturating_add(headers.len());
        if bytes > SMALL_BYTES {
            i32::try_from(bytes).unwrap_or(i32::MAX)
        } else {
            0
        }
    }

    /// Whether the statement `append_usual` can store this event, provided that its id is new.
    pub(crate) fn is_usual(&self, locks: KeyLocks) -> bool {
        let is_own_transaction: bool =
            self.required == Required::Marker && locks == KeyLocks::Few && self.wake.is_none();
        is_own_transaction
            && self.order_key().is_some()
            && !self.uses_publisher_clock
            && self.is_due()
    }

    /// The parameter values for the statements that insert a single event. `is_usual` selects those of `append_usual`.
    pub(crate) fn values(&self, locks: KeyLocks, fresh: bool, is_usual: bool) -> Values<'e> {
        let envelope = &self.event.envelope;
        let correlation = self.correlation().map(Cow::Owned);
        let causation = self.causation().map(Cow::Owned);
        let mut values = Values::with_capacity(21);
        values.push("id", PgValue::Bytes(Some(Cow::Borrowed(self.id))));
        values.push("occurred", PgValue::Time(self.occurred()));
        values.push("handlers", PgValue::Int2s(self.handlers.to_vec()));
        values.push("type", PgValue::text(envelope.event_type.as_str()));
        values.push("source", PgValue::text(&envelope.source));
        values.push("correlation", PgValue::Bytes(correlation));
        values.push("causation", PgValue::Bytes(causation));
        values.push("headers", PgValue::Json(self.headers()));
        values.push("payload", PgValue::Json(Some(self.payload())));
        values.push("lane", PgValue::Int2(self.lane()));
        values.push("key", PgValue::Text(self.envelope_key().map(Cow::Borrowed)));
        if let Some(number) = self.order_key().map(key_hash) {
            values.push("key_number", PgValue::Int8(Some(number)));
            values.push("slot", PgValue::Int4(key_lock_id(number)));
        }
        values.push("version", PgValue::Int8(self.version));
        if is_usual {
            values.push("size", PgValue::Int4(self.size()));
            return values;
        }
        values.push("now", PgValue::Time(self.publisher_time()));
        values.push("due", PgValue::Time(Some(self.due())));
        if self.order_key().is_some() {
            values.push("key_locks", PgValue::Int4(locks as i32));
        }
        values.push("wake", PgValue::Text(self.wake.map(Cow::Borrowed)));
        values.push("required", PgValue::Int2(self.required as i16));
        if !fresh {
            values.push("alias", PgValue::Bytes(self.alias.map(Cow::Borrowed)));
        }
        values
    }
}

/// The parameter values for the statements that insert a batch: one array for each column.
///
/// To keep the message small, some arrays are left empty if every row has the column's usual value. The statement then
/// uses that value, which is either a scalar parameter, such as `type` for the array `types`, or null.
pub(crate) fn values_of<'e>(
    rows: &[Row<'e>],
    keys: Option<(Vec<i32>, KeyLocks)>,
    fresh: bool,
) -> Values<'e> {
    let due = rows.first().map_or(Timestamp::EPOCH, Row::due);
    let deliveries = Deliveries::of(rows, due);
    let mut values = Values::with_capacity(32);
    push_events(&mut values, rows);
    let event_dues = unless_uniform(rows, &Some(due), |row| Some(row.due()));
    values.push("event_dues", PgValue::Times(event_dues));
    values.push("event_ids", PgValue::BytesList(deliveries.ids));
    values.push("lanes", PgValue::Int2s(deliveries.lanes));
    values.push("due_times", PgValue::Times(deliveries.due));
    values.push("due", PgValue::Time(Some(due)));
    values.push("sizes", PgValue::Int4s(deliveries.sizes));
    values.push("places", PgValue::Int4s(deliveries.positions));
    if let Some((slots, locks)) = keys {
        let envelope_keys = rows.iter().map(|row| row.envelope_key().map(Cow::Borrowed));
        let unordered = unless_uniform(rows, &0, |row| i16::from(row.event.is_unordered));
        values.push("keys", PgValue::Texts(envelope_keys.collect()));
        values.push("unordered", PgValue::Int2s(unordered));
        values.push("key_numbers", PgValue::Int8s(deliveries.keys));
        values.push("slots", PgValue::Int4s(slots));
        values.push("key_locks", PgValue::Int4(locks as i32));
    }
    let wake = rows.first().and_then(|row| row.wake);
    values.push("wake", PgValue::Text(wake.map(Cow::Borrowed)));
    let required: Required = rows.first().map_or(Required::Nothing, |row| row.required);
    values.push("required", PgValue::Int2(required as i16));
    values.push(
        "version",
        PgValue::Int8(rows.first().and_then(|row| row.version)),
    );
    if !fresh {
        let aliases = rows
            .iter()
            .filter_map(|row| row.alias)
            .map(|alias| Some(Cow::Borrowed(alias)));
        values.push("aliases", PgValue::BytesList(aliases.collect()));
    }
    values
}

/// Adds the parameter values for the columns of the `events` table.
fn push_events<'e>(values: &mut Values<'e>, rows: &[Row<'e>]) {
    let first = rows.first();
    let now = first.and_then(Row::publisher_time);
    let event_type = first.map_or("", |row| row.event.envelope.event_type.as_str());
    let source = first.map_or("", |row| &row.event.envelope.source);
    let ids = rows.iter().map(|row| Some(Cow::Borrowed(row.id)));
    let stored = unless_uniform(rows, &now, Row::publisher_time);
    let occurred = unless_uniform(rows, &None, Row::occurred);
    let types = unless_uniform(rows, &Some(event_type.into()), |row| {
        Some(Cow::Borrowed(row.event.envelope.event_type.as_str()))
    });
    let sources = unless_uniform(rows, &Some(source.into()), |row| {
        Some(Cow::Borrowed(&*row.event.envelope.source))
    });
    let correlations = unless_uniform(rows, &None, |row| row.correlation().map(Cow::Owned));
    let causations = unless_uniform(rows, &None, |row| row.causation().map(Cow::Owned));
    let headers = unless_uniform(rows, &None, Row::headers);
    let payloads = rows.iter().map(|row| Some(row.payload()));
    let (handlers, same) = handlers_of(rows);
    values.push("now", PgValue::Time(now));
    values.push("ids", PgValue::BytesList(ids.collect()));
    values.push("stored", PgValue::Times(stored));
    values.push("occurred", PgValue::Times(occurred));
    values.push("types", PgValue::Texts(types));
    values.push("sources", PgValue::Texts(sources));
    values.push("correlations", PgValue::BytesList(correlations));
    values.push("causations", PgValue::BytesList(causations));
    values.push("headers", PgValue::Jsons(headers));
    values.push("payloads", PgValue::Jsons(payloads.collect()));
    values.push("firsts", PgValue::Int4s(handlers.firsts));
    values.push("lasts", PgValue::Int4s(handlers.lasts));
    values.push("handlers", PgValue::Int2s(handlers.all));
    values.push("type", PgValue::text(event_type));
    values.push("source", PgValue::text(source));
    values.push("same_handlers", PgValue::Int2s(same));
}

/// Collects one column of `rows` as an array parameter. Returns an empty array if every value equals `usual`, because
/// the statement then uses that value for all rows.
fn unless_uniform<'e, T: PartialEq>(
    rows: &[Row<'e>],
    usual: &T,
    of: impl Fn(&Row<'e>) -> T,
) -> Vec<T> {
    match rows.iter().position(|row| of(row) != *usual) {
        Some(_) => rows.iter().map(of).collect(),
        None => Vec::new(),
    }
}

/// The handlers of a batch's events, as the small integers that stand for them in the tables. PostgreSQL has no ragged
/// arrays, so the lists are concatenated in `all`. `firsts` and `lasts` give each event's slice of that array, as
/// 1-based inclusive bounds.
#[derive(Default)]
struct Handlers {
    all: Vec<i16>,
    firsts: Vec<i32>,
    lasts: Vec<i32>,
}

/// Builds the parameters that tell the statement each event's handlers. Returns all events' lists concatenated, and the
/// list that all events have in common. If the events' lists differ, the common list is empty. If they are all equal,
/// the slice bounds (`firsts` and `lasts`) are left empty instead.
fn handlers_of(rows: &[Row<'_>]) -> (Handlers, Vec<i16>) {
    let mut handlers = Handlers::default();
    for row in rows {
        handlers.all.extend(row.handlers);
    }
    if let Some((first, others)) = rows.split_first()
        && others.iter().all(|row| row.handlers == first.handlers)
    {
        return (handlers, first.handlers.to_vec());
    }
    let mut last = 0;
    for row in rows {
        handlers.firsts.push(int(last + 1));
        last += row.handlers.len();
        handlers.lasts.push(int(last));
    }
    (handlers, Vec::new())
}

/// The columns of the deliveries to insert. Each array has one element per delivery.
struct Deliveries<'e> {
    ids: Vec<Option<Cow<'e, [u8]>>>,
    lanes: Vec<i16>,
    due: Vec<Option<Timestamp>>,
    keys: Vec<Option<i64>>,
    /// The 1-based position of each delivery's event in the batch.
    positions: Vec<i32>,
    /// The size of each delivery's event in bytes, with which a claim limits how much it loads. It is 0 for an event of
    /// at most `SMALL_BYTES`, and the array is empty if all events are that small.
    sizes: Vec<i32>,
}

impl<'e> Deliveries<'e> {
    fn of(rows: &[Row<'e>], usual: Timestamp) -> Self {
        let count = rows.iter().map(|row| row.handlers.len()).sum();
        let mut all = Self {
            ids: Vec::with_capacity(count),
            lanes: Vec::with_capacity(count),
            due: Vec::new(),
            keys: Vec::with_capacity(count),
            positions: Vec::with_capacity(count),
            sizes: Vec::new(),
        };
        let has_sizes = rows.iter().any(|row| row.size() > 0);
        let has_due_times = rows.iter().any(|row| row.due() != usual);
        for (at, row) in rows.iter().enumerate() {
            let (lane, key) = (row.lane(), row.order_key().map(key_hash));
            for _ in row.handlers {
                all.ids.push(Some(Cow::Borrowed(row.id)));
                all.lanes.push(lane);
                all.keys.push(key);
                all.positions.push(int(at + 1));
                if has_sizes {
                    all.sizes.push(row.size());
                }
                if has_due_times {
                    all.due.push(Some(row.due()));
                }
            }
        }
        all
    }
}

/// The result of an append that inserted every event of the batch.
pub(crate) fn all_stored(batch: &AppendBatch) -> Appended {
    let outcomes = batch.events.iter().map(|event| {
        let mut names: SmallVec<&HandlerId, 4> = SmallVec::new();
        for name in event.handlers.iter() {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        AppendOutcome::Stored {
            deliveries: names.len(),
        }
    });
    Appended {
        outcomes: outcomes.collect(),
    }
}
