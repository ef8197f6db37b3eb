//! Storing events with their deliveries.
//!
//! Invariant: a batch is stored with all its deliveries or not at all, inside the caller's transaction, even if the caller drops
//! the future and commits anyway. Each event is inserted into a view whose trigger writes the event and its deliveries
//! (`schema.sql`), which is a single statement. A batch of several statements has a savepoint: see [`Unfinished`].
//!
//! Order: SQLite assigns each event's sequence number (`seq`) under the write lock, so the numbers follow commit order.
//! The events of a batch are written in the given order. Events whose ids are newly generated, or were looked up in
//! vain, are written in groups. Events whose id may already exist are written one at a time.
//!
//! An event that cannot be stored at all, such as an oversized one, is rejected before the first statement. If an
//! event's id is already stored with another event type, its insert does nothing, and the batch's earlier events are
//! rolled back to a savepoint. The transaction holds the write lock, so the result of looking up an id stays valid
//! until the insert.

mod announced;
mod shared_commits;
pub(super) mod timers;

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::FutureExt;
use relaybus::event::{EventId, EventType};
use relaybus::store::{AppendBatch, AppendOutcome, Appended, ERASED_HEADERS, NewEvent, StoredCopy};
use relaybus::{Error, Result, clock::Timestamp};
use smallvec::SmallVec;
use sqlx::sqlite::SqliteConnection;
use sqlx::{FromRow, Row};

use self::shared_commits::SharedCommits;
use super::connection::call::{Call, Outcome, first_row, run};
use super::connection::pool::is_open_on;
use super::connection::turns::Role;
use super::db::Db;
use super::error::extended_code;
use super::sql::{CallPosition, Sql};
use crate::lent::{is_store_transaction, record_dropped_call};
use crate::rejections::{is_rejected_append, without_transaction};
use crate::sqlite::encoding::args::{Binds, encode_id, id_list, json_list};

/// The maximum number of events in one statement.
pub(super) const MAX_EVENTS_PER_CALL: usize = 128;
/// The maximum size of an event's payload and headers together, in bytes: 256 MiB. SQLite's own limit is 1 GB.
pub const MAX_EVENT_BYTES: usize = 256 * 1024 * 1024;
/// The name of the append operation in error messages: "could not store events".
pub(super) const STORING: &str = "store events";
/// SQLite's code for a null in a `NOT NULL` column.
const CONSTRAINT_NOT_NULL: u32 = 1299;
/// The number of bind parameters per event.
const BINDS_PER_EVENT: usize = 13;

/// A piece of a batch of events that is written in one round trip to SQLite.
enum Chunk<'a> {
    /// Events that cannot be duplicates, usually because their ids are newly generated.
    Fresh(&'a [NewEvent]),
    /// An event whose id may already be stored, such as one from a broker.
    MaybeDuplicate(&'a NewEvent),
}

/// The work that remains after a [`Chunk`] of a batch has been written.
enum FollowUp<'a> {
    Nothing,
    /// The event's id belongs to another source's event, so the bus must retry with the event's alias, a fallback id.
    Alias,
    /// The event is a duplicate, and the stored event lacks deliveries for some of its handlers.
    Handlers(&'a NewEvent),
}

/// Splits a batch into pieces that take one round trip to SQLite each, and keeps the order of the events.
fn chunks(events: &[NewEvent]) -> impl Iterator<Item = Chunk<'_>> {
    chunks_where(events, |event| event.fresh_id)
}

fn chunks_where(
    events: &[NewEvent],
    is_new: impl Fn(&NewEvent) -> bool + Copy,
) -> impl Iterator<Item = Chunk<'_>> {
    events
        .chunk_by(move |a, b| is_new(a) && is_new(b))
        .flat_map(move |group| {
            group
                .chunks(MAX_EVENTS_PER_CALL)
                .map(move |chunk| match chunk {
                    [event] if !is_new(event) => Chunk::MaybeDuplicate(event),
                    fresh => Chunk::Fresh(fresh),
                })
        })
}

/// Whether it pays to look up the event's id first. The statement for a possible duplicate copies the payload many times.
fn is_large(event: &NewEvent) -> bool {
    event.size() > 256 << 10
}

/// Whether an id conflict could reject the batch after some of its events have been written. Such a batch needs a
/// savepoint even in a transaction of its own.
pub(super) fn needs_savepoint(batch: &AppendBatch) -> bool {
    batch.events.len() > 1 && batch.events.iter().any(|event| !event.fresh_id)
}

/// Builds the SQL scripts that write a batch in its own transaction. The scripts cannot undo events that they have
/// written before an id conflict rejects the batch, so [`needs_savepoint`] must be false for the batch.
fn calls_alone(sql: &Sql, batch: &AppendBatch) -> Vec<Call> {
    let chunks: Vec<Chunk<'_>> = chunks(&batch.events).collect();
    let mut calls = Vec::with_capacity(chunks.len());
    for (index, chunk) in chunks.iter().enumerate() {
        let position = CallPosition::of(index, chunks.len());
        calls.push(call_of(sql, chunk, batch, position));
    }
    calls
}

/// Writes events and timers.
#[derive(Debug)]
pub(crate) struct Publisher {
    db: Arc<Db>,
    shared_commits: SharedCommits,
}

impl Publisher {
    pub(crate) fn new(db: Arc<Db>) -> Self {
        Self {
            db,
            shared_commits: SharedCommits::default(),
        }
    }

    /// Rejects a connection without an open transaction, because the events would commit on their own. The store's own
    /// transactions need no check, because the store installs a SQLite commit hook on their connections that rejects
    /// such a commit.
    pub(super) async fn require_open(
        &self,
        connection: &mut SqliteConnection,
        batch: &AppendBatch,
    ) -> Result<()> {
        let Some(first) = batch.events.first() else {
            return Ok(());
        };
        let is_open = self.has_transaction(connection).await;
        if is_open.map_err(|error| self.db.connections.error(STORING, error))? {
            return Ok(());
        }
        Err(without_transaction(first))
    }

    /// Whether `connection` is in a transaction, so that a write does not autocommit. A transaction of the store needs
    /// no check: see [`Self::require_open`].
    pub(super) async fn has_transaction(
        &self,
        connection: &mut SqliteConnection,
    ) -> sqlx::Result<bool> {
        if is_store_transaction(connection) {
            return Ok(true);
        }
        let is_open: bool = is_open_on(connection).await?;
        if is_open {
            self.db.connections.neighbours().announce();
        }
        Ok(is_open)
    }

    /// Writes a batch in the transaction that is open on `connection`, as a whole or not at all.
    pub(super) async fn append_in(
        &self,
        connection: &mut SqliteConnection,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        let sql = &self.db.sql.fixed;
        let bare = |statement| Call::new(statement, Binds::default());
        let mut call = Unfinished {
            connection,
            undo: None,
            has_returned: false,
        };
        let appended = async {
            let unknown: HashSet<&EventId> = self.unknown_ids(call.connection, batch).await?;
            let is_new = |event: &NewEvent| event.fresh_id || unknown.contains(&event.envelope.id);
            let chunks: SmallVec<Chunk<'_>, 1> = chunks_where(&batch.events, is_new).collect();
            if chunks.len() <= 1 {
                return self.append_chunks(call.connection, batch, &chunks).await;
            }
            self.run_in(call.connection, bare(&sql.begin_batch)).await?;
            call.undo = Some(bare(&sql.undo_batch));
            let appended = self.append_chunks(call.connection, batch, &chunks).await;
            if appended.as_ref().is_err_and(is_rejected_append) {
                self.run_in(call.connection, bare(&sql.undo_batch)).await?;
            } else if appended.is_err() {
                return appended;
            }
            call.undo = None;
            self.run_in(call.connection, bare(&sql.end_batch)).await?;
            appended
        };
        let appended = appended.await;
        call.has_returned = true;
        let appended: Appended = appended?;
        let is_known = |one: &AppendOutcome| matches!(one, AppendOutcome::Known { .. });
        if appended.outcomes.iter().any(is_known) && !is_store_transaction(call.connection) {
            // The application's commit syncs the earlier copy only if its transaction has written.
            self.db.connections.await_sync(STORING).await?;
        }
        Ok(appended)
    }

    async fn run_in(&self, connection: &mut SqliteConnection, call: Call) -> Result<Vec<Outcome>> {
        let outcomes = run(connection, call).await;
        outcomes.map_err(|error| self.append_error(error))
    }

    async fn append_chunks(
        &self,
        connection: &mut SqliteConnection,
        batch: &AppendBatch,
        chunks: &[Chunk<'_>],
    ) -> Result<Appended> {
        let mut appended = Appended::default();
        let mut taken: Vec<usize> = Vec::new();
        for chunk in chunks {
            let call = call_of(&self.db.sql, chunk, batch, CallPosition::Middle);
            let outcomes = self.run_in(connection, call).await?;
            match self.read_outcomes(chunk, &outcomes, &mut appended)? {
                FollowUp::Nothing => {}
                FollowUp::Alias => taken.push(appended.outcomes.len() - 1),
                FollowUp::Handlers(event) => {
                    let call = known_call(&self.db.sql, event, None, batch, CallPosition::Middle);
                    self.run_in(connection, call).await?;
                }
            }
        }
        if taken.is_empty() {
            Ok(appended)
        } else {
            Err(Error::event_id_taken(taken))
        }
    }

    /// The ids that the batch has only once, and under which or whose alias nothing is stored. It looks only if that saves work,
    /// and then takes the write lock, so that the result holds until the commit.
    async fn unknown_ids<'b>(
        &self,
        connection: &mut SqliteConnection,
        batch: &'b AppendBatch,
    ) -> Result<HashSet<&'b EventId>> {
        let chosen = || batch.events.iter().filter(|event| !event.fresh_id);
        if chosen().nth(1).is_none() && !chosen().any(is_large) {
            return Ok(HashSet::new());
        }
        let names = |event: &'b NewEvent| std::iter::once(&event.envelope.id).chain(&event.alias);
        let ids: Vec<&EventId> = chosen().flat_map(names).collect();
        let binds = Binds::default().with("ids", id_list(ids.iter().copied()));
        let outcomes = self
            .run_in(connection, Call::new(&self.db.sql.fixed.stored_ids, binds))
            .await?;
        let mut seen: HashSet<&EventId> = HashSet::with_capacity(ids.len());
        let mut taken: HashSet<&EventId> =
            ids.iter().copied().filter(|id| !seen.insert(id)).collect();
        for row in outcomes.iter().flat_map(|outcome| &outcome.rows) {
            let index: u32 = self.db.connections.column(row.try_get(0))?;
            taken.extend(ids.get(index as usize));
        }
        let unknown = chosen().filter(|event| !names(event).any(|id| taken.contains(id)));
        Ok(unknown.map(|event| &event.envelope.id).collect())
    }

    /// Writes a batch in its own transaction on the store's write connection. [`needs_savepoint`] must be false, so the
    /// batch is either a single event or has only newly generated ids. Returns `None`, with nothing written, if the
    /// single event needs a second round trip, because it is large or is a duplicate that lacks deliveries. The caller
    /// then uses [`Self::append_in`].
    async fn append_at_once(&self, batch: &AppendBatch) -> Result<Option<Appended>> {
        if batch
            .events
            .iter()
            .any(|event| !event.fresh_id && is_large(event))
        {
            return Ok(None);
        }
        let calls = calls_alone(&self.db.sql, batch);
        let results = self
            .db
            .connections
            .writer()
            .run(Role::Foreground, calls)
            .await;
        self.read_alone(batch, &results.map_err(|error| self.append_error(error))?)
    }

    /// Reads the results of [`Self::append_at_once`], with one list for each [`Chunk`].
    fn read_alone(
        &self,
        batch: &AppendBatch,
        results: &[Vec<Outcome>],
    ) -> Result<Option<Appended>> {
        let mut appended = Appended::default();
        for (chunk, outcomes) in chunks(&batch.events).zip(results) {
            match self.read_outcomes(&chunk, outcomes, &mut appended)? {
                FollowUp::Nothing => {}
                FollowUp::Alias => return Err(Error::event_id_taken(vec![0])),
                FollowUp::Handlers(_) => return Ok(None),
            }
        }
        Ok(Some(appended))
    }

    /// Converts an append's error. A `NOT NULL` violation on `created_at` is how the statement reports that the
    /// publisher's cached subscriptions are outdated: see `is_current` in `append.sql`.
    fn append_error(&self, error: sqlx::Error) -> Error {
        let is_outdated = extended_code(&error) == Some(CONSTRAINT_NOT_NULL)
            && error.to_string().contains("events.created_at");
        if is_outdated {
            Error::subscriptions_changed(Vec::new())
        } else {
            self.db.connections.error(STORING, error)
        }
    }

    fn read_outcomes<'b>(
        &self,
        chunk: &Chunk<'b>,
        outcomes: &[Outcome],
        appended: &mut Appended,
    ) -> Result<FollowUp<'b>> {
        let stored = |event: &NewEvent| AppendOutcome::Stored {
            deliveries: event.handlers.len(),
        };
        let (event, row) = match (chunk, first_row(outcomes)) {
            (Chunk::MaybeDuplicate(event), Some(row)) => (*event, row),
            (Chunk::MaybeDuplicate(event), None) => {
                appended.outcomes.push(stored(event));
                return Ok(FollowUp::Nothing);
            }
            (Chunk::Fresh(events), _) => {
                appended.outcomes.extend(events.iter().map(stored));
                return Ok(FollowUp::Nothing);
            }
        };
        let found: (i64, &str, &str, &str, i64, bool) =
            self.db.connections.column(FromRow::from_row(row))?;
        let (added, event_type, source, payload, occurred_at, has_alias) = found;
        let added = usize::try_from(added).unwrap_or(0);
        appended.outcomes.push(AppendOutcome::Known { added });
        let occurred_at = Timestamp::from_micros(occurred_at);
        let copy = StoredCopy::new(event_type, source, payload, occurred_at);
        Ok(if has_alias || event.needs_alias(&copy)? {
            FollowUp::Alias
        } else if added > 0 && event.alias.is_some() {
            FollowUp::Handlers(event)
        } else {
            FollowUp::Nothing
        })
    }
}

/// An append in the caller's transaction. If it is dropped midway, a transaction of the store can no longer commit.
struct Unfinished<'c> {
    connection: &'c mut SqliteConnection,
    /// Rolls back to the batch's savepoint, while only a part of the batch may have been written.
    undo: Option<Call>,
    has_returned: bool,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if !self.has_returned {
            record_dropped_call(self.connection);
        }
        // The first poll queues the statement, so sqlx runs it before any that the caller sends.
        if let Some(undo) = self.undo.take() {
            drop(run(self.connection, undo).now_or_never());
        }
    }
}

fn call_of(sql: &Sql, chunk: &Chunk<'_>, batch: &AppendBatch, position: CallPosition) -> Call {
    let now = batch.now.as_micros();
    let [begin, commit] = position.parts();
    match chunk {
        Chunk::Fresh(events) => {
            let rows = events.len().next_power_of_two();
            let mut binds = Binds::with_capacity(rows * BINDS_PER_EVENT + 1);
            binds.push("version", batch.subscriptions_version);
            let mut lists = HandlerLists::default();
            for event in *events {
                bind_event(&mut binds, &mut lists, event, now);
            }
            binds.fill((rows - events.len()) * BINDS_PER_EVENT);
            let name: &str = if rows == 1 { "append_one" } else { "append" };
            Call::new(&sql.variant(name, &[begin, ("rows", rows), commit]), binds)
        }
        Chunk::MaybeDuplicate(event) => {
            known_call(sql, event, event.alias.as_ref(), batch, position)
        }
    }
}

fn known_call(
    sql: &Sql,
    event: &NewEvent,
    alias: Option<&EventId>,
    batch: &AppendBatch,
    position: CallPosition,
) -> Call {
    let [begin, commit] = position.parts();
    let mut binds = Binds::with_capacity(BINDS_PER_EVENT + 5);
    binds.push("version", batch.subscriptions_version);
    let now = batch.now.as_micros();
    bind_event(&mut binds, &mut HandlerLists::default(), event, now);
    let others = event.other_names.iter().map(EventType::as_str);
    binds.push("other_names", json_list(others));
    binds.push("alias", alias.map(|alias| encode_id(alias.as_str())));
    binds.push("erased", ERASED_HEADERS);
    binds.push("extends", event.extends_known);
    let statement = sql.variant("receive", &[begin, ("rows", 1), commit]);
    Call::new(&statement, binds)
}

/// Caches the JSON encoding of the most recent handler list, because the events of a batch usually share one list.
#[derive(Default)]
struct HandlerLists(Option<(Arc<[relaybus::registry::HandlerId]>, Arc<str>)>);

impl HandlerLists {
    fn text(&mut self, handlers: &Arc<[relaybus::registry::HandlerId]>) -> Arc<str> {
        if let Some((known, text)) = &self.0
            && Arc::ptr_eq(known, handlers)
        {
            return Arc::clone(text);
        }
        let text: Arc<str> =
            json_list(handlers.iter().map(relaybus::registry::HandlerId::as_str)).into();
        self.0 = Some((Arc::clone(handlers), Arc::clone(&text)));
        text
    }
}

fn bind_event(binds: &mut Binds, lists: &mut HandlerLists, event: &NewEvent, now: i64) {
    let envelope = &event.envelope;
    let occurred_at = envelope.occurred_at.as_micros();
    binds.push("rows.id", encode_id(envelope.id.as_str()));
    binds.push("rows.created_at", now);
    binds.push(
        "rows.occurred_at",
        (occurred_at != now).then_some(occurred_at),
    );
    binds.push("rows.type", envelope.event_type.as_str());
    let source = (!envelope.source.is_empty()).then_some(&*envelope.source);
    binds.push("rows.source", source);
    binds.push("rows.key", envelope.key.as_ref().map(|key| key.as_str()));
    let own = *envelope.correlation_id == *envelope.id.as_str();
    let correlation = (!own).then(|| encode_id(&envelope.correlation_id));
    binds.push("rows.correlation", correlation);
    let causation = envelope.causation_id.as_ref().map(|id| encode_id(id));
    binds.push("rows.causation", causation);
    binds.push("rows.payload", envelope.payload.as_str());
    binds.push("rows.headers", envelope.headers.as_json());
    binds.push("rows.handlers", lists.text(&event.handlers));
    binds.push("rows.due_at", event.due_at.as_micros());
    binds.push("rows.unordered", event.is_unordered.then_some(1_i64));
}
