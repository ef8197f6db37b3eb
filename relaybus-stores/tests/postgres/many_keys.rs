//! Transactions that publish many keys: they fit into the server's lock table, keep each key's order, and block no
//! other keys.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::store::{
    AppendBatch, HandleOf as _, PurgeRequest, StoreTransaction as _, TransactionOptions,
};
use relaybus_stores::PostgresStore;
use sqlx::postgres::PgConnection;

use crate::detached_batching::{one, publish};
use crate::kit::{Schema, at, connect, fresh};
use crate::publishing::watch_order;

/// The most locks that a transaction may take, which is a small part of the server's lock table.
const MOST: i64 = 200;

/// Creates `count` events, each with its own key, numbered from `from`.
fn keys(from: u64, count: u64) -> AppendBatch {
    fresh(
        from,
        count,
        |n| Some(format!("key-{}", n % 1_000_000)),
        &["h"],
        at(0),
    )
}

/// Returns the number of advisory locks that the connection holds.
async fn locks(connection: &mut PgConnection) -> i64 {
    let text =
        "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'advisory'";
    sqlx::query_scalar(text)
        .fetch_one(connection)
        .await
        .unwrap()
}

async fn setup() -> (Schema, PostgresStore) {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    (schema, store)
}

/// Publishes the keys in one call, in batches and one by one, in both the store's and the application's transactions.
#[tokio::test]
async fn a_transaction_of_many_keys_takes_few_locks() {
    let (_schema, store) = setup().await;
    let mut own = store.begin(&TransactionOptions::default()).await.unwrap();
    store.append(own.handle(), &keys(0, 30_000)).await.unwrap();
    assert!(locks(own.connection()).await <= MOST);
    own.rollback().await.unwrap();
    for (from, size) in [(200_000, 1), (300_000, 50)] {
        let mut own = store.begin(&TransactionOptions::default()).await.unwrap();
        let mut theirs = store.pool().begin().await.unwrap();
        for n in 0..200 {
            store
                .append(own.handle(), &keys(from + n * size, size))
                .await
                .unwrap();
            store
                .append(theirs.handle(), &keys(from + 50_000 + n * size, size))
                .await
                .unwrap();
            // Publish with a key that the transaction has already locked.
            store
                .append(
                    own.handle(),
                    &one(400_000 + from + n, Some(&format!("key-{}", from + n))),
                )
                .await
                .unwrap();
        }
        assert!(locks(own.connection()).await <= MOST, "{size} a call");
        assert!(
            locks(&mut theirs).await <= MOST,
            "{size} a call, in a transaction of the application"
        );
        own.commit().await.unwrap();
        theirs.commit().await.unwrap();
    }
    let count = format!(
        "SELECT count(*) FROM {}.relaybus_events WHERE sequence IS NOT NULL",
        store.schema()
    );
    let count: i64 = sqlx::query_scalar(sqlx::AssertSqlSafe(count))
        .fetch_one(store.pool())
        .await
        .unwrap();
    assert_eq!(
        count,
        200 * (2 + 1) + 200 * (2 * 50 + 1),
        "each is stored once, with its place"
    );
    store
        .parts()
        .retention
        .purge(&PurgeRequest::new(1_000))
        .await
        .unwrap();
    let left = format!("SELECT count(*) FROM {}.relaybus_busy_keys", store.schema());
    let left: i64 = sqlx::query_scalar(sqlx::AssertSqlSafe(left))
        .fetch_one(store.pool())
        .await
        .unwrap();
    assert_eq!(left, 0, "rows of keys that nobody has are purged");
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_transaction_of_many_keys_blocks_only_its_own_keys() {
    let (_schema, store) = setup().await;
    let mut many = store.begin(&TransactionOptions::default()).await.unwrap();
    store.append(many.handle(), &keys(0, 1_000)).await.unwrap();
    let mut others = store.begin(&TransactionOptions::default()).await.unwrap();
    store
        .append(others.handle(), &keys(5_000, 1_000))
        .await
        .unwrap();
    let free = async {
        for n in 0..20 {
            publish(&store, one(10_000 + n, Some(&format!("free-{n}"))))
                .await
                .unwrap();
        }
        publish(&store, keys(20_000, 50)).await.unwrap();
    };
    tokio::time::timeout(Duration::from_secs(10), free)
        .await
        .expect("nobody has these keys");
    let waiting: Vec<_> = [3, 5_003]
        .map(|key| {
            let store = store.clone();
            tokio::spawn(async move {
                publish(&store, one(30_000 + key, Some(&format!("key-{key}")))).await
            })
        })
        .into();
    // sleep: long enough for the publishes to finish if they were not blocked.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(waiting.iter().all(|one| !one.is_finished()));
    // The transaction can publish with a key that it holds, although another publisher is waiting for that key.
    store
        .append(many.handle(), &one(40_000, Some("key-3")))
        .await
        .unwrap();
    many.commit().await.unwrap();
    others.commit().await.unwrap();
    for one in waiting {
        one.await.unwrap().unwrap();
    }
    store.parts().backend.close().await.unwrap();
}

/// Transactions of many keys race with single publishes of those keys. No snapshot may show an event without the
/// earlier events of its key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_keep_commit_order_alongside_transactions_of_many_keys() {
    const KEYS: u64 = 300;
    let (schema, store) = setup().await;
    let ended = Arc::new(AtomicBool::new(false));
    let watching = tokio::spawn(watch_order(schema.name.clone(), Arc::clone(&ended)));
    let many = |worker: u64| {
        let store = store.clone();
        tokio::spawn(async move {
            // Both transactions lock the keys in the same order. Otherwise they would deadlock, as with any locks.
            for round in 0..6 {
                let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
                for part in 0..3 {
                    let from = 900_000 * (1 + worker) + round * KEYS + part * 100;
                    let batch = fresh(
                        from,
                        100,
                        |n| Some(format!("key-{}", n % KEYS)),
                        &["h"],
                        at(0),
                    );
                    store.append(tx.handle(), &batch).await.unwrap();
                }
                tx.commit().await.unwrap();
            }
        })
    };
    let single = |worker: u64| {
        let store = store.clone();
        tokio::spawn(async move {
            for n in 0..150 {
                let number = 10_000_000 * (1 + worker) + n;
                publish(
                    &store,
                    one(number, Some(&format!("key-{}", (n * 7 + worker) % KEYS))),
                )
                .await
                .unwrap();
            }
        })
    };
    let tasks: Vec<_> = (0..2).map(many).chain((0..4).map(single)).collect();
    for task in tasks {
        task.await.unwrap();
    }
    ended.store(true, Ordering::Relaxed);
    let (count, _) = watching.await.unwrap();
    assert_eq!(count as u64, 2 * 6 * KEYS + 4 * 150);
    let mut connection = connect().await;
    let left = "SELECT objid::bigint FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2 AND NOT EXISTS (SELECT 1 FROM pg_stat_activity a WHERE a.pid = pg_locks.pid AND a.xact_start IS NOT NULL)";
    let left: Vec<i64> = sqlx::query_scalar(left)
        .fetch_all(&mut connection)
        .await
        .unwrap();
    assert_eq!(
        left.iter().collect::<HashSet<_>>().len(),
        0,
        "locks outlive their transactions"
    );
    store.parts().backend.close().await.unwrap();
}

/// While a transaction waits for one of its keys, it must not hold the others, because the holder of that key may need
/// them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bulk_publish_does_not_lock_its_other_keys_while_waiting_for_one_key() {
    let (_schema, store) = setup().await;
    let mut first = store.begin(&TransactionOptions::default()).await.unwrap();
    store
        .append(first.handle(), &one(1_000_000, Some("key-500")))
        .await
        .unwrap();
    let mut many = store.begin(&TransactionOptions::default()).await.unwrap();
    let backend: i32 = sqlx::query_scalar("SELECT pg_backend_pid()")
        .fetch_one(many.connection())
        .await
        .unwrap();
    let importing = {
        let store = store.clone();
        tokio::spawn(async move {
            store.append(many.handle(), &keys(0, 1_000)).await.unwrap();
            many.commit().await.unwrap();
        })
    };
    let mut watch = connect().await;
    let waits =
        "SELECT count(*) FROM pg_locks WHERE pid = $1 AND locktype = 'advisory' AND NOT granted";
    while sqlx::query_scalar::<_, i64>(waits)
        .bind(backend)
        .fetch_one(&mut watch)
        .await
        .unwrap()
        == 0
    {
        tokio::task::yield_now().await;
    }
    let others = async {
        for n in 0..40 {
            publish(&store, one(2_000_000 + n, Some(&format!("key-{n}"))))
                .await
                .unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(30), others)
        .await
        .expect("nobody has these keys");
    assert!(!importing.is_finished());
    first.commit().await.unwrap();
    importing.await.unwrap();
    store.parts().backend.close().await.unwrap();
}
