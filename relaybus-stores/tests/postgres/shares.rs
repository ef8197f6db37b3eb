//! Handlers, blocked publishes and the application share one connection pool. The bus never takes the last connection,
//! and never deadlocks with its caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use relaybus::{BoxError, RelayBus, State, consumer, handlers};
use relaybus_stores::PostgresStore;
use sqlx::postgres::{PgConnection, PgPoolOptions};
use tokio::sync::Semaphore;

use crate::kit::{Schema, options};

/// The longest that the application may wait for a connection: less than the transaction timeout, but enough on a busy
/// machine.
const SOON: Duration = Duration::from_secs(4);

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("shares.slow.v1")]
struct Slow {}

/// An event without a handler.
#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("shares.kept.v1", key = key)]
struct Kept {
    key: String,
}

fn kept(key: &str) -> Kept {
    Kept {
        key: key.to_owned(),
    }
}

#[derive(Debug)]
struct Gate {
    began: AtomicU32,
    go_on: Semaphore,
}

#[consumer(Slow, id = "slow", transactional)]
async fn slow(_: &Slow, tx: &mut PgConnection, gate: State<Gate>) -> Result<(), sqlx::Error> {
    sqlx::query("SELECT 1").execute(tx).await?;
    gate.began.fetch_add(1, Ordering::SeqCst);
    let _ = gate.go_on.acquire().await;
    Ok(())
}

/// Starts a bus on a pool of ten connections, with `SOON` as the acquire timeout.
async fn bus(schema: &Schema, gate: &Arc<Gate>) -> RelayBus<PostgresStore> {
    let pool = PgPoolOptions::new()
        .max_connections(10)
        .acquire_timeout(SOON)
        .connect_lazy_with(options());
    let store = PostgresStore::with_pool(pool)
        .schema(&schema.name)
        .build()
        .unwrap();
    let bus = RelayBus::builder(store)
        .handlers(handlers![slow])
        .provide_shared(Arc::clone(gate))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus
}

fn gate() -> Arc<Gate> {
    Arc::new(Gate {
        began: AtomicU32::new(0),
        go_on: Semaphore::new(0),
    })
}

/// Runs 20 application transactions one after another, and returns the longest duration.
async fn transactions(bus: &RelayBus<PostgresStore>) -> Result<Duration, BoxError> {
    let mut longest = Duration::ZERO;
    for n in 0..20 {
        let began = Instant::now();
        bus.transaction(async |tx| bus.publish(tx, kept(&format!("free-{n}"))).await)
            .await?;
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}

/// There are enough slow transactional handlers to occupy every connection of the pool.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_handlers_leave_connections_to_the_application() {
    let (schema, gate) = (Schema::new(), gate());
    let bus = bus(&schema, &gate).await;
    join_all((0..20).map(async |_| bus.publish_detached(Slow {}).await.unwrap())).await;
    while gate.began.load(Ordering::SeqCst) < 7 {
        tokio::task::yield_now().await;
    }
    // sleep: long enough for more handlers to start if they could get a connection.
    tokio::time::sleep(Duration::from_millis(300)).await;
    transactions(&bus).await.unwrap();
    assert_eq!(gate.began.load(Ordering::SeqCst), 7, "of ten connections");
    gate.go_on.close();
    while gate.began.load(Ordering::SeqCst) < 20 {
        tokio::task::yield_now().await;
    }
    bus.stop().await.unwrap();
}

/// The publishes wait for an ordering key that an open transaction has locked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishes_that_wait_leave_connections_to_the_application() {
    let (schema, gate) = (Schema::new(), gate());
    let bus = bus(&schema, &gate).await;
    let mut holding = bus.begin().await.unwrap();
    bus.publish(holding.store_transaction(), kept("held"))
        .await
        .unwrap();
    let waiting: Vec<_> = (0..40)
        .map(|n| {
            let bus = bus.clone();
            tokio::spawn(async move {
                // relaybus-lint: allow(publish_detached): these separate tasks are meant to wait for the transaction
                let publish = bus.publish_detached(kept("held"));
                if n % 2 == 0 {
                    publish.await
                } else {
                    publish.id(format!("own-{n}")).await
                }
            })
        })
        .collect();
    // sleep: lets the publishes start waiting for the key.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let longest = transactions(&bus).await.unwrap();
    assert!(
        longest < SOON,
        "{longest:?} for a transaction of another key"
    );
    assert!(waiting.iter().all(|one| !one.is_finished()));
    holding.commit().await.unwrap();
    let began = Instant::now();
    for one in waiting {
        one.await.unwrap().unwrap();
    }
    assert!(
        began.elapsed() < Duration::from_secs(5),
        "{:?}",
        began.elapsed()
    );
    bus.stop().await.unwrap();
}

/// Without the rejection, the publish would block until its caller's transaction timed out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_publish_that_would_wait_for_its_own_transaction_is_rejected() {
    let (schema, gate) = (Schema::new(), gate());
    let bus = bus(&schema, &gate).await;
    let (one, began) = (&bus, Instant::now());
    let ended: Result<(), BoxError> = bus
        .transaction(async |tx| {
            one.publish(&mut *tx, kept("mine")).await?;
            one.publish(&mut *tx, Slow {}).id("my-id").await?;
            // Keys and ids that the transaction has not locked can be published.
            // relaybus-lint: allow(publish_detached): the test checks which calls are rejected
            one.publish_detached(kept("free")).await?;
            // relaybus-lint: allow(publish_detached): the test checks which calls are rejected
            one.publish_detached(Slow {}).await?;
            // The futures are boxed, because together they are too large for a test's stack.
            let refused = [
                // relaybus-lint: allow(publish_detached): the test checks which calls are rejected
                Box::pin(async { one.publish_detached(kept("mine")).await.unwrap_err() }).await,
                Box::pin(async {
                    // relaybus-lint: allow(publish_detached): the test checks which calls are rejected
                    one.publish_all_detached(vec![kept("free"), kept("mine")])
                        .await
                        .unwrap_err()
                })
                .await,
                // relaybus-lint: allow(publish_detached): the test checks which calls are rejected
                Box::pin(async { one.publish_detached(Slow {}).id("my-id").await.unwrap_err() })
                    .await,
                Box::pin(async {
                    one.transaction(async |tx| one.publish(tx, kept("mine")).await)
                        .await
                        .unwrap_err()
                })
                .await,
            ];
            for error in refused {
                assert_eq!(error.code(), "RELAYBUS_TRANSACTION_REQUIRED");
                assert!(error.to_string().contains("bus.publish(tx, ..)"), "{error}");
            }
            // Publishing through the transaction's connection counts as the same transaction.
            one.publish(tx.connection(), kept("mine")).await?;
            one.publish(tx, kept("mine")).await?;
            Ok(())
        })
        .await;
    ended.unwrap();
    assert!(began.elapsed() < SOON, "{:?}", began.elapsed());
    bus.publish_detached(kept("mine")).await.unwrap();
    gate.go_on.close();
    bus.stop().await.unwrap();
}
