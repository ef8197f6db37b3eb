//! A hand-written outbox, and the variants with ten relays that show the database's limits. None of them
//! has leases, retries or fencing.
//!
//! Each key belongs to one relay, so a key's events stay in order and relays never wait for each other.

use futures_util::future::try_join_all;
use relaybus::BoxError;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, PgPool};

use super::statements;
use super::testbed::Testbed;
use crate::headline::order::Order;
use crate::headline::tuning::RELAY_POLL;
use crate::headline::{
    Cell, Measurement, Phase, RELAY_BATCH, arrivals, time_effects, time_publishers,
};

const TABLE: &str = "CREATE TABLE outbox \
    (relay integer NOT NULL, id bigserial, payload jsonb NOT NULL, PRIMARY KEY (relay, id))";
const INSERT: &str = "INSERT INTO outbox (relay, payload) VALUES ($2, $1::text::jsonb)";
/// The lock is in the `FROM` clause, so the row gets its id only after the lock is granted.
const INSERT_LOCKED: &str = "INSERT INTO outbox (relay, payload) \
    SELECT 0, $1::text::jsonb FROM pg_advisory_xact_lock(hashtextextended($2, 0))";
/// The number of events that a relay reads at once if each event has its own transaction.
const PREFETCH: usize = 10;

/// How a relay groups its work.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Strategy {
    /// One transaction per event. The delete, the commit and the next `BEGIN` share a round trip.
    TransactionPerEvent,
    /// One transaction per [`RELAY_BATCH`] events, and one upsert per event.
    SharedTransaction,
    /// One transaction and one upsert per [`RELAY_BATCH`] events.
    BulkStatement,
}

/// Whether publishers of the same key wait for each other.
#[derive(Clone, Copy, Debug)]
pub(super) enum KeyLock {
    /// The ids of a key's events can be out of commit order.
    None,
    /// The insert takes an advisory lock on the key, which the transaction holds until it commits.
    Advisory,
}

/// Runs the testbed's cell.
pub(super) async fn measure(
    testbed: &mut Testbed,
    relays: i32,
    strategy: Strategy,
) -> Result<Measurement, BoxError> {
    let cell: Cell = testbed.cell;
    if cell.phase == Phase::Publish {
        return measure_publishers(testbed, KeyLock::None).await;
    }
    testbed.connection.execute(TABLE).await?;
    if cell.phase == Phase::Handle {
        fill(&mut testbed.connection, cell, relays).await?;
    }
    let mut tasks = Vec::new();
    for number in 0..relays {
        let connection: PgConnection = PgConnection::connect(&testbed.link.url).await?;
        let is_own = |id: &usize| (id % cell.keys()) as i32 % relays == number;
        let events: usize = (0..cell.events).filter(is_own).count();
        let task = relay(connection, number, events, strategy);
        tasks.push(async move { tokio::spawn(task).await? });
    }
    let pool: PgPool = testbed.pool().await?;
    testbed.settle().await?;
    let shared: PgPool = pool.clone();
    let publish = move |order: Order| publish(shared.clone(), order, KeyLock::None, relays);
    let timed = time_effects(cell, &mut testbed.connection, publish);
    let (effort, _) = tokio::try_join!(timed, try_join_all(tasks))?;
    let measured: Measurement = testbed.measurement(effort);
    pool.close().await;
    Ok(measured)
}

/// Runs the testbed's cell, which must be in the publish phase.
pub(super) async fn measure_publishers(
    testbed: &mut Testbed,
    lock: KeyLock,
) -> Result<Measurement, BoxError> {
    let cell: Cell = testbed.cell;
    testbed.connection.execute(TABLE).await?;
    let pool = testbed.pool().await?;
    testbed.settle().await?;
    let shared: PgPool = pool.clone();
    let publish = move |order: Order| publish(shared.clone(), order, lock, 1);
    let effort = time_publishers(cell, publish).await?;
    let measured: Measurement = testbed.measurement(effort);
    pool.close().await;
    Ok(measured)
}

/// Runs the combined phase without relays: each publisher commits its event, and then handles it in a second transaction.
pub(super) async fn measure_inline(testbed: &mut Testbed) -> Result<Measurement, BoxError> {
    let cell: Cell = testbed.cell;
    testbed.connection.execute(TABLE).await?;
    let pool: PgPool = testbed.pool().await?;
    testbed.settle().await?;
    let shared: PgPool = pool.clone();
    let publish = move |order: Order| publish_and_handle(shared.clone(), order);
    let effort = time_effects(cell, &mut testbed.connection, publish).await?;
    let measured: Measurement = testbed.measurement(effort);
    pool.close().await;
    Ok(measured)
}

/// The column `relay` holds the order's id here, which finds the row again.
async fn publish_and_handle(pool: PgPool, order: Order) -> Result<(), BoxError> {
    publish(pool.clone(), order.clone(), KeyLock::None, i32::MAX).await?;
    let mut tx = pool.begin().await?;
    statements::add_one(&order, &mut tx).await?;
    arrivals::record_handled(&order);
    let delete = sqlx::query("DELETE FROM outbox WHERE relay = $1").bind(order.id as i32);
    delete.execute(&mut *tx).await?;
    Ok(tx.commit().await?)
}

/// Assigns events to relays by id, so several relays require one key per event.
async fn publish(pool: PgPool, order: Order, lock: KeyLock, relays: i32) -> Result<(), BoxError> {
    let mut tx = pool.begin().await?;
    statements::insert_order(&order, &mut tx).await?;
    let payload: String = serde_json::to_string(&order)?;
    let insert = match lock {
        KeyLock::None => sqlx::query(INSERT)
            .bind(payload)
            .bind(order.id as i32 % relays),
        KeyLock::Advisory => sqlx::query(INSERT_LOCKED)
            .bind(payload)
            .bind(&order.customer),
    };
    insert.execute(&mut *tx).await?;
    Ok(tx.commit().await?)
}

async fn fill(connection: &mut PgConnection, cell: Cell, relays: i32) -> Result<(), BoxError> {
    for orders in Order::batches(cell.events, cell.keys()) {
        sqlx::query(
            "INSERT INTO outbox (relay, payload) \
             SELECT (value->>'id')::bigint % $2 % $3, value FROM jsonb_array_elements($1::text::jsonb)",
        )
        .bind(serde_json::to_string(&orders)?)
        .bind(i64::try_from(cell.keys())?)
        .bind(relays)
        .execute(&mut *connection)
        .await?;
    }
    Ok(())
}

/// Handles the `remaining` events of one relay, and polls for those that have not been published yet.
async fn relay(
    mut connection: PgConnection,
    number: i32,
    mut remaining: usize,
    strategy: Strategy,
) -> Result<(), BoxError> {
    let is_separate: bool = strategy == Strategy::TransactionPerEvent;
    if is_separate {
        connection.execute("BEGIN").await?;
    }
    while remaining > 0 {
        let handled: usize = if is_separate {
            handle_separately(&mut connection, number).await?
        } else {
            handle_together(&mut connection, number, strategy).await?
        };
        if handled == 0 {
            tokio::time::sleep(RELAY_POLL.duration()?).await;
        }
        remaining -= handled;
    }
    Ok(connection.close().await?)
}

/// Commits each of the next events separately, and returns their number. A transaction is open
/// before and after the call.
async fn handle_separately(connection: &mut PgConnection, relay: i32) -> Result<usize, BoxError> {
    let events: Vec<(i64, Order)> = oldest(connection, relay, PREFETCH).await?;
    for (id, order) in &events {
        statements::add_one(order, connection).await?;
        arrivals::record_handled(order);
        let complete: String =
            format!("DELETE FROM outbox WHERE relay = {relay} AND id = {id}; COMMIT; BEGIN");
        connection
            .execute(sqlx::raw_sql(AssertSqlSafe(complete)))
            .await?;
    }
    Ok(events.len())
}

/// Commits the next events in one transaction, and returns their number.
async fn handle_together(
    connection: &mut PgConnection,
    relay: i32,
    strategy: Strategy,
) -> Result<usize, BoxError> {
    let events: Vec<(i64, Order)> = oldest(connection, relay, RELAY_BATCH).await?;
    if events.is_empty() {
        return Ok(0);
    }
    let (ids, orders): (Vec<i64>, Vec<&Order>) =
        events.iter().map(|(id, order)| (*id, order)).unzip();
    let mut tx = connection.begin().await?;
    if strategy == Strategy::BulkStatement {
        statements::add_all(&orders, &mut tx).await?;
    } else {
        for order in orders {
            statements::add_one(order, &mut tx).await?;
        }
    }
    sqlx::query("DELETE FROM outbox WHERE relay = $1 AND id = ANY($2)")
        .bind(relay)
        .bind(ids)
        .execute(&mut *tx)
        .await?;
    tx.commit().await?;
    Ok(events.len())
}

async fn oldest(
    connection: &mut PgConnection,
    relay: i32,
    limit: usize,
) -> Result<Vec<(i64, Order)>, BoxError> {
    let rows: Vec<(i64, String)> = sqlx::query_as(
        "SELECT id, payload::text FROM outbox WHERE relay = $1 ORDER BY id LIMIT $2",
    )
    .bind(relay)
    .bind(i64::try_from(limit)?)
    .fetch_all(connection)
    .await?;
    rows.into_iter()
        .map(|(id, payload)| Ok((id, serde_json::from_str(&payload)?)))
        .collect()
}
