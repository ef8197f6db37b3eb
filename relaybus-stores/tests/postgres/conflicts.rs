//! Conflicts between transactions: the database rolls one back, which does not count toward the attempt limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use relaybus::store::{HandleOf as _, StoreTransaction as _, TransactionOptions};
use relaybus::{
    DispatcherOptions, HandlerContext, RelayBus, RetryPolicy, State, consumer, handlers,
    store::EventStore,
};
use relaybus_stores::PostgresStore;
use sqlx::postgres::PgConnection;

use crate::detached_batching::{one, publish};
use crate::kit::{Schema, handler, options};

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("conflicts.counted.v1")]
struct Counted {
    first: i32,
}

#[derive(Debug, Default)]
struct Seen {
    runs: AtomicU32,
    /// The highest attempt number that a handler has seen.
    attempt: AtomicU32,
}

/// Updates shared counters, so that concurrent calls conflict.
#[consumer(Counted, id = "counts", transactional)]
async fn counts(
    event: &Counted,
    tx: &mut PgConnection,
    seen: State<Seen>,
    context: &HandlerContext,
) -> Result<(), sqlx::Error> {
    seen.runs.fetch_add(1, Ordering::SeqCst);
    seen.attempt.fetch_max(context.attempt(), Ordering::SeqCst);
    let add = "UPDATE counters SET n = n + 1 WHERE id = $1";
    if event.first > 0 {
        sqlx::query(add).bind(event.first).execute(&mut *tx).await?;
        return sqlx::query(add)
            .bind(3 - event.first)
            .execute(tx)
            .await
            .map(drop);
    }
    let n: i32 = sqlx::query_scalar("SELECT n FROM counters WHERE id = 1")
        .fetch_one(&mut *tx)
        .await?;
    sqlx::query("UPDATE counters SET n = $1 WHERE id = 1")
        .bind(n + 1)
        .execute(tx)
        .await
        .map(drop)
}

/// Opens a store whose connections have this default isolation level.
async fn store(schema: &Schema, level: &str) -> PostgresStore {
    let role = [
        ("search_path", &*schema.name),
        ("default_transaction_isolation", level),
        ("deadlock_timeout", "20ms"),
    ];
    let store = PostgresStore::with_options(options().options(role))
        .schema(&schema.name)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    let tables = "CREATE TABLE counters (id int PRIMARY KEY, n int NOT NULL); INSERT INTO counters VALUES (1, 0), (2, 0)";
    sqlx::raw_sql(tables).execute(store.pool()).await.unwrap();
    store
}

/// Covers serialization failures under a strict default isolation level, and deadlocks under `read committed`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_does_not_count_as_an_attempt() {
    const EVENTS: u32 = 60;
    for (level, crossing) in [
        ("serializable", false),
        ("repeatable read", false),
        ("read committed", true),
    ] {
        let (schema, seen) = (Schema::new(), Arc::<Seen>::default());
        let store = store(&schema, level).await;
        let bus = RelayBus::builder(store.clone())
            .retry(RetryPolicy {
                attempts: Some(1),
                ..RetryPolicy::default()
            })
            .dispatcher(DispatcherOptions::default().poll_interval("100ms"))
            .handlers(handlers![counts])
            .provide_shared(Arc::clone(&seen))
            .build()
            .unwrap();
        let first = |n: u32| {
            if crossing {
                1 + i32::try_from(n % 2).unwrap()
            } else {
                0
            }
        };
        join_all((0..EVENTS).map(async |n| {
            bus.publish_detached(Counted { first: first(n) })
                .await
                .unwrap()
        }))
        .await;
        bus.start().await.unwrap();
        let began = Instant::now();
        let left = "SELECT count(*) FILTER (WHERE dead), count(*) FROM relaybus_deliveries";
        loop {
            let (dead, left): (i64, i64) =
                sqlx::query_as(left).fetch_one(store.pool()).await.unwrap();
            assert_eq!(dead, 0, "{level}: conflicts were counted");
            if left == 0 {
                break;
            }
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "{level}: {left} deliveries are left"
            );
            // sleep: polls the database while the deliveries are handled in the background.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let n: i32 = sqlx::query_scalar("SELECT n FROM counters WHERE id = 1")
            .fetch_one(store.pool())
            .await
            .unwrap();
        assert_eq!(
            u32::try_from(n).unwrap(),
            EVENTS,
            "{level}: each counts once"
        );
        assert!(
            seen.runs.load(Ordering::SeqCst) > EVENTS,
            "{level}: nothing met"
        );
        assert_eq!(seen.attempt.load(Ordering::SeqCst), 1, "{level}");
        bus.stop().await.unwrap();
    }
}

/// The store's own transactions ignore the default isolation level, so they get no serialization failures.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detached_publishes_do_not_conflict_under_a_serializable_default() {
    let schema = Schema::new();
    let store = store(&schema, "serializable").await;
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    store
        .append(tx.handle(), &one(0, Some("held")))
        .await
        .unwrap();
    let publishes: Vec<_> = (1..20)
        .map(|n| {
            let store = store.clone();
            tokio::spawn(async move {
                let mut batch = one(1 + n % 4, Some("held"));
                // Publish the same few event ids repeatedly, each time for one more handler.
                batch.events[0].fresh_id = false;
                batch.events[0].handlers = Arc::from([handler("h"), handler(&format!("h{n}"))]);
                publish(&store, batch).await
            })
        })
        .collect();
    // sleep: lets the publishes start waiting for the key.
    tokio::time::sleep(Duration::from_millis(200)).await;
    tx.commit().await.unwrap();
    for publish in publishes {
        publish.await.unwrap().unwrap();
    }
    store.parts().backend.close().await.unwrap();
}
