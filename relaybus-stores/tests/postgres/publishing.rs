//! Detached publishing: the order within a key, keys that transactions have locked, and the use of connections.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::store::{AppendBatch, HandleOf as _, StoreTransaction as _, TransactionOptions};
use relaybus::{event::RawPayload, store::EventStore};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::WakeUpMode;
use sqlx::postgres::{PgConnection, PgPoolOptions};
use sqlx::{AssertSqlSafe, Row as _};

use crate::detached_batching::{one, publish};
use crate::kit::{Schema, any_id, at, connect, event, fresh, handler, options};

/// No snapshot shows an event without the earlier events of its key. This holds however publishes are batched, and even
/// if a transaction holds a key for longer than a batch waits for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_keep_commit_order_with_concurrent_publishers() {
    const KEYS: u64 = 10;
    const EACH: u64 = 60;
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let ended = Arc::new(AtomicBool::new(false));
    let watching = tokio::spawn(watch_order(schema.name.clone(), Arc::clone(&ended)));
    let publisher = |from: u64| {
        let store = store.clone();
        tokio::spawn(async move {
            for n in 0..EACH {
                let number = from + n;
                publish(
                    &store,
                    one(number, Some(&format!("key-{}", (number * 7) % KEYS))),
                )
                .await
                .unwrap();
            }
        })
    };
    let publishers: Vec<_> = (0..8).map(|p| publisher(p * 1_000)).collect();
    let holder = store.clone();
    let holding = tokio::spawn(async move {
        for n in 0..5 {
            let mut tx = holder.begin(&TransactionOptions::default()).await.unwrap();
            holder
                .append(tx.handle(), &one(100_000 + n, Some(&format!("key-{n}"))))
                .await
                .unwrap();
            // sleep: holds the key for longer than a batched publish waits for it.
            tokio::time::sleep(Duration::from_millis(80)).await;
            tx.commit().await.unwrap();
        }
    });
    for task in publishers {
        task.await.unwrap();
    }
    holding.await.unwrap();
    ended.store(true, Ordering::Relaxed);
    let (count, looks) = watching.await.unwrap();
    assert_eq!(count as u64, 8 * EACH + 5, "seen in {looks} snapshots");
    assert!(looks > 20, "{looks} snapshots");
    store.parts().backend.close().await.unwrap();
}

/// Checks the order of each key repeatedly until `ended` is set, and then once more. Returns the numbers of events and
/// of checks.
pub async fn watch_order(schema: String, ended: Arc<AtomicBool>) -> (usize, usize) {
    let mut connection = connect().await;
    let text = format!("SELECT key, sequence FROM {schema}.relaybus_events ORDER BY sequence");
    let (mut seen, mut highest, mut looks) = (HashSet::new(), HashMap::<String, i64>::new(), 0);
    loop {
        let last = ended.load(Ordering::Relaxed);
        let rows = sqlx::query(AssertSqlSafe(text.clone()))
            .fetch_all(&mut connection)
            .await
            .unwrap();
        let before = highest.clone();
        for row in rows {
            let (key, sequence): (String, i64) = (row.get(0), row.get(1));
            if seen.insert(sequence) {
                let before = before.get(&key).copied().unwrap_or(0);
                assert!(
                    sequence > before,
                    "{sequence} of `{key}` was committed behind {before}"
                );
                highest.insert(key, sequence);
            }
        }
        looks += 1;
        if last {
            return (seen.len(), looks);
        }
    }
}

/// A transaction that holds a key blocks only the publishes of that key, and they do not block the transaction.
#[tokio::test]
async fn a_locked_key_blocks_only_its_own_events() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    store
        .append(tx.handle(), &one(0, Some("held")))
        .await
        .unwrap();
    let waiting: Vec<_> = (1..4)
        .map(|n| {
            let store = store.clone();
            tokio::spawn(async move { publish(&store, one(n, Some("held"))).await })
        })
        .collect();
    // The open transaction awaits these publishes of other keys, so they must not wait for it.
    join_all((10..30).map(|n| async move { n }).map(|n| async {
        let n = n.await;
        publish(&store, one(n, (n % 2 == 0).then_some("free")))
            .await
            .unwrap();
    }))
    .await;
    assert!(waiting.iter().all(|task| !task.is_finished()));
    store
        .append(tx.handle(), &one(40, Some("free")))
        .await
        .unwrap();
    tx.commit().await.unwrap();
    for task in waiting {
        task.await.unwrap().unwrap();
    }
    store.parts().backend.close().await.unwrap();
}

/// Publishing needs no connection of the application's pool.
#[tokio::test]
async fn an_exhausted_pool_stops_no_publish() {
    let schema = Schema::new();
    let pool = PgPoolOptions::new()
        .max_connections(1)
        .acquire_timeout(Duration::from_millis(200));
    let pool = pool.connect_with(options()).await.unwrap();
    let store = PostgresStore::with_pool(pool.clone())
        .schema(&schema.name)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    let taken = pool.acquire().await.unwrap();
    publish(&store, one(1, None)).await.unwrap();
    publish(&store, one(2, Some("k"))).await.unwrap();
    publish(&store, any_id(3, at(0))).await.unwrap();
    publish(
        &store,
        fresh(
            10,
            50,
            |n| (n % 2 == 0).then(|| "k".to_owned()),
            &["h", "i"],
            at(0),
        ),
    )
    .await
    .unwrap();
    // Adding a handler to a stored event needs a transaction, and therefore a connection from the pool.
    let again = AppendBatch::new(
        vec![event(
            "01890000-0000-7000-8000-000000000003",
            None,
            &["h", "i"],
            at(0),
        )],
        at(0),
    );
    assert!(store.parts().outbox.append_alone(&again).await.is_err());
    drop(taken);
    assert_eq!(
        store
            .parts()
            .outbox
            .append_alone(&again)
            .await
            .unwrap()
            .outcomes[0]
            .deliveries(),
        1
    );
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn publishing_connections_close_when_idle_or_when_the_store_closes() {
    let schema = Schema::new();
    let store = schema.builder().wake_up(WakeUpMode::Poll).build().unwrap();
    store.setup().await.unwrap();
    let mut watch = connect().await;
    for closes in [false, true] {
        join_all((0..4).map(|n| publish(&store, one(10 * u64::from(closes) + n, None)))).await;
        assert_eq!(connections(&mut watch, &schema.name, 2).await, 2);
        if closes {
            store.parts().backend.close().await.unwrap();
        } else {
            tokio::time::pause();
            for _ in 0..3 {
                tokio::time::advance(Duration::from_secs(31)).await;
                tokio::task::yield_now().await;
            }
            tokio::time::resume();
        }
        assert_eq!(connections(&mut watch, &schema.name, 0).await, 0);
    }
}

/// Counts the connections whose last statement was a publish. Waits up to two seconds for the count to reach `wanted`.
async fn connections(watch: &mut PgConnection, schema: &str, wanted: i64) -> i64 {
    let text = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE $1";
    let like = format!("%INSERT INTO \"{schema}\".\"relaybus_events\"%");
    let mut count = 0;
    for _ in 0..200 {
        count = sqlx::query_scalar(text)
            .bind(&like)
            .fetch_one(&mut *watch)
            .await
            .unwrap();
        if count == wanted {
            break;
        }
        // sleep: a backend exits some time after its connection closes.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    count
}

/// However a large event is published, its deliveries record its size, so that a claim can limit memory use without
/// reading the event.
#[tokio::test]
async fn deliveries_of_large_events_record_their_size() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let mut connection = connect().await;
    let sizes = format!(
        "SELECT count(*) FILTER (WHERE size BETWEEN 20000 AND 20500), count(*) FILTER (WHERE size IS NULL), count(*) FROM {}.relaybus_deliveries",
        schema.name
    );
    let (mut large, mut small) = (0, 0);
    for (way, (count, key, is_fresh)) in [
        (1, None, false),
        (1, None, true),
        (1, Some("k"), false),
        (1, Some("k"), true),
        (3, None, true),
        (3, Some("k"), true),
        (3, None, false),
    ]
    .into_iter()
    .enumerate()
    {
        let mut batch = fresh(
            100 * way as u64,
            count,
            |_| key.map(str::to_owned),
            &["h", "i"],
            at(0),
        );
        for new in &mut batch.events {
            new.fresh_id = is_fresh;
        }
        batch.events[0].envelope.payload =
            RawPayload::stored(format!("\"{}\"", "x".repeat(20_000)));
        store.parts().outbox.append_alone(&batch).await.unwrap();
        // Publish the event again for an additional handler.
        batch.events[0].handlers = [handler("h"), handler("later")].into();
        batch.events[0].fresh_id = false;
        store.parts().outbox.append_alone(&batch).await.unwrap();
        (large, small) = (large + 3, small + 2 * (i64::try_from(count).unwrap() - 1));
        let row = sqlx::query(AssertSqlSafe(sizes.clone()))
            .fetch_one(&mut connection)
            .await
            .unwrap();
        assert_eq!(
            (row.get::<i64, _>(0), row.get::<i64, _>(1)),
            (large, small),
            "{count} events, {key:?}, fresh: {is_fresh}"
        );
        assert_eq!(row.get::<i64, _>(2), large + small);
    }
    store.parts().backend.close().await.unwrap();
}
