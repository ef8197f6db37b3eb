//! Checks the recipe in `docs/testing.md` for testing a PostgreSQL service without a server: an import alias swaps in
//! the SQLite store.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use relaybus::{AnyTransaction, Event, RelayBus, Result, consumer, handlers, store::EventStore};
use relaybus_testing::published;
use serde::{Deserialize, Serialize};
#[cfg(not(test))]
use {relaybus_stores::PostgresStore as Store, sqlx::PgConnection as Connection};
#[cfg(test)]
use {relaybus_stores::SqliteStore as Store, sqlx::SqliteConnection as Connection};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = order_id)]
struct OrderPlaced {
    order_id: String,
    total: i64,
}

const ADD: &str =
    "INSERT INTO sales (order_id, total) VALUES ($1, $2) ON CONFLICT (order_id) DO NOTHING";

#[consumer(OrderPlaced, id = "sales.add", transactional)]
async fn add(event: &OrderPlaced, db: &mut Connection) -> Result<(), sqlx::Error> {
    sqlx::query(ADD)
        .bind(&event.order_id)
        .bind(event.total)
        .execute(db)
        .await?;
    Ok(())
}

/// A handler that writes through `AnyTransaction`, without naming the store's type.
#[consumer(OrderPlaced, id = "sales.check", transactional)]
async fn check(event: &OrderPlaced, tx: &mut AnyTransaction) -> Result<(), relaybus::BoxError> {
    let db = tx.connection::<Connection>()?;
    sqlx::query(ADD)
        .bind(format!("{} again", event.order_id))
        .bind(0)
        .execute(db)
        .await?;
    Ok(())
}

async fn place(bus: &RelayBus<Store>, order_id: &str) -> Result {
    bus.transaction(async |tx| -> Result {
        bus.publish(
            tx,
            OrderPlaced {
                order_id: order_id.to_owned(),
                total: 42,
            },
        )
        .await?;
        Ok(())
    })
    .await
}

#[tokio::test]
async fn an_endpoint_and_transactional_handlers_are_tested_without_a_server() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(folder.path().join("test.db")).await.unwrap();
    store.setup().await.unwrap();
    let bus = RelayBus::builder(store)
        .handlers(handlers![add, check])
        .build()
        .unwrap();
    bus.transaction(async |tx| -> Result<(), relaybus::BoxError> {
        sqlx::raw_sql("CREATE TABLE sales (order_id TEXT PRIMARY KEY, total BIGINT NOT NULL)")
            .execute(tx.connection())
            .await?;
        Ok(())
    })
    .await
    .unwrap();

    place(&bus, "o-1").await.unwrap();
    place(&bus, "o-2").await.unwrap();
    let orders: Vec<String> = published::<OrderPlaced>(&bus)
        .await
        .into_iter()
        .map(|event| event.payload.order_id)
        .collect();
    assert_eq!(orders, ["o-1", "o-2"]);

    assert_eq!(bus.drain().await.unwrap(), 4);
    let mut reader = bus.store().reader().await.unwrap();
    let total: i64 = sqlx::query_scalar("SELECT sum(total) FROM sales")
        .fetch_one(&mut *reader)
        .await
        .unwrap();
    assert_eq!(total, 84);
    assert_eq!(
        published::<OrderPlaced>(&bus).await.len(),
        2,
        "handled events are told too"
    );
}
