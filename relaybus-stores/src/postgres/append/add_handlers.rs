//! Adds deliveries to events that are already stored, for handlers that never had one.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use relaybus::store::{AppendOutcome, ERASED_HEADERS, StoredCopy, lane_of};
use relaybus::{Error, Result, clock::Timestamp};

use super::Publisher;
use super::rows::Row;
use crate::postgres::connection::handle::{PgColumn, PgHandle};
use crate::postgres::connection::values::{PgValue, Values};
use crate::postgres::encoding::args::key_hash;

impl Publisher {
    /// Handles events that were published again: gives each stored event a delivery for every handler that never had
    /// one, unless its payload is erased. `known` holds the indexes of those events in `rows`.
    ///
    /// An event's entry in `outcomes` stays `None` if the caller must try that event again. That happens if the event
    /// was deleted meanwhile, or if a concurrent publish has added one of the same handlers to it. This function's
    /// first statement locks the event's row, which normally excludes concurrent publishes. But if the caller's
    /// transaction has ended without the database client noticing, the lock is released before the second statement
    /// adds the deliveries.
    pub(super) async fn add_handlers(
        &self,
        handle: &mut PgHandle<'_>,
        rows: &[Row<'_>],
        known: &[usize],
        outcomes: &mut [Option<AppendOutcome>],
    ) -> Result<()> {
        let mut ids: Vec<&[u8]> = known.iter().map(|&index| rows[index].id).collect();
        ids.extend(known.iter().filter_map(|&index| rows[index].alias));
        ids.sort_unstable();
        ids.dedup();
        let ids = ids.into_iter().map(|id| Some(Cow::Borrowed(id)));
        let values = Values::one("ids", PgValue::BytesList(ids.collect()));
        let found = self.rows_in(
            handle,
            &self.db.sql.lock_known,
            &values,
            &ExistingEvent::COLUMNS,
        );
        let existing = found.await?.into_iter().filter_map(ExistingEvent::read);
        let mut existing: HashMap<Vec<u8>, ExistingEvent> = existing.collect();
        let mut added = NewDeliveries::default();
        let mut taken: Vec<usize> = Vec::new();
        for &index in known {
            let row = &rows[index];
            if row.alias.is_some_and(|alias| existing.contains_key(alias)) {
                taken.push(index);
                continue;
            }
            let Some(known) = existing.get_mut(row.id) else {
                continue;
            };
            if row.event.needs_alias(&known.copy())? {
                taken.push(index);
                continue;
            }
            let before = added.handlers.len();
            for &handler in row.handlers {
                if row.event.extends_known && !known.is_erased && !known.handlers.contains(&handler)
                {
                    known.handlers.push(handler);
                    added.push(row, handler, known);
                }
            }
            outcomes[index] = Some(AppendOutcome::Known {
                added: added.handlers.len() - before,
            });
        }
        if !taken.is_empty() {
            return Err(Error::event_id_taken(taken));
        }
        if added.handlers.is_empty() {
            return Ok(());
        }
        let wanted = added.events();
        let (statement, values) = (&self.db.sql.add_handlers, added.values());
        let added = self.rows_in(handle, statement, &values, &[PgColumn::Bytes]);
        let extended: HashSet<Vec<u8>> = added.await?.into_iter().filter_map(id_of_row).collect();
        for &index in known {
            if wanted.contains(rows[index].id) && !extended.contains(rows[index].id) {
                outcomes[index] = None;
            }
        }
        Ok(())
    }
}

/// The columns of an event that is already stored, as the statement `lock_known` returns them.
struct ExistingEvent {
    handlers: Vec<i16>,
    sequence: Option<i64>,
    key: Option<String>,
    is_erased: bool,
    event_type: String,
    source: String,
    payload: String,
    occurred_at: Timestamp,
}

impl ExistingEvent {
    const COLUMNS: [PgColumn; 9] = [
        PgColumn::Bytes,
        PgColumn::Int2s,
        PgColumn::Int8,
        PgColumn::Text,
        PgColumn::Text,
        PgColumn::Text,
        PgColumn::Text,
        PgColumn::Text,
        PgColumn::Int8,
    ];

    fn read(row: Vec<PgValue<'static>>) -> Option<(Vec<u8>, Self)> {
        let [
            PgValue::Bytes(Some(id)),
            PgValue::Int2s(handlers),
            PgValue::Int8(sequence),
            PgValue::Text(key),
            PgValue::Text(headers),
            PgValue::Text(Some(event_type)),
            PgValue::Text(Some(source)),
            PgValue::Text(Some(payload)),
            PgValue::Int8(occurred_at),
        ] = <[PgValue<'static>; 9]>::try_from(row).ok()?
        else {
            return None;
        };
        let known = Self {
            handlers,
            sequence,
            key: key.map(Cow::into_owned),
            is_erased: headers.as_deref() == Some(ERASED_HEADERS),
            event_type: event_type.into_owned(),
            source: source.into_owned(),
            payload: payload.into_owned(),
            occurred_at: occurred_at.map_or(Timestamp::MAX, Timestamp::from_micros),
        };
        Some((id.into_owned(), known))
    }

    fn copy(&self) -> StoredCopy<'_> {
        StoredCopy::new(
            &self.event_type,
            &self.source,
            &self.payload,
            self.occurred_at,
        )
    }
}

/// The deliveries to add to stored events, as one array per column for the statement `add_handlers`.
#[derive(Default)]
struct NewDeliveries {
    ids: Vec<Option<Cow<'static, [u8]>>>,
    handlers: Vec<i16>,
    sequences: Vec<Option<i64>>,
    keys: Vec<Option<i64>>,
    lanes: Vec<i16>,
    due: Vec<Option<Timestamp>>,
    /// The current time on the publisher's clock, or `None` if the statement should use the server's clock.
    stored: Option<Timestamp>,
}

impl NewDeliveries {
    /// Adds one delivery to the stored event `known`, which was published again as `row`. The ordering key comes from
    /// the stored event, not from the duplicate. A stored event without a sequence number is unordered, so its delivery
    /// gets no key.
    fn push(&mut self, row: &Row<'_>, handler: i16, known: &ExistingEvent) {
        let key = known.sequence.and(known.key.as_deref());
        self.ids.push(Some(Cow::Owned(row.id.to_vec())));
        self.handlers.push(handler);
        self.sequences.push(known.sequence);
        self.keys.push(key.map(key_hash));
        self.lanes.push(i16::from(lane_of(
            known.key.as_deref().unwrap_or(row.id_text()),
        )));
        self.due.push(Some(row.due()));
        self.stored = row.publisher_time();
    }

    /// The ids of the events that get at least one new delivery.
    fn events(&self) -> HashSet<Vec<u8>> {
        self.ids.iter().flatten().map(|id| id.to_vec()).collect()
    }

    fn values(self) -> Values<'static> {
        let mut values = Values::with_capacity(9);
        values.push("ids", PgValue::BytesList(self.ids));
        values.push("handlers", PgValue::Int2s(self.handlers));
        values.push("sequences", PgValue::Int8s(self.sequences));
        values.push("key_numbers", PgValue::Int8s(self.keys));
        values.push("lanes", PgValue::Int2s(self.lanes));
        values.push("due_times", PgValue::Times(self.due));
        // The statement falls back to `due` for a delivery without an entry in `due_times`. Here every delivery has
        // one.
        values.push("due", PgValue::Time(None));
        values.push("now", PgValue::Time(self.stored));
        values.push("claims", PgValue::Int4(0));
        values
    }
}

/// Reads the event id from a result row that has only that column.
fn id_of_row(row: Vec<PgValue<'static>>) -> Option<Vec<u8>> {
    match row.into_iter().next() {
        Some(PgValue::Bytes(Some(id))) => Some(id.into_owned()),
        _ => None,
    }
}
