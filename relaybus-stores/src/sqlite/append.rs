//! Storing events with their deliveries.
//!
//! Invariant: an event is stored with all its deliveries or not at all, and within the caller's
//! transaction. Each event is one insert into a view whose trigger writes the event and its
//! deliveries (`schema.sql`): one statement, so that a dropped future cannot leave an event without
//! deliveries in a transaction that is committed all the same.
//!
//! Order: `seq` is drawn under the only write lock, so its order is the commit order. A
//! batch is written in its own order: events with fresh ids in groups, events whose id may
//! be known one by one.
//!
//! What cannot be stored fails before the first statement. An id that belongs to an event of
//! another type makes its own insert do nothing; what the batch stored before it goes back to a
//! savepoint. Nobody else writes meanwhile, so what was read of an id holds until the insert.

use std::sync::Arc;

use relaybus::store::{AppendBatch, AppendOutcome, Appended, NewEvent};
use relaybus::{Error, Result, event::EventType};
use sqlx::Row;
use sqlx::sqlite::SqliteConnection;

use super::args::{Binds, encode_id, json_list};
use super::connection::call::{Call, Outcome, first_row, run};
use super::inner::Inner;
use super::sql::{Frame, Sql};
use crate::statements::Statement;

/// Most events in one statement.
pub(super) const MAX_EVENTS_A_CALL: usize = 128;
/// The maximum size of an event's payload and headers together, in bytes: 256 MiB. SQLite's own limit is 1 GB.
pub const MAX_EVENT_BYTES: usize = 256 * 1024 * 1024;
/// What an append does, for messages.
pub(super) const STORING: &str = "store events";
/// Binds of one event.
const BINDS_AN_EVENT: usize = 13;

/// A piece of a batch that is written by one call.
enum Piece<'a> {
    /// Events whose ids are new.
    Fresh(&'a [NewEvent]),
    /// An event whose id may be known.
    Known(&'a NewEvent),
}

/// Splits a batch into calls, in its order.
fn pieces(events: &[NewEvent]) -> impl Iterator<Item = Piece<'_>> {
    events
        .chunk_by(|a, b| a.fresh_id && b.fresh_id)
        .flat_map(|group| {
            group.chunks(MAX_EVENTS_A_CALL).map(|chunk| match chunk {
                [event] if !event.fresh_id => Piece::Known(event),
                fresh => Piece::Fresh(fresh),
            })
        })
}

/// The error of a batch that came through a connection on which no transaction is open.
pub(super) fn without_transaction(batch: &AppendBatch) -> Error {
    let event_type = batch
        .events
        .first()
        .map_or("", |event| event.envelope.event_type.as_str());
    Error::TransactionRequired {
        message: format!(
            "cannot publish `{event_type}`, because the connection has no open transaction: begin one on it, or use `publish_detached`"
        ),
    }
}

/// Whether a batch is written by several calls of which one may be refused.
pub(super) fn may_be_refused_midway(batch: &AppendBatch) -> bool {
    batch.events.len() > 1 && batch.events.iter().any(|event| !event.fresh_id)
}

/// The calls that write a batch in a transaction of their own; not one that may be refused midway.
pub(super) fn calls_alone(sql: &Sql, batch: &AppendBatch) -> Vec<Call> {
    let pieces: Vec<Piece<'_>> = pieces(&batch.events).collect();
    let mut calls = Vec::with_capacity(pieces.len());
    for (index, piece) in pieces.iter().enumerate() {
        calls.push(call_of(sql, piece, batch, Frame::of(index, pieces.len())));
    }
    calls
}

impl Inner {
    /// Writes a batch in the transaction that is open on `connection`, as a whole or not at all.
    pub(super) async fn append_in(
        &self,
        connection: &mut SqliteConnection,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        if !may_be_refused_midway(batch) {
            return self.append_pieces(connection, batch).await;
        }
        let sql = &self.sql.fixed;
        self.run_in(connection, &sql.begin_batch).await?;
        let appended = self.append_pieces(connection, batch).await;
        if matches!(appended, Err(Error::EventIdConflict { .. })) {
            self.run_in(connection, &sql.undo_batch).await?;
        }
        if matches!(appended, Ok(_) | Err(Error::EventIdConflict { .. })) {
            self.run_in(connection, &sql.end_batch).await?;
        }
        appended
    }

    async fn run_in(&self, connection: &mut SqliteConnection, statement: &Statement) -> Result<()> {
        let ran = run(connection, Call::new(statement, Binds::default())).await;
        ran.map(drop).map_err(|error| self.error(STORING, error))
    }

    async fn append_pieces(
        &self,
        connection: &mut SqliteConnection,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        let mut appended = Appended::default();
        for piece in pieces(&batch.events) {
            let call = call_of(&self.sql, &piece, batch, Frame::Middle);
            let outcomes = run(connection, call)
                .await
                .map_err(|error| self.error(STORING, error))?;
            self.read_outcomes(&piece, &outcomes, &mut appended)?;
        }
        Ok(appended)
    }

    /// The outcomes of a batch that was written by [`calls_alone`].
    pub(super) fn outcomes_alone(
        &self,
        batch: &AppendBatch,
        answers: &[Vec<Outcome>],
    ) -> Result<Appended> {
        let mut appended = Appended::default();
        for (piece, outcomes) in pieces(&batch.events).zip(answers) {
            self.read_outcomes(&piece, outcomes, &mut appended)?;
        }
        Ok(appended)
    }

    fn read_outcomes(
        &self,
        piece: &Piece<'_>,
        outcomes: &[Outcome],
        appended: &mut Appended,
    ) -> Result<()> {
        let stored = |event: &NewEvent| AppendOutcome::Stored {
            deliveries: event.handlers.len(),
        };
        match piece {
            Piece::Fresh(events) => appended.outcomes.extend(events.iter().map(stored)),
            Piece::Known(event) => {
                appended.outcomes.push(match first_row(outcomes) {
                    None => stored(event),
                    Some(row) => {
                        let stored_type =
                            EventType::stored(self.column(row.try_get::<String, _>(1))?);
                        if let Some(conflict) = event.conflict_with(&stored_type) {
                            return Err(conflict);
                        }
                        let added: i64 = self.column(row.try_get(0))?;
                        AppendOutcome::Known {
                            added: usize::try_from(added).unwrap_or(0),
                        }
                    }
                });
            }
        }
        Ok(())
    }
}

fn call_of(sql: &Sql, piece: &Piece<'_>, batch: &AppendBatch, frame: Frame) -> Call {
    let now = batch.now.as_micros();
    let [begin, commit] = frame.parts();
    match piece {
        Piece::Fresh(events) => {
            let rows = events.len().next_power_of_two();
            let mut binds = Binds::with_capacity(rows * BINDS_AN_EVENT);
            let mut lists = HandlerLists::default();
            for event in *events {
                bind_event(&mut binds, &mut lists, event, now);
            }
            binds.fill((rows - events.len()) * BINDS_AN_EVENT);
            Call::new(
                &sql.shaped("append", &[begin, ("rows", rows), commit]),
                binds,
            )
        }
        Piece::Known(event) => {
            let mut binds = Binds::with_capacity(BINDS_AN_EVENT + 1);
            bind_event(&mut binds, &mut HandlerLists::default(), event, now);
            let others = event.other_names.iter().map(EventType::as_str);
            binds.push("other_names", json_list(others));
            Call::new(&sql.shaped("receive", &[begin, ("rows", 1), commit]), binds)
        }
    }
}

/// Remembers the JSON text of the last list of handlers: the events of a batch mostly share one.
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
    binds.push(
        "rows.source",
        (!envelope.source.is_empty()).then_some(&*envelope.source),
    );
    binds.push("rows.key", envelope.key.as_ref().map(|key| key.as_str()));
    let own = *envelope.correlation_id == *envelope.id.as_str();
    binds.push(
        "rows.correlation",
        (!own).then(|| encode_id(&envelope.correlation_id)),
    );
    binds.push(
        "rows.causation",
        envelope.causation_id.as_ref().map(|id| encode_id(id)),
    );
    binds.push("rows.payload", envelope.payload.as_str());
    binds.push("rows.headers", envelope.headers.as_json());
    binds.push("rows.handlers", lists.text(&event.handlers));
    binds.push("rows.due_at", event.due_at.as_micros());
    binds.push("rows.unordered", event.is_unordered.then_some(1_i64));
}
