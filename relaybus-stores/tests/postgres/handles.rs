//! Publishing through the application's sqlx connections and transactions. Other clients are tested in `tests/clients`.

use relaybus::store::EventStore;
use relaybus::store::HandleOf;
use relaybus_stores::PostgresStore;
use sqlx::Connection;

use crate::kit::{Schema, Worker, at, connect, ids, named};

async fn store(schema: &Schema) -> PostgresStore {
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    store
}

async fn drained(store: &PostgresStore) -> Vec<String> {
    let mut worker = Worker::new(store, &["h", "i"], at(1)).await;
    let claimed = worker.claim(100, at(1)).await;
    let mut names: Vec<String> = ids(&claimed).into_iter().map(str::to_owned).collect();
    names.sort();
    worker.close(at(1)).await;
    names
}

#[tokio::test]
async fn events_can_be_published_through_every_kind_of_sqlx_transaction() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let mut connection = connect().await;
    sqlx::raw_sql("BEGIN")
        .execute(&mut connection)
        .await
        .unwrap();
    store
        .append(connection.handle(), &named(&["connection"], None, at(0)))
        .await
        .unwrap();
    sqlx::raw_sql("COMMIT")
        .execute(&mut connection)
        .await
        .unwrap();
    let mut pooled = store.pool().acquire().await.unwrap();
    sqlx::raw_sql("START TRANSACTION")
        .execute(&mut *pooled)
        .await
        .unwrap();
    store
        .append(pooled.handle(), &named(&["pooled"], None, at(0)))
        .await
        .unwrap();
    sqlx::raw_sql("END").execute(&mut *pooled).await.unwrap();
    drop(pooled);
    let mut tx = Connection::begin(&mut connection).await.unwrap();
    store
        .append(tx.handle(), &named(&["kept"], Some("k"), at(0)))
        .await
        .unwrap();
    let mut savepoint = tx.begin().await.unwrap();
    store
        .append(savepoint.handle(), &named(&["undone"], Some("k"), at(0)))
        .await
        .unwrap();
    savepoint.rollback().await.unwrap();
    let mut savepoint = tx.begin().await.unwrap();
    store
        .append(savepoint.handle(), &named(&["released"], Some("k"), at(0)))
        .await
        .unwrap();
    savepoint.commit().await.unwrap();
    tx.commit().await.unwrap();
    let mut tx = Connection::begin(&mut connection).await.unwrap();
    store
        .append(tx.handle(), &named(&["rolled-back"], None, at(0)))
        .await
        .unwrap();
    drop(tx);
    drop(connection);
    assert_eq!(
        drained(&store).await,
        ["connection", "kept", "pooled"],
        "of the key only the head"
    );
    let listed = store
        .parts()
        .admin
        .list_deliveries(&relaybus::store::DeliveryQuery::all(), at(1))
        .await
        .unwrap()
        .deliveries;
    let mut names: Vec<&str> = listed
        .iter()
        .map(|record| record.id.event_id().as_str())
        .collect();
    names.sort_unstable();
    assert_eq!(names, ["connection", "kept", "pooled", "released"]);
    store.parts().backend.close().await.unwrap();
}

/// Without a transaction, the event would be committed on its own. The store rejects it and leaves the connection
/// unchanged.
#[tokio::test]
async fn a_connection_without_a_transaction_is_rejected() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let mut connection = connect().await;
    let mut pooled = store.pool().acquire().await.unwrap();
    for refused in [
        store
            .append(connection.handle(), &named(&["connection"], None, at(0)))
            .await,
        store
            .append(pooled.handle(), &named(&["pooled"], Some("k"), at(0)))
            .await,
    ] {
        let error = refused.unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_TRANSACTION_REQUIRED");
        assert!(
            error
                .to_string()
                .contains("begin one on it, or use `publish_detached`"),
            "{error}"
        );
    }
    // A failed transaction still counts as a transaction, so it gets a different error.
    let mut tx = Connection::begin(&mut connection).await.unwrap();
    assert!(sqlx::raw_sql("SELECT 1/0").execute(&mut *tx).await.is_err());
    let error = store
        .append(tx.handle(), &named(&["failed"], None, at(0)))
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("an earlier statement of the transaction failed"),
        "{error}"
    );
    tx.rollback().await.unwrap();
    sqlx::raw_sql("BEGIN; SAVEPOINT a")
        .execute(&mut *pooled)
        .await
        .unwrap();
    store
        .append(pooled.handle(), &named(&["kept"], None, at(0)))
        .await
        .unwrap();
    sqlx::raw_sql("ROLLBACK TO a")
        .execute(&mut *pooled)
        .await
        .unwrap();
    store
        .append(pooled.handle(), &named(&["again"], None, at(0)))
        .await
        .unwrap();
    sqlx::raw_sql("COMMIT").execute(&mut *pooled).await.unwrap();
    drop(pooled);
    assert_eq!(drained(&store).await, ["again"]);
    store.parts().backend.close().await.unwrap();
}

/// An invalid event is rejected before the first statement, so the application's transaction can continue.
#[tokio::test]
async fn a_rejected_event_leaves_the_transaction_usable() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let mut connection = connect().await;
    let mut tx = Connection::begin(&mut connection).await.unwrap();
    let mut bad = named(&["bad"], None, at(0));
    bad.events[0].envelope.source = "a\0b".into();
    let error = store.append(tx.handle(), &bad).await.unwrap_err();
    assert!(error.to_string().contains("NUL"), "{error}");
    store
        .append(tx.handle(), &named(&["good"], None, at(0)))
        .await
        .unwrap();
    tx.commit().await.unwrap();
    assert_eq!(drained(&store).await, ["good"]);
    store.parts().backend.close().await.unwrap();
}
