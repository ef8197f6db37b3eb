//! A publish that is cancelled midway never leaves a part of its events in a transaction that commits.

use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use sqlx::{Connection, Executor, SqliteConnection};

use crate::cancelled_publish::{cancel_at, events};
use crate::kit::{Fixture, execute};

/// Whether the ids are new, and a number of events that takes several statements.
const BATCHES: [(bool, usize); 2] = [(true, 1_000), (false, 5)];

/// Returns the numbers of orders and events.
async fn stored(connection: &mut SqliteConnection) -> (usize, usize) {
    let counts = "SELECT (SELECT count(*) FROM orders), (SELECT count(*) FROM relaybus_events)";
    let counts = sqlx::query_as(counts).fetch_one(connection).await;
    let (orders, events): (u32, u32) = counts.unwrap();
    (orders as usize, events as usize)
}

async fn with_orders() -> (Fixture, SqliteConnection) {
    let fixture: Fixture = Fixture::new().await;
    execute(fixture.store.path(), "CREATE TABLE orders (x)".to_owned()).await;
    let connection = SqliteConnection::connect(fixture.store.path().to_str().unwrap());
    let connection: SqliteConnection = connection.await.unwrap();
    (fixture, connection)
}

#[tokio::test]
async fn a_transaction_of_the_bus_cannot_commit() {
    for (is_fresh, count) in [BATCHES[0], BATCHES[1], (true, 1)] {
        let (fixture, mut reader) = with_orders().await;
        for point in 0.. {
            let options = TransactionOptions::default();
            let mut tx = fixture.store.begin(&options).await.unwrap();
            tx.execute("INSERT INTO orders VALUES (1)").await.unwrap();
            let batch = events(point, count, 10, is_fresh);
            if cancel_at(point, fixture.store.append(&mut tx, &batch)).await {
                tx.commit().await.unwrap();
                assert_eq!(stored(&mut reader).await, (1, count));
                break;
            }
            let error: relaybus::Error = tx.commit().await.unwrap_err().into();
            assert!(error.to_string().contains("was dropped"), "{error}");
            assert_eq!(stored(&mut reader).await, (0, 0));
        }
    }
}

#[tokio::test]
async fn the_applications_transaction_keeps_its_own_writes_and_all_events_or_none() {
    for (is_fresh, count) in BATCHES {
        let (fixture, mut own) = with_orders().await;
        for point in 0.. {
            let (_, before) = stored(&mut own).await;
            let begin = "BEGIN IMMEDIATE; INSERT INTO orders VALUES (1)";
            own.execute(begin).await.unwrap();
            let batch = events(point, count, 10, is_fresh);
            let has_finished = cancel_at(point, fixture.store.append(&mut own, &batch)).await;
            let commit = "INSERT INTO orders VALUES (2); COMMIT";
            own.execute(commit).await.unwrap();
            let (orders, after) = stored(&mut own).await;
            assert_eq!(orders, 2 * (point + 1));
            let is_none: bool = after == before && !has_finished;
            assert!(is_none || after == before + count, "{before}, {after}");
            if has_finished {
                break;
            }
        }
    }
}
