//! Deletes events and dead letters whose retention period has passed.
//!
//! Invariant: an event is deleted only if it has no unfinished delivery or dead letter, its last completion is before
//! the cutoff, and no delivery was added since those facts were read. The newest event is never deleted, so that its
//! sequence number is not reused.
//!
//! Candidates are selected without the write lock, one range of sequence numbers at a time. Each delete therefore
//! requires that the event's column `handlers`, its list of handlers, has not changed since the selection. Adding a
//! delivery to an old event changes that list, so the delete skips the event. A concurrent requeue is harmless, because
//! an event with a dead letter is not a candidate.
//!
//! To save a write, the time of a completion is recorded only if it is more than [`SLACK`] after the event was stored.
//! Without that record, retention counts from the event's creation plus `SLACK`. An event is therefore never deleted
//! too early, and at most `SLACK` too late.
//!
//! Events are numbered in the order of their times, unless the clock was set back. Once a whole range is too recent to
//! delete, the automatic purge therefore checks only a sample of the later events. A few old events between two samples
//! wait until their neighbours expire. An operator's purge reads every event.

use std::sync::atomic::Ordering;
use std::time::Duration;

use relaybus::store::operate::Step;
use relaybus::store::{PurgeRequest, Purged};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Retention;
use crate::sqlite::connection::call::{Call, Outcome, changes};
use crate::sqlite::encoding::args::{Binds, integer};

/// Retention counts from an event's last completion. To save a write, the store does not record a completion that comes
/// within `SLACK` after the event was stored. Without a record, the purge assumes that the event was completed `SLACK`
/// after it was stored.
pub(crate) const SLACK: Duration = Duration::from_secs(60);
/// The maximum number of events or dead letters that a regular purge deletes in one transaction.
const ROWS_PER_TRANSACTION: usize = 128;
/// The maximum number of rows in one step of an operator's purge. Each step is one transaction.
const ROWS_PER_STEP: usize = 500;
/// The upper bound for the row limit of one [`PurgeRequest`].
const MAX_ROWS: usize = 10_000;

/// Returns `now` minus [`SLACK`]. Retention counts from an event's last completion, but to save a write, a completion
/// at `now` is recorded only if its event was stored before the returned time.
pub(crate) fn late_completion_threshold(now: Timestamp) -> i64 {
    now.before(SLACK).as_micros()
}

/// Delete statements for rows that were selected without the write lock. Each one checks that its row still qualifies.
#[derive(Debug, Default)]
pub(crate) struct Deletes {
    /// One SQL script per dead letter, or per [`ROWS_PER_TRANSACTION`] events. Its first statement deletes those rows.
    pub(crate) calls: Vec<Call>,
    pub(crate) more: bool,
    /// The event sequence number after which the next purge continues, once these deletes are committed.
    cursor: Option<i64>,
    /// Whether every scanned event is too recent to delete. Later events are normally newer still, so the purge may
    /// then sample them instead of reading each one.
    is_recent: bool,
}

impl Retention {
    pub(crate) async fn purge_once(&self, request: &PurgeRequest) -> Result<Purged> {
        let mut purged = Purged::default();
        let limit = request.limit.min(MAX_ROWS);
        if limit == 0 {
            return Ok(purged);
        }
        if let Some(before) = request.dead_before {
            let deletes = self.old_dead(before, limit).await?;
            purged.more = deletes.more;
            for outcomes in self.delete(deletes, ROWS_PER_TRANSACTION).await? {
                purged.dead += changes(&outcomes, 0);
            }
        }
        let left = limit - usize::try_from(purged.dead).unwrap_or(limit).min(limit);
        match request.completed_before {
            Some(before) if left > 0 => {
                let mut deletes = self
                    .old_events(before, request.spares_waiting, left)
                    .await?;
                if let Some(after) = deletes.cursor.filter(|_| deletes.more && deletes.is_recent) {
                    deletes.cursor = Some(self.skip_recent(after, before).await?);
                }
                purged.more |= deletes.more;
                for outcomes in self.delete(deletes, 1).await? {
                    purged.events += changes(&outcomes, 0);
                    purged.records += changes(&outcomes, 2);
                }
            }
            Some(_) => purged.more = true,
            None => {}
        }
        Ok(purged)
    }

    /// Selects the rows for one step of an operator's purge: dead letters while any are left, and then events. Dead
    /// letters go first, because an event qualifies only after its dead letters are deleted.
    pub(crate) async fn deletes_of_step(
        &self,
        step: &Step,
        request: &PurgeRequest,
    ) -> Result<Deletes> {
        if step.steps_before == 0 {
            self.purge_cursor.store(0, Ordering::Relaxed);
        }
        let limit = request.limit.min(ROWS_PER_STEP);
        let mut deletes = Deletes::default();
        if limit == 0 {
            return Ok(deletes);
        }
        if let Some(before) = request.dead_before {
            deletes = self.old_dead(before, limit).await?;
        }
        match request.completed_before {
            Some(before) if deletes.calls.is_empty() => {
                self.old_events(before, request.spares_waiting, limit).await
            }
            Some(_) => Ok(Deletes {
                more: true,
                ..deletes
            }),
            None => Ok(deletes),
        }
    }

    /// Advances the purge's scan position. Call this after `deletes` have been committed.
    pub(crate) fn advance_purge_cursor(&self, deletes: &Deletes) {
        if let Some(cursor) = deletes.cursor {
            self.purge_cursor.store(cursor, Ordering::Relaxed);
        }
    }

    async fn old_dead(&self, before: Timestamp, limit: usize) -> Result<Deletes> {
        let binds = Binds::default()
            .with("before", before.as_micros())
            .with("limit", integer(limit));
        let statement = &self.db.sql.fixed.purge_old_dead;
        let dead: Vec<(i64, String, i64)> = self.db.connections.read_as(statement, binds).await?;
        let (mut calls, more) = (Vec::with_capacity(dead.len()), dead.len() >= limit);
        for (seq, handler, claims) in dead {
            let binds = Binds::default()
                .with("seq", seq)
                .with("handler", handler)
                .with("claims", claims)
                .with("before", before.as_micros());
            calls.push(Call::new(&self.db.sql.fixed.purge_dead, binds));
        }
        Ok(Deletes {
            calls,
            more,
            ..Deletes::default()
        })
    }

    async fn old_events(
        &self,
        before: Timestamp,
        spares_waiting: bool,
        limit: usize,
    ) -> Result<Deletes> {
        let after = self.purge_cursor.load(Ordering::Relaxed);
        let binds = Binds::default()
            .with("before", before.as_micros())
            .with("slack", integer(SLACK.as_micros()))
            .with("after", after)
            .with("limit", integer(limit));
        let read =
            |row: &SqliteRow| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get_unchecked(2)?));
        let range: Vec<(i64, Option<String>, bool)> = self
            .db
            .connections
            .read_all(&self.db.sql.fixed.purge_candidates, binds, read)
            .await?;
        let old = range
            .iter()
            .filter_map(|(seq, handlers, _)| Some((*seq, handlers.as_deref()?)))
            .filter(|(_, handlers)| !(spares_waiting && *handlers == "[]"));
        let call = |some: &[(i64, &str)]| {
            let events = some
                .iter()
                .map(|&(seq, handlers)| (seq.to_string(), handlers.into()));
            let events = serde_json::Value::Object(events.collect()).to_string();
            Call::new(
                &self.db.sql.fixed.purge_events,
                Binds::default().with("events", events),
            )
        };
        Ok(Deletes {
            calls: Vec::from_iter(old)
                .chunks(ROWS_PER_TRANSACTION)
                .map(call)
                .collect(),
            more: range.len() >= limit,
            // At the end of the table, reset the position to 0, so that the next purge starts over.
            cursor: Some(range.get(limit - 1).map_or(0, |last| last.0)),
            is_recent: range.iter().all(|(_, _, is_recent)| *is_recent),
        })
    }

    async fn skip_recent(&self, after: i64, before: Timestamp) -> Result<i64> {
        let binds = Binds::default()
            .with("after", after)
            .with("before", before.as_micros());
        let statement = &self.db.sql.fixed.purge_skip_recent;
        let last = self.db.connections.read_as(statement, binds).await?.pop();
        Ok(last.map_or(after, |(seq,)| seq))
    }

    /// Runs the deletes in transactions of up to `together` calls, then advances the purge's scan position.
    async fn delete(&self, mut deletes: Deletes, together: usize) -> Result<Vec<Vec<Outcome>>> {
        let mut results = Vec::with_capacity(deletes.calls.len());
        let mut calls = std::mem::take(&mut deletes.calls).into_iter().peekable();
        while calls.peek().is_some() {
            let some: Vec<Call> = calls.by_ref().take(together).collect();
            results.extend(self.db.connections.write_together("purge", some).await?);
        }
        self.advance_purge_cursor(&deletes);
        Ok(results)
    }
}
