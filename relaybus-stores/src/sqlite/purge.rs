//! Deleting what is past its retention.
//!
//! Invariant: an event is deleted only when no delivery of it is left, its last completion is past
//! the cut, and nothing was added to it since that was read. The newest event is never deleted, so
//! that its number is not used again.
//!
//! Candidates and what still needs them are read outside the lock, a range of numbers at a time;
//! the deletes name each event by its number and the `handlers` that were read. Whoever adds a
//! delivery to an old event changes `handlers`, and requeueing only moves a delivery that was
//! counted, so nothing that came in between is missed.
//!
//! A completion is recorded only when it came later than [`SLACK`] after its event.
//! Without a record the retention counts from creation plus the slack: never too early,
//! at most the slack late.
//!
//! Events are numbered in the order of their times, unless the clock was set back. After a whole range of recent events,
//! the regular purge therefore only samples the rest. A few old events between two samples wait until their neighbours
//! expire. An operator's purge reads every event.

use std::sync::atomic::Ordering;
use std::time::Duration;

use relaybus::store::operate::Step;
use relaybus::store::{PurgeRequest, Purged};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::args::{Binds, integer};
use super::connection::call::{Call, Outcome, changes};
use super::inner::Inner;

/// Completions within this time of their event are not recorded.
pub(super) const SLACK: Duration = Duration::from_secs(60);
/// Rows that one call deletes.
const ROWS_A_CALL: usize = 128;
/// Most rows of an operator's step, which is one transaction.
const ROWS_A_STEP: usize = 500;
/// Most rows of one purge call.
const MAX_ROWS: usize = 10_000;

/// The latest creation of an event whose completion now is late.
pub(super) fn latest_creation(now: Timestamp) -> i64 {
    now.before(SLACK).as_micros()
}

/// Deletes that were chosen outside the lock. Each checks again what it was chosen for.
#[derive(Debug, Default)]
pub(super) struct Deletes {
    /// The first statement of each deletes one dead letter or event.
    pub(super) calls: Vec<Call>,
    pub(super) more: bool,
    /// Where the next purge goes on once these are committed.
    cursor: Option<i64>,
    /// Whether the whole range was stored after the cutoff.
    is_recent: bool,
}

impl Inner {
    pub(super) async fn purge(&self, request: &PurgeRequest) -> Result<Purged> {
        let mut purged = Purged::default();
        let limit = request.limit.min(MAX_ROWS);
        if limit == 0 {
            return Ok(purged);
        }
        if let Some(before) = request.dead_before {
            let deletes = self.old_dead(before, limit).await?;
            purged.more = deletes.more;
            for outcomes in self.delete(deletes).await? {
                purged.dead += changes(&outcomes, 0);
            }
        }
        let left = limit - usize::try_from(purged.dead).unwrap_or(limit).min(limit);
        match request.completed_before {
            Some(before) if left > 0 => {
                let mut deletes = self.old_events(before, left).await?;
                if let Some(after) = deletes.cursor.filter(|_| deletes.more && deletes.is_recent) {
                    deletes.cursor = Some(self.skip_recent(after, before).await?);
                }
                purged.more |= deletes.more;
                for outcomes in self.delete(deletes).await? {
                    purged.events += changes(&outcomes, 0);
                    purged.records += changes(&outcomes, 2);
                }
            }
            Some(_) => purged.more = true,
            None => {}
        }
        Ok(purged)
    }

    /// What one step of an operator's purge deletes: dead letters while there are any, then events.
    /// Only when the former are gone can it be read which events they have let go.
    pub(super) async fn deletes_of_step(
        &self,
        step: &Step,
        request: &PurgeRequest,
    ) -> Result<Deletes> {
        if step.steps_before == 0 {
            self.purge_cursor.store(0, Ordering::Relaxed);
        }
        let limit = request.limit.min(ROWS_A_STEP);
        let mut deletes = Deletes::default();
        if limit == 0 {
            return Ok(deletes);
        }
        if let Some(before) = request.dead_before {
            deletes = self.old_dead(before, limit).await?;
        }
        match request.completed_before {
            Some(before) if deletes.calls.is_empty() => self.old_events(before, limit).await,
            Some(_) => Ok(Deletes {
                more: true,
                ..deletes
            }),
            None => Ok(deletes),
        }
    }

    /// The deletes were committed.
    pub(super) fn go_on_behind(&self, deletes: &Deletes) {
        if let Some(cursor) = deletes.cursor {
            self.purge_cursor.store(cursor, Ordering::Relaxed);
        }
    }

    async fn old_dead(&self, before: Timestamp, limit: usize) -> Result<Deletes> {
        let binds = Binds::default()
            .with("before", before.as_micros())
            .with("limit", integer(limit));
        let read = |row: &SqliteRow| Ok((row.try_get(0)?, row.try_get(1)?));
        let dead: Vec<(i64, String)> = self
            .read_all(&self.sql.fixed.purge_old_dead, binds, read)
            .await?;
        let (mut calls, more) = (Vec::with_capacity(dead.len()), dead.len() >= limit);
        for (seq, handler) in dead {
            let binds = Binds::default()
                .with("seq", seq)
                .with("handler", handler)
                .with("before", before.as_micros());
            calls.push(Call::new(&self.sql.fixed.purge_dead, binds));
        }
        Ok(Deletes {
            calls,
            more,
            ..Deletes::default()
        })
    }

    async fn old_events(&self, before: Timestamp, limit: usize) -> Result<Deletes> {
        let after = self.purge_cursor.load(Ordering::Relaxed);
        let binds = Binds::default()
            .with("before", before.as_micros())
            .with("slack", integer(SLACK.as_micros()))
            .with("after", after)
            .with("limit", integer(limit));
        let read =
            |row: &SqliteRow| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get_unchecked(2)?));
        let range: Vec<(i64, Option<String>, bool)> = self
            .read_all(&self.sql.fixed.purge_candidates, binds, read)
            .await?;
        let mut deletes: Deletes = Deletes {
            calls: Vec::new(),
            more: range.len() >= limit,
            // After the last range, the next call begins again.
            cursor: Some(range.get(limit - 1).map_or(0, |last| last.0)),
            is_recent: true,
        };
        for (seq, handlers, is_recent) in range {
            deletes.is_recent &= is_recent;
            if let Some(handlers) = handlers {
                let binds = Binds::default().with("seq", seq).with("handlers", handlers);
                deletes
                    .calls
                    .push(Call::new(&self.sql.fixed.purge_event, binds));
            }
        }
        Ok(deletes)
    }

    async fn skip_recent(&self, after: i64, before: Timestamp) -> Result<i64> {
        let binds = Binds::default()
            .with("after", after)
            .with("before", before.as_micros());
        let last = self.read_all(&self.sql.fixed.purge_skip_recent, binds, |row| {
            row.try_get(0)
        });
        Ok(last.await?.pop().unwrap_or(after))
    }

    /// Runs deletes in transactions of [`ROWS_A_CALL`].
    async fn delete(&self, mut deletes: Deletes) -> Result<Vec<Vec<Outcome>>> {
        let mut answers = Vec::with_capacity(deletes.calls.len());
        let mut calls = std::mem::take(&mut deletes.calls).into_iter().peekable();
        while calls.peek().is_some() {
            let some: Vec<Call> = calls.by_ref().take(ROWS_A_CALL).collect();
            answers.extend(self.write_together("purge", some).await?);
        }
        self.go_on_behind(&deletes);
        Ok(answers)
    }
}
