//! Claims deliveries from the priority and tenant queues of the handlers that use scheduling. The dispatcher chooses
//! the queues and keeps their cursors.
//!
//! Such a claim completes deliveries, records the claim and is fenced like any other. It differs only in how it chooses
//! its rows.
//!
//! While the queue index is missing or invalid, all deliveries of a handler count as those of the default queue, and
//! are claimed in due order. Tenants' rate limits still apply, because the dispatcher reads the tenant from the event's
//! headers before it starts a delivery. Whenever a search finds a delivery, it also checks whether the index has become
//! usable.

use relaybus::__private::Escaped;
use relaybus::store::queues::{
    QueueClaim, QueueEntry, QueueId, QueueRead, QueueSearch, SEARCH_STEP,
};
use relaybus::store::{ClaimRequest, TurnRequest};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::result::{Completions, TurnResult};
use super::statement::read_picked;
use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::PostgresSession;
use crate::postgres::dispatch::scan::low_water_marks::{LowWaterMarks, NO_MARK};
use crate::postgres::encoding::args::{Binds, Time, bigint, int};
use crate::postgres::encoding::decode::{each_row, first_or_default};
use crate::postgres::error::TURN;
use crate::statements::Statement;

impl Sessions {
    pub(super) async fn send_queued(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Completions,
        claim: &ClaimRequest<'_>,
        queues: &QueueClaim,
    ) -> Result<TurnResult> {
        let index = session.index_of(&queues.handler).filter(|&index| {
            session.handlers[index].lanes.active().count() > 0
                && !session.paused.blocks(&queues.handler, None)
        });
        let Some(index) = index else {
            return self.send_without_claim(session, request, ended).await;
        };
        let has_index: bool = !session.unindexed.contains(&index);
        let reads = queues.reads.iter();
        let reads: Vec<&QueueRead> = reads
            .filter(|read| has_index || read.queue == QueueId::default())
            .collect();
        let names: Vec<&str> = reads.iter().map(|read| read.queue.as_str()).collect();
        let limits: Vec<i32> = reads.iter().map(|read| int(read.limit)).collect();
        let start: (Timestamp, i64) = (mark_of(session, index), 0);
        let cursors = reads
            .iter()
            .map(|read| read.after.map_or(start, |after| after.max(start)));
        let (times, ids): (Vec<Time>, Vec<i64>) =
            cursors.map(|(at, id)| (Time::from(at), id)).unzip();
        let binds = |session: &PostgresSession, binds: Binds| {
            let own = &session.handlers[index];
            let mut binds: Binds = binds
                .bind("late", ended.late.as_slice())
                .bind("limit", int(claim.limit))
                .bind("handler", own.id)
                .bind("mask", own.lanes.active().bytes())
                .bind("queues", names.as_slice())
                .bind("queue_rows", limits.as_slice())
                .bind("queue_at", times.as_slice())
                .bind("queue_id", ids.as_slice());
            if has_index {
                binds = binds.bind("skipped", queues.skipped_tenants.as_slice());
            }
            binds.bind("bytes", bigint(claim.bytes))
        };
        let statement: &Statement = match has_index {
            true => &self.db.sql.turn_queued,
            false => &self.db.sql.turn_unindexed,
        };
        let sent = self.send_turn(session, request, ended, statement, binds);
        let (summary, rows) = sent.await?;
        let (mut picked, unreadable) = read_picked(session, rows)?;
        for one in &mut picked {
            let read = usize::try_from(one.run - 1)
                .ok()
                .and_then(|at| reads.get(at));
            one.claimed.queue = read.map(|read| read.queue.clone());
            // In a claim from queues, the column `run` holds the queue's position in `reads`, counted from 1. The
            // caller would group deliveries with equal `run` into one run, but deliveries without a key are
            // independent. So give each delivery a unique value.
            one.run = one.id;
        }
        Ok(TurnResult {
            summary,
            picked,
            unreadable,
            ..TurnResult::default()
        })
    }

    pub(super) async fn search_queues(
        &self,
        session: &mut PostgresSession,
        search: &QueueSearch,
        now: Timestamp,
    ) -> Result<Vec<QueueEntry>> {
        let Some(index) = session.index_of(&search.handler) else {
            return Ok(Vec::new());
        };
        let (handler, mark): (i16, Timestamp) =
            (session.handlers[index].id, mark_of(session, index));
        let binds = || {
            Binds::default()
                .bind("handler", handler)
                .bind("limit", int(SEARCH_STEP))
                .bind("mark", Time::from(mark))
        };
        // Avoid `first_of_queues` if possible: its index lookup in each queue steps over the dead index entries that
        // vacuum has not removed yet. Read the handler's oldest due deliveries first. If there are fewer than
        // `SEARCH_STEP`, no due delivery was left out, so the result shows every queue that is due.
        if search.after.is_none() || mark != NO_MARK {
            let binds: Binds = binds().bind("now", Time::from(now));
            let rows: Vec<PgRow> = session
                .query(TURN, &self.db.sql.oldest_queued, binds)
                .await?;
            let mut entries: Vec<QueueEntry> = entries(session, index, &rows, now)?;
            let Some(after) = &search.after else {
                return Ok(entries);
            };
            if entries.len() < SEARCH_STEP {
                entries.retain(|entry| entry.queue > *after);
                entries.sort_by(|one, other| one.queue.cmp(&other.queue));
                entries.dedup_by(|one, other| one.queue == other.queue);
                return Ok(entries);
            }
        }
        let binds: Binds = binds().bind("after", search.after.as_ref().map(QueueId::as_str));
        let rows: Vec<PgRow> = session
            .query(TURN, &self.db.sql.first_of_queues, binds)
            .await?;
        entries(session, index, &rows, now)
    }
}

/// Parses the result of a search for the non-empty scheduling queues of the handler at `index`. The third column says
/// whether the database index on queues is valid. If it is not, the session records that, and only the default queue is
/// returned.
fn entries(
    session: &mut PostgresSession,
    index: usize,
    rows: &[PgRow],
    now: Timestamp,
) -> Result<Vec<QueueEntry>> {
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    if first_or_default::<bool>(TURN, rows, 2)? {
        session.unindexed.remove(&index);
        return each_row(TURN, rows, entry);
    }
    if session.unindexed.insert(index) {
        tracing::warn!(
            handler = %Escaped(&session.handlers[index].name),
            "the index for scheduling is missing or invalid, so this worker ignores priorities and tenants until it is built: run `relaybus setup` as the owner of the tables"
        );
    }
    Ok(vec![QueueEntry::new(QueueId::default(), now)])
}

/// Returns the low-water mark of the handler at `index`: no delivery in its queues is due before this time.
fn mark_of(session: &PostgresSession, index: usize) -> Timestamp {
    let of = |marks: &LowWaterMarks| marks.of(session.handlers[index].id);
    let mark = session.vacuum.marks.as_ref().and_then(of);
    mark.map_or(NO_MARK, |mark| mark.unkeyed)
}

fn entry(row: &PgRow) -> sqlx::Result<QueueEntry> {
    let due_at: Time = row.try_get_unchecked(1)?;
    let queue = QueueId::stored(row.try_get(0)?);
    Ok(QueueEntry::new(queue, due_at.into()))
}
