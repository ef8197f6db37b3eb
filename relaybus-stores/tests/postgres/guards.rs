//! The checks that keep one event from affecting other events or the pool's connections.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::store::{
    CommitRequest, DeliveryQuery, DeliveryStatus, EventStore, HandleOf, StoreTransaction,
    TransactionOptions,
};
use relaybus::{Event, EventBatch, RelayBus, consumer, handlers};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PostgresStoreBuilder;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};

use crate::early_ends::{self, CANCELLED};
use crate::kit::{self, Schema, Worker, at, completions, fresh};
use crate::log::Warnings;
use crate::proxy::Proxy;

const WRITE: &str = "INSERT INTO effects DEFAULT VALUES";

/// An event that lists the SQL statements for its handler to run.
#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("guards.scripted.v1", key = key)]
struct Scripted {
    key: String,
    steps: Vec<String>,
}

async fn perform(event: &Scripted, tx: &mut PgConnection) -> sqlx::Result<()> {
    for step in &event.steps {
        if step == CANCELLED {
            early_ends::end!(tx, CANCELLED);
        } else {
            tx.execute(AssertSqlSafe(step.as_str())).await?;
        }
    }
    Ok(())
}

#[consumer(
    Scripted,
    id = "alone",
    transactional,
    retry(attempts = 1),
    on_dead = "release"
)]
async fn alone(event: &Scripted, tx: &mut PgConnection) -> sqlx::Result<()> {
    perform(event, tx).await
}

#[consumer(
    Scripted,
    id = "sharing",
    transactional,
    batch = 10,
    retry(attempts = 1),
    on_dead = "release"
)]
async fn sharing(event: &Scripted, tx: &mut PgConnection) -> sqlx::Result<()> {
    perform(event, tx).await
}

#[consumer(Scripted, id = "by_default", transactional)]
async fn by_default(event: &Scripted, tx: &mut PgConnection) -> sqlx::Result<()> {
    perform(event, tx).await
}

#[consumer(Scripted, id = "all_at_once", transactional, batch = 10)]
async fn all_at_once(events: &[Scripted], tx: &mut PgConnection) -> sqlx::Result<()> {
    perform(&events[0], tx).await
}

fn options(schema: &Schema) -> PgConnectOptions {
    kit::options().options([("search_path", &*schema.name)])
}

fn on_pool(options: PgConnectOptions, is_supplied: bool) -> PostgresStoreBuilder {
    match is_supplied {
        true => PostgresStore::with_pool(
            PgPoolOptions::new()
                .max_connections(2)
                .connect_lazy_with(options),
        ),
        false => PostgresStore::with_options(options),
    }
}

async fn open(store: PostgresStoreBuilder, schema: &Schema) -> PostgresStore {
    let store = store
        .schema(&schema.name)
        .max_connections(2)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    let create = "CREATE TABLE effects (tenant text DEFAULT current_setting('app.tenant', true))";
    store.pool().execute(create).await.unwrap();
    store
}

/// Handles one event for each script. Returns the number of rows without a tenant, and the errors of the dead letters.
async fn handle(store: PostgresStore, shares: bool, scripts: &[&[&str]]) -> (i64, Vec<String>) {
    let bus = match shares {
        true => RelayBus::builder(store).handlers(handlers![sharing]),
        false => RelayBus::builder(store).handlers(handlers![alone]),
    };
    let bus = bus.build().unwrap();
    let events = scripts.iter().map(|steps| Scripted {
        key: "k".to_owned(),
        steps: steps.iter().map(ToString::to_string).collect(),
    });
    bus.publish_all_detached(EventBatch::from_iter(events))
        .await
        .unwrap();
    bus.drain().await.unwrap();
    let rows = sqlx::query_scalar("SELECT count(*) FROM effects WHERE coalesce(tenant, '') = ''");
    let rows = rows.fetch_one(bus.store().pool()).await.unwrap();
    let dead = bus
        .list_deliveries(&DeliveryQuery::all())
        .await
        .unwrap()
        .deliveries;
    bus.stop().await.unwrap();
    (
        rows,
        dead.iter()
            .map(|one| format!("{:?}", one.last_error))
            .collect(),
    )
}

#[tokio::test]
async fn the_after_release_hook_of_a_supplied_pool_runs_between_events() {
    let schema = Schema::new();
    let pool = PgPoolOptions::new().after_release(|connection, _| {
        Box::pin(async move { connection.execute("RESET ALL").await.map(|_| true) })
    });
    let store = open(
        PostgresStore::with_pool(pool.connect_lazy_with(options(&schema))),
        &schema,
    )
    .await;
    let scripts: [&[&str]; 3] = [&["SET app.tenant = acme", WRITE], &[WRITE], &[WRITE]];
    assert_eq!(handle(store, false, &scripts).await, (2, Vec::new()));
}

#[tokio::test]
async fn a_handler_cannot_write_after_ending_its_transaction() {
    let ends = [CANCELLED, "ROLLBACK", "COMMIT"];
    for (end, is_supplied) in ends.into_iter().flat_map(|end| [(end, false), (end, true)]) {
        let schema = Schema::new();
        let store = open(on_pool(options(&schema), is_supplied), &schema).await;
        // The first event runs in a new transaction. The third runs in a transaction that the second event's commit
        // began.
        let scripts: [&[&str]; 4] = [&[end, WRITE], &[WRITE], &[end, WRITE], &[WRITE]];
        let (rows, errors) = handle(store, false, &scripts).await;
        assert_eq!((rows, errors.len()), (2, 2), "{end}");
        assert!(
            errors
                .iter()
                .all(|error| error.contains("had ended before")),
            "{errors:?}"
        );
    }
}

#[tokio::test]
async fn a_publish_after_a_manual_rollback_fails_and_says_why() {
    let schema = Schema::new();
    let store = open(PostgresStore::with_options(options(&schema)), &schema).await;
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    tx.connection().execute("ROLLBACK").await.unwrap();
    let late = fresh(0, 1, |_| None, &["h"], at(0));
    let error = store.append(tx.handle(), &late).await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_TRANSACTION_ENDED");
}

#[tokio::test]
async fn a_savepoint_costs_no_attempt_when_events_share_a_transaction() {
    for place in 0..3 {
        let (schema, warnings) = (Schema::new(), Warnings::collect());
        let store = open(PostgresStore::with_options(options(&schema)), &schema).await;
        let mut scripts: [&[&str]; 3] = [&[WRITE]; 3];
        scripts[place] = &[WRITE, "SAVEPOINT a; ROLLBACK TO a"];
        assert_eq!(handle(store, true, &scripts).await, (3, Vec::new()));
        assert_eq!(
            (
                warnings.count("its savepoint"),
                warnings.count("ended early")
            ),
            (1, 0)
        );
    }
}

#[tokio::test]
async fn a_handler_that_ends_its_transaction_is_not_retried() {
    for (is_supplied, steps, rows) in [
        (true, [WRITE, "COMMIT", WRITE], 1),
        (true, [WRITE, CANCELLED, WRITE], 0),
        (false, [WRITE, "COMMIT", WRITE], 1),
        (false, [WRITE, CANCELLED, WRITE], 0),
    ] {
        for handlers in [handlers![by_default], handlers![all_at_once]] {
            let schema = Schema::new();
            let store = match is_supplied {
                true => PostgresStore::with_pool(
                    PgPoolOptions::new().connect_lazy_with(options(&schema)),
                ),
                false => PostgresStore::with_options(options(&schema)),
            };
            let builder = RelayBus::builder(open(store, &schema).await);
            let bus = builder.handlers(handlers).build().unwrap();
            let events = [(); 2].map(|()| Scripted {
                key: "k".to_owned(),
                steps: steps.map(str::to_owned).into(),
            });
            bus.publish_all_detached(events).await.unwrap();
            bus.drain().await.unwrap();
            let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM effects");
            let stored = count.fetch_one(bus.store().pool()).await.unwrap();
            let left = bus.list_deliveries(&DeliveryQuery::all()).await.unwrap();
            assert_eq!(
                (stored, left.deliveries[0].status),
                (rows, DeliveryStatus::Dead),
                "{steps:?}"
            );
            bus.stop().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_failure_to_set_up_a_shared_transaction_costs_no_attempt() {
    let (schema, warnings) = (Schema::new(), Warnings::collect());
    let proxy = Proxy::start(options(&schema)).await;
    let store = open(PostgresStore::with_options(proxy.options()), &schema).await;
    proxy.misspell("pg_export_snapshot");
    let scripts: [&[&str]; 6] = [&[WRITE]; 6];
    assert_eq!(handle(store, true, &scripts).await, (6, Vec::new()));
    assert_eq!(warnings.count("could not protect"), 1);
}

#[tokio::test]
async fn a_connection_configured_as_read_only_stays_read_only() {
    let schema = Schema::new();
    open(PostgresStore::with_options(options(&schema)), &schema).await;
    let read_only = options(&schema).options([("default_transaction_read_only", "on")]);
    let store = PostgresStore::with_options(read_only)
        .schema(&schema.name)
        .build()
        .unwrap();
    for _ in 0..3 {
        let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
        let shown = sqlx::query_scalar::<_, String>("SHOW transaction_read_only");
        assert_eq!(shown.fetch_one(tx.connection()).await.unwrap(), "on");
        tx.commit().await.unwrap();
    }
}

/// Checks that both connections of the pool are writable and outside any transaction.
async fn assert_clean(store: &PostgresStore, case: &str) {
    const STATE: &str = "DO $$ BEGIN
        ASSERT current_setting('default_transaction_read_only') = 'off', 'read-only';
        ASSERT now() = statement_timestamp(), 'in a transaction';
        ASSERT NOT EXISTS (SELECT FROM pg_cursors WHERE name <> ''), 'has a cursor';
    END $$";
    for connection in join_all([store.pool().acquire(), store.pool().acquire()]).await {
        let mut connection = connection.unwrap();
        assert!(!connection.is_in_transaction(), "{case}");
        connection.execute(STATE).await.expect(case);
    }
}

/// Drops `future` at its await point number `point`. Returns `false` if the future finished earlier.
async fn drop_at(point: u64, future: impl Future) -> bool {
    let (mut future, mut passed) = (pin!(future), 0);
    std::future::poll_fn(|context| {
        passed += 1;
        match future.as_mut().poll(context) {
            Poll::Pending if passed <= point => Poll::Pending,
            polled => Poll::Ready(polled.is_pending()),
        }
    })
    .await
}

/// The proxy runs on this thread, so every message is an await point.
#[tokio::test]
async fn a_dropped_future_leaves_no_read_only_connection_in_the_pool() {
    drop_everywhere(false).await;
    drop_everywhere(true).await;
}

async fn drop_everywhere(is_supplied: bool) {
    let schema = Schema::new();
    let proxy = Proxy::start(options(&schema)).await;
    let builder = on_pool(proxy.options(), is_supplied).chain_transactions(true);
    let store = open(builder, &schema).await;
    store
        .parts()
        .outbox
        .append_alone(&fresh(0, 200, |_| None, &["h"], at(0)))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(1)).await;
    let completed = completions(&worker.sweep(&[], 200, at(1)).await.unwrap().runs);
    let begin = async || {
        store
            .begin(&TransactionOptions::of_handler())
            .await
            .unwrap()
    };
    for (point, one) in (0..).zip(completed.chunks(1)) {
        let mut request = CommitRequest::new(one, at(2));
        request.chains = true;
        let every_path = async {
            let mut tx = begin().await;
            tx.protect_writes().await.unwrap();
            let chained = store.complete_and_commit(tx, &request).await.unwrap();
            chained.unwrap().commit().await.unwrap();
            // This transaction reuses the previous connection. Its commit fails, because the delivery is already
            // completed.
            store
                .complete_and_commit(begin().await, &request)
                .await
                .unwrap_err();
            for way in early_ends::WAYS {
                let mut tx = begin().await;
                early_ends::end!(tx.connection(), *way);
                tx.connection().execute(WRITE).await.unwrap_err();
                tx.rollback().await.unwrap();
            }
        };
        let was_dropped = drop_at(point, every_path).await;
        assert_clean(&store, &format!("point {point}")).await;
        if !was_dropped {
            return assert!(point > 20, "{point}");
        }
    }
    panic!("there are more await points than deliveries");
}

#[tokio::test]
async fn a_query_that_fails_halfway_leaves_no_read_only_connection_in_the_pool() {
    fail_halfway(false).await;
    fail_halfway(true).await;
}

async fn fail_halfway(is_supplied: bool) {
    let schema = Schema::new();
    let proxy = Proxy::start(options(&schema)).await;
    let builder = on_pool(proxy.options(), is_supplied).chain_transactions(true);
    let store = open(builder, &schema).await;
    let mut timed = TransactionOptions::default();
    timed.budget = Some(Duration::from_secs(60));
    proxy.misspell("idle_in_transaction_session_timeout");
    store.begin(&timed).await.unwrap_err();
    assert_clean(&store, "begin").await;

    let tx = store.begin(&timed).await.unwrap();
    proxy.misspell("default_transaction_read_only");
    tx.commit().await.unwrap_err();
    assert_clean(&store, "commit").await;

    let tx = store.begin(&timed).await.unwrap();
    proxy.misspell("default_transaction_read_only");
    tx.rollback().await.unwrap();
    assert_clean(&store, "rollback").await;
}
