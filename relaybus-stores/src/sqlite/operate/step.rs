//! One transaction of an action: take its record, make the change, count it.

use relaybus::store::operate::{Change, Delivery, ErrorId, Record, Step};
use relaybus::store::subscriptions::SubscriptionChange;
use relaybus::store::{StoreTransaction, TransactionOptions};
use relaybus::{Result, clock::Timestamp, event::EventId, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::cursor::hex;
use super::hand_over::hand_over;
use super::parked;
use super::pauses::{pause_binds, target_binds};
use super::rows::dead_binds;
use crate::rejections::unknown_change;
use crate::sqlite::args::{Binds, encode_id, integer, json_array};
use crate::sqlite::connection::call::{Call, changes, first_row, run};
use crate::sqlite::inner::Inner;
use crate::sqlite::purge::Deletes;
use crate::step_work::Work;

/// What a change did.
struct Changed {
    hits: u64,
    has_more: bool,
}

pub(super) async fn step(store: &Inner, step: &Step, work: Work<'_>) -> Result<Record> {
    store.recheck_file()?;
    let sql = &store.sql.operate;
    let failed = |error| store.error("apply an admin action", error);
    // Choosing them reads all that is unfinished, so it comes before the lock.
    let mut deletes = match &step.change {
        Change::Purge(request) => store.deletes_of_step(step, request).await?,
        _ => Deletes::default(),
    };
    if let Change::HandOver { from, .. } = &step.change {
        store.take_over_ended(from, step.now).await?;
    }
    let mut transaction = store.begin(&TransactionOptions::default()).await?;
    let plan = Binds::default().with("plan", step.plan.as_str());
    let before = record_of(&mut transaction, Call::new(&sql.take_record, plan));
    let before = before.await.map_err(failed)?;
    if before.is_finished || before.steps != step.steps_before {
        transaction.rollback().await?;
        return Ok(before);
    }
    let changed = match work {
        Work::Own => {
            change(
                store,
                &mut transaction,
                &step.change,
                step.now,
                &mut deletes,
            )
            .await
        }
        Work::Each(changes) => change_each(store, &mut transaction, changes).await,
        Work::Subscription(SubscriptionChange::Deliver(handler, events)) => {
            deliver(store, &mut transaction, handler, events, step.now).await
        }
        Work::Subscription(SubscriptionChange::DiscardPending(deliveries)) => {
            discard_pending(store, &mut transaction, deliveries).await
        }
        Work::Subscription(_) => return Err(unknown_change()),
    };
    let changed = changed.map_err(failed)?;
    let binds = Binds::default()
        .with("hits", integer(changed.hits))
        .with("finished", step.is_last && !changed.has_more)
        .with("body", step.body.as_str())
        .with("plan", step.plan.as_str());
    let after = record_of(&mut transaction, Call::new(&sql.record_step, binds));
    let after = after.await.map_err(failed)?;
    transaction.commit().await?;
    store.go_on_behind(&deletes);
    store.watchers.wake();
    Ok(after)
}

async fn change_each(
    store: &Inner,
    connection: &mut SqliteConnection,
    changes: &[(Change, Timestamp)],
) -> sqlx::Result<Changed> {
    let mut hits: u64 = 0;
    for (one, at) in changes {
        hits += change(store, connection, one, *at, &mut Deletes::default())
            .await?
            .hits;
    }
    Ok(Changed {
        hits,
        has_more: false,
    })
}

async fn change(
    store: &Inner,
    connection: &mut SqliteConnection,
    change: &Change,
    now: Timestamp,
    deletes: &mut Deletes,
) -> sqlx::Result<Changed> {
    let sql = &store.sql.operate;
    parked::release(store, connection, change).await?;
    // A text, and the places of those of its statements whose rows are the hits.
    let (statement, binds, telling) = match change {
        Change::Requeue(dead) => {
            let rows = dead.iter().map(|(dead, due_at)| (dead, *due_at));
            (&sql.requeue_dead, dead_binds(rows), 1..2)
        }
        Change::Discard(dead) => {
            let rows = dead.iter().map(|dead| (dead, now));
            (&sql.discard, dead_binds(rows), 0..1)
        }
        Change::RunNow(delivery) => (&sql.run_now, pending_binds(delivery, now), 0..2),
        Change::GiveUp(delivery, error) => {
            let binds = pending_binds(delivery, now)
                .with("error", error.as_str())
                .with("error_id", ErrorId::of(delivery.id.handler(), error).0)
                .with("keys.handler", delivery.id.handler().as_str())
                .with("keys.key", delivery.key.as_ref().map(|key| key.as_str()));
            (&sql.give_up, binds, 0..1)
        }
        Change::Deliver(id) => {
            let event = std::slice::from_ref(id.event_id());
            return deliver(store, connection, id.handler(), event, now).await;
        }
        Change::Pause(pause) => (&sql.pause, pause_binds(pause), 0..1),
        Change::Resume(target) => {
            let mut hits = changes(
                &run(connection, Call::new(&sql.resume, target_binds(target))).await?,
                0,
            );
            if target.key.is_none() {
                hits += store.end_rate_limits(connection, &target.handler).await?;
            }
            return Ok(Changed {
                hits: hits.min(1),
                has_more: false,
            });
        }
        Change::EndSession(owner) => {
            let binds = Binds::default().with("owner", owner.as_str());
            (&sql.end_session, binds, 0..1)
        }
        Change::HandOver { from, to, limit } => {
            let hits = hand_over(store, connection, from, to, *limit as u64).await?;
            return Ok(Changed {
                hits: hits.unwrap_or(0),
                has_more: hits != Some(0),
            });
        }
        Change::Purge(_) => return purge(connection, deletes).await,
    };
    let outcomes = run(connection, Call::new(statement, binds)).await?;
    Ok(Changed {
        hits: telling.map(|place| changes(&outcomes, place)).sum(),
        has_more: false,
    })
}

async fn deliver(
    store: &Inner,
    connection: &mut SqliteConnection,
    handler: &HandlerId,
    events: &[EventId],
    now: Timestamp,
) -> sqlx::Result<Changed> {
    let quoted = |id: &EventId| format!("\"{}\"", hex(&encode_id(id.as_str())));
    let binds = Binds::default()
        .with("to", handler.as_str())
        .with("now", now.as_micros())
        .with("ids", json_array(events.iter().map(quoted)));
    let outcomes = run(connection, Call::new(&store.sql.operate.deliver, binds)).await?;
    Ok(Changed {
        hits: changes(&outcomes, 1),
        has_more: false,
    })
}

async fn discard_pending(
    store: &Inner,
    connection: &mut SqliteConnection,
    deliveries: &[Delivery],
) -> sqlx::Result<Changed> {
    let mut hits: u64 = 0;
    for delivery in deliveries {
        let (handler, key) = (
            delivery.id.handler().as_str(),
            delivery.key.as_ref().map(|key| key.as_str()),
        );
        let binds = Binds::default()
            .with("handler", handler)
            .with("due_at", delivery.due_at.as_micros())
            .with("seq", delivery.position)
            .with("claims", delivery.claims)
            .with("key", key)
            .with("keys.handler", handler)
            .with("keys.key", key);
        let outcomes = run(
            connection,
            Call::new(&store.sql.operate.discard_pending, binds),
        )
        .await?;
        hits += changes(&outcomes, 0) + changes(&outcomes, 1);
    }
    Ok(Changed {
        hits,
        has_more: false,
    })
}

fn pending_binds(delivery: &Delivery, now: Timestamp) -> Binds {
    Binds::default()
        .with("handler", delivery.id.handler().as_str())
        .with("due_at", delivery.due_at.as_micros())
        .with("seq", delivery.position)
        .with("claims", delivery.claims)
        .with("key", delivery.key.as_ref().map(|key| key.as_str()))
        .with("now", now.as_micros())
}

async fn purge(connection: &mut SqliteConnection, deletes: &mut Deletes) -> sqlx::Result<Changed> {
    let mut hits = 0;
    for call in std::mem::take(&mut deletes.calls) {
        hits += changes(&run(connection, call).await?, 0);
    }
    Ok(Changed {
        hits,
        has_more: deletes.more,
    })
}

pub(super) async fn records(
    store: &Inner,
    before: Option<u64>,
    limit: usize,
) -> Result<Vec<Record>> {
    let binds = Binds::default()
        .with("before", before.map_or(i64::MAX, integer))
        .with("limit", integer(limit));
    store.ask(&store.sql.operate.records, binds, record).await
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
