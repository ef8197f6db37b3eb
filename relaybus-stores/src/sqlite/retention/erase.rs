//! Erases the payloads of finished events.
//!
//! Invariant: an event with a pending or processing delivery keeps its payload.
//!
//! The events are selected without the write lock, so an event can gain a delivery between its selection and its
//! erasure. Adding or reassigning a delivery changes the event's list of handlers, so the erasing `UPDATE` skips an
//! event whose list has changed.
//!
//! A concurrent requeue does not change that list. If the caller erases events with dead letters too, the requeued
//! delivery can therefore lose its payload, as if the requeue had come just after the erasure.

use relaybus::Result;
use relaybus::event::EventId;
use relaybus::store::operate::Page;
use relaybus::store::{ERASED_HEADERS, ERASED_PAYLOAD, EraseRequest};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Retention;
use crate::sqlite::connection::call::{Call, Outcome, changes};
use crate::sqlite::encoding::args::{Binds, decode_id, id_list, integer};
use crate::sqlite::sql::Sql;

/// The number of events that `unerased_events` scans per page.
const PAGE: usize = 2_000;
/// The number of events that one transaction erases.
const TRANSACTION: usize = 128;

impl Retention {
    pub(crate) async fn erase(&self, request: &EraseRequest<'_>) -> Result<u64> {
        let of_events = || {
            Binds::default()
                .with("ids", id_list(request.events.iter()))
                .with("headers", ERASED_HEADERS)
        };
        let binds = of_events().with("keeps_dead", request.keeps_dead);
        let (connections, sql) = (&self.db.connections, &self.db.sql.fixed);
        let finished: Vec<(i64, String)> = connections.read_as(&sql.finished_events, binds).await?;
        let mut erased: u64 = 0;
        for events in finished.chunks(TRANSACTION) {
            let mut calls: Vec<Call> = Vec::with_capacity(events.len());
            for (seq, handlers) in events {
                let binds = Binds::default()
                    .with("payload", ERASED_PAYLOAD)
                    .with("headers", ERASED_HEADERS)
                    .with("seq", *seq)
                    .with("handlers", handlers.as_str());
                calls.push(Call::new(&sql.erase_event, binds));
            }
            let results = self.overwrite("erase payloads", calls).await?;
            erased += results
                .iter()
                .map(|outcomes| changes(outcomes, 0))
                .sum::<u64>();
        }
        if request.clears_errors {
            let call = Call::new(&sql.clear_errors, of_events());
            self.overwrite("erase errors", vec![call]).await?;
        }
        Ok(erased)
    }

    /// Runs `calls` in a transaction that also overwrites the pages that it frees, and returns the results of each.
    async fn overwrite(&self, what: &str, mut calls: Vec<Call>) -> Result<Vec<Vec<Outcome>>> {
        calls.insert(0, secure_delete(&self.db.sql, true));
        calls.push(secure_delete(&self.db.sql, false));
        let mut results = self.db.connections.write_together(what, calls).await?;
        results.pop();
        Ok(results.split_off(1))
    }

    pub(crate) async fn unerased_page(&self, after: Option<&str>) -> Result<Page<EventId>> {
        let after: i64 = after.and_then(|text| text.parse().ok()).unwrap_or(0);
        let binds = Binds::default()
            .with("headers", ERASED_HEADERS)
            .with("after", after)
            .with("limit", integer(PAGE));
        let read = |row: &SqliteRow| {
            let is_left_out: bool = row.try_get(2)?;
            let id = if is_left_out {
                None
            } else {
                decode_id(row.try_get(1)?)
            };
            Ok((row.try_get(0)?, id.map(EventId::stored)))
        };
        let found = (self.db.connections).read_all(&self.db.sql.fixed.unerased_events, binds, read);
        let found: Vec<(i64, Option<EventId>)> = found.await?;
        let next = found.get(PAGE - 1).map(|(seq, _)| seq.to_string());
        let items = found.into_iter().filter_map(|(_, id)| id).collect();
        Ok(Page { items, next })
    }
}

/// Sets whether a connection also overwrites the pages that it frees.
pub(crate) fn secure_delete(sql: &Sql, is_on: bool) -> Call {
    let statements = [&sql.fixed.secure_delete_fast, &sql.fixed.secure_delete_on];
    Call::new(statements[usize::from(is_on)], Binds::default())
}
