//! One transaction of an admin action: read the audit log entry, apply the changes, and update the entry.

use std::ops::Range;

use relaybus::store::operate::{Change, Delivery, ErrorId, Record, Step};
use relaybus::store::{ERASED_HEADERS, StoreTransaction, TransactionOptions};
use relaybus::{Result, clock::Timestamp, event::EventId, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::hand_over::hand_over;
use super::pauses::{pause_binds, target_binds};
use super::rows::dead_binds;
use super::{Operator, parked};
use crate::sqlite::connection::call::{Call, changes, first_row, run};
use crate::sqlite::encoding::args::{Binds, encode_id, id_list, integer};
use crate::sqlite::retention::purge::Deletes;

pub(super) async fn apply(store: &Operator, step: &Step) -> Result<Record> {
    store.db.connections.recheck_file()?;
    let sql = &store.db.sql.operate;
    let failed = |error| store.db.connections.error("apply an admin action", error);
    let (mut deletes, mut options) = (Deletes::default(), TransactionOptions::default());
    for &(ref change, now) in &step.changes {
        options.erases |= matches!(change, Change::Discard(_) | Change::DiscardPending(_));
        match change {
            // Some changes need work before the transaction begins. A purge selects its rows without the write lock. A
            // hand-over or a discard first finishes the takeover of ended sessions, in separate transactions.
            Change::Purge(request) => {
                deletes = store.retention.deletes_of_step(step, request).await?
            }
            Change::HandOver { .. } | Change::DiscardPending(_) => {
                store.sessions.take_over_ended(now).await?
            }
            _ => {}
        }
    }
    let mut transaction = store.transactions.begin(&options).await?;
    if !step.is_recorded() {
        change(store, &mut transaction, step, &mut deletes)
            .await
            .map_err(failed)?;
        transaction.commit().await?;
        store.db.wakeups.watchers().wake();
        return Ok(Record::default());
    }
    let plan = Binds::default().with("plan", step.plan.as_str());
    let before = record_of(&mut transaction, Call::new(&sql.take_record, plan));
    let before = before.await.map_err(failed)?;
    if !step.follows(&before) {
        transaction.rollback().await?;
        return Ok(before);
    }
    let changed = change(store, &mut transaction, step, &mut deletes).await;
    let (affected, has_more) = changed.map_err(failed)?;
    let binds = Binds::default()
        .with("hits", integer(affected))
        .with("finished", step.is_last && !has_more)
        .with("body", step.body.as_str())
        .with("plan", step.plan.as_str());
    let after = record_of(&mut transaction, Call::new(&sql.record_step, binds));
    let after = after.await.map_err(failed)?;
    transaction.commit().await?;
    store.retention.advance_purge_cursor(&deletes);
    if let [(Change::EndSession(_), now)] = step.changes[..] {
        store.sessions.take_over_ended(now).await?;
    }
    store.db.wakeups.watchers().wake();
    Ok(after)
}

/// Returns the number of affected rows, and whether work is left for another step.
async fn change(
    store: &Operator,
    connection: &mut SqliteConnection,
    step: &Step,
    deletes: &mut Deletes,
) -> sqlx::Result<(u64, bool)> {
    let sql = &store.db.sql.operate;
    let (mut affected, mut has_more): (u64, bool) = (0, deletes.more);
    for &(ref change, now) in &step.changes {
        // The SQL scripts that apply this change, and the positions of the statements in each script whose changed rows
        // add to `affected`.
        let (calls, counted): (Vec<Call>, Range<usize>) = match change {
            Change::Requeue(letters) => {
                let binds = dead_binds(letters.iter().map(|(dead, due_at)| (dead, *due_at)));
                let dead = letters.iter().map(|(dead, _)| dead);
                parked::release(store, connection, dead.collect()).await?;
                (vec![Call::new(&sql.requeue_dead, binds)], 1..2)
            }
            Change::Discard(letters) => {
                let binds = dead_binds(letters.iter().map(|dead| (dead, now)));
                parked::release(store, connection, letters.iter().collect()).await?;
                (vec![Call::new(&sql.discard, binds)], 1..2)
            }
            Change::DiscardPending(deliveries) => {
                let call = |one| Call::new(&sql.discard_pending, with_key(pending_binds(one), one));
                (deliveries.iter().map(call).collect(), 1..3)
            }
            Change::RunNow(delivery) => {
                let binds = pending_binds(delivery).with("now", now.as_micros());
                (vec![Call::new(&sql.run_now, binds)], 0..2)
            }
            Change::GiveUp(delivery, error, parks) => {
                let give_up = [&sql.give_up, &sql.give_up_parking][usize::from(*parks)];
                let binds = pending_binds(delivery)
                    .with("now", now.as_micros())
                    .with("error", error)
                    .with("error_id", ErrorId::of(delivery.id.handler(), error).0);
                (vec![Call::new(give_up, with_key(binds, delivery))], 0..1)
            }
            Change::Deliver(handler, events) => {
                let binds = deliver_binds(handler, events, now);
                (vec![Call::new(&sql.deliver, binds)], 1..2)
            }
            Change::DeliverAgain(handler, events) => {
                let binds = deliver_binds(handler, events, now);
                (vec![Call::new(&sql.deliver_again, binds)], 0..1)
            }
            Change::Pause(pause) => (vec![Call::new(&sql.pause, pause_binds(pause))], 0..1),
            Change::Resume(target) | Change::EndPause(target) => {
                let resume = Call::new(
                    &sql.resume,
                    target_binds(target).with("actor", change.only_pause_of()),
                );
                let mut ended: u64 = changes(&run(connection, resume).await?, 0);
                if let Some(handler) = change.ends_rate_limits_of() {
                    ended += store.end_rate_limits(connection, handler).await?;
                }
                affected += ended.min(1);
                continue;
            }
            Change::EndSession(owner) => {
                let binds = Binds::default().with("owner", owner);
                (vec![Call::new(&sql.end_session, binds)], 0..1)
            }
            Change::HandOver { from, to, limit } => {
                let moved = hand_over(store, connection, from, to, *limit as u64).await?;
                has_more |= moved != Some(0);
                affected += moved.unwrap_or(0);
                continue;
            }
            Change::Purge(_) => (std::mem::take(&mut deletes.calls), 0..1),
        };
        for call in calls {
            let outcomes = run(connection, call).await?;
            affected += counted.clone().map(|i| changes(&outcomes, i)).sum::<u64>();
        }
    }
    Ok((affected, has_more))
}

fn deliver_binds(handler: &HandlerId, events: &[EventId], now: Timestamp) -> Binds {
    Binds::default()
        .with("to", handler.as_str())
        .with("now", now.as_micros())
        .with("ids", id_list(events.iter()))
        .with("erased", ERASED_HEADERS)
}

fn pending_binds(delivery: &Delivery) -> Binds {
    Binds::default()
        .with("handler", delivery.id.handler().as_str())
        .with("id", encode_id(delivery.id.event_id().as_str()))
        .with("due_at", delivery.due_at.as_micros())
        .with("seq", delivery.position)
        .with("claims", delivery.claims)
        .with("key", delivery.key.as_ref().map(|key| key.as_str()))
}

/// Binds the delivery's handler and ordering key. After removing the delivery, the statement uses them to make the
/// key's earliest remaining delivery its head.
fn with_key(binds: Binds, delivery: &Delivery) -> Binds {
    binds
        .with("keys.handler", delivery.id.handler().as_str())
        .with("keys.key", delivery.key.as_ref().map(|key| key.as_str()))
}

pub(super) async fn records(
    store: &Operator,
    before: Option<u64>,
    limit: usize,
) -> Result<Vec<Record>> {
    let binds = Binds::default()
        .with("before", before.map_or(i64::MAX, integer))
        .with("limit", integer(limit));
    store
        .fetch(&store.db.sql.operate.records, binds, record)
        .await
}

pub(super) async fn unfinished_records(store: &Operator) -> Result<Vec<Record>> {
    let statement = &store.db.sql.operate.unfinished_records;
    store.fetch(statement, Binds::default(), record).await
}

async fn record_of(connection: &mut SqliteConnection, call: Call) -> sqlx::Result<Record> {
    let outcomes = run(connection, call).await?;
    record(first_row(&outcomes).ok_or(sqlx::Error::RowNotFound)?)
}

fn record(row: &SqliteRow) -> sqlx::Result<Record> {
    Ok(Record {
        number: row.try_get(0)?,
        body: row.try_get(1)?,
        steps: row.try_get(2)?,
        count: row.try_get(3)?,
        is_finished: row.try_get(4)?,
    })
}
