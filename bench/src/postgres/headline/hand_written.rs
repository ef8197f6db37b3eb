//! A hand-written outbox, and the variants with ten relays that show the database's limits. None of them
//! has leases, retries or fencing.
//!
//! Each key belongs to one relay, so a key's events stay in order and relays never wait for each other.

use futures_util::future::try_join_all;
use relaybus::BoxError;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, PgPool};

use super::statements;
use super::testbed::Testbed;
use crate::effort::Watch;
use crate::headline::order::Order;
use crate::headline::{Cell, Measurement, Phase, RELAY_BATCH, drain, time_publishers};

const TABLE: &str = "CREATE TABLE outbox \
    (relay integer NOT NULL, id bigserial, payload jsonb NOT NULL, PRIMARY KEY (relay, id))";
const INSERT: &str = "INSERT INTO outbox (relay, payload) VALUES (0, $1::text::jsonb)";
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
    fill(&mut testbed.connection, cell, relays).await?;
    testbed.settle().await?;
    let watch = Watch::machine();
    let tasks = (0..relays).map(|number| {
        let url: String = testbed.link.url.clone();
        async move { tokio::spawn(relay(url, number, strategy)).await? }
    });
    let (effort, _) = tokio::try_join!(
        drain::wait(&mut testbed.connection, cell, watch),
        try_join_all(tasks)
    )?;
    Ok(testbed.measurement(effort))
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
    let publish = move |order: Order| publish(shared.clone(), order, lock);
    let effort = time_publishers(cell, publish).await?;
    let measured: Measurement = testbed.measurement(effort);
    pool.close().await;
    Ok(measured)
}

async fn publish(pool: PgPool, order: Order, lock: KeyLock) -> Result<(), BoxError> {
    let mut tx = pool.begin().await?;
    statements::insert_order(&order, &mut tx).await?;
    let payload: String = serde_json::to_string(&order)?;
    let insert = match lock {
        KeyLock::None => sqlx::query(INSERT).bind(payload),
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

/// Handles the events of one relay until none is left.
async fn relay(url: String, number: i32, strategy: Strategy) -> Result<(), BoxError> {
    let mut connection: PgConnection = PgConnection::connect(&url).await?;
    if strategy == Strategy::TransactionPerEvent {
        connection.execute("BEGIN").await?;
        while handle_separately(&mut connection, number).await? {}
        connection.execute("COMMIT").await?;
    } else {
        while handle_together(&mut connection, number, strategy).await? {}
    }
    Ok(connection.close().await?)
}

/// Commits each of the next events separately, and returns whether there were any. A transaction is open
/// before and after the call.
async fn handle_separately(connection: &mut PgConnection, relay: i32) -> Result<bool, BoxError> {
    let events: Vec<(i64, Order)> = oldest(connection, relay, PREFETCH).await?;
    for (id, order) in &events {
        statements::add_one(order, connection).await?;
        let complete: String =
            format!("DELETE FROM outbox WHERE relay = {relay} AND id = {id}; COMMIT; BEGIN");
        connection
            .execute(sqlx::raw_sql(AssertSqlSafe(complete)))
            .await?;
    }
    Ok(!events.is_empty())
}

/// Commits the next events in one transaction, and returns whether there were any.
async fn handle_together(
    connection: &mut PgConnection,
    relay: i32,
    strategy: Strategy,
) -> Result<bool, BoxError> {
    let events: Vec<(i64, Order)> = oldest(connection, relay, RELAY_BATCH).await?;
    if events.is_empty() {
        return Ok(false);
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
    Ok(true)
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
