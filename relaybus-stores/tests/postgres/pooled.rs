//! The store behind PgBouncer: the contract, detection of the pooler, warnings and wake-ups.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use relaybus::store::EventStore;
use relaybus::store::{CommitError, HandleOf, StoreTransaction, TransactionOptions, WakeUp};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::{PostgresStoreBuilder, WakeUpMode};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions, PgSslMode};
use sqlx::{AssertSqlSafe, Connection, Executor, SqlSafeStr};
use tokio::sync::Notify;

use crate::kit::{self, LEASE, Schema, SchemaFactory, Worker, at, completions, fresh, ids, named};
use crate::log::Warnings;
use relaybus_servers::pgbouncer::{Pooler, with_prepared_statements};
use relaybus_servers::{Folder, Proxy};

/// The PgBouncer setting that ignores the startup parameters which the store's connections send.
pub const IGNORING: &str = "ignore_startup_parameters = extra_float_digits,options";
const NOT_KEPT: &str = "does not support prepared statements";

pub fn start(settings: &str) -> Pooler {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let program = relaybus_servers::postgres::install_pooler().unwrap();
    let name = format!(
        "relaybus-pgbouncer-{}-{}",
        std::process::id(),
        COUNT.fetch_add(1, Ordering::Relaxed)
    );
    let server = kit::options();
    let server = (server.get_host(), server.get_port());
    Pooler::start(&program, &std::env::temp_dir().join(name), server, settings)
        .expect("PgBouncer starts")
}

/// Returns the options for one of two shared poolers: one ignores unknown startup parameters, and the other rejects
/// them. Both stop with this process.
fn options(ignoring: bool) -> PgConnectOptions {
    static POOLERS: [OnceLock<Pooler>; 2] = [OnceLock::new(), OnceLock::new()];
    let running =
        POOLERS[usize::from(ignoring)].get_or_init(|| start(if ignoring { IGNORING } else { "" }));
    kit::options().host("127.0.0.1").port(running.port())
}

fn builder(ignoring: bool, schema: &str) -> PostgresStoreBuilder {
    PostgresStore::with_options(options(ignoring))
        .schema(schema)
        .max_connections(4)
}

// Half of the stores are configured for the pooler, and the others must detect it.
relaybus_testing::store_contract! {
    mod contract;
    factory = if relaybus_servers::halves::is_second() {
        SchemaFactory::new(|schema| builder(true, schema).prepared_statements(false).wake_up(WakeUpMode::Poll).scheduling(true).timers(true))
    } else {
        SchemaFactory::new(|schema| builder(false, schema).timers(true))
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_transactions_work_through_the_pooler() {
    for form in crate::totals::FORMS {
        let schema = Schema::new();
        let store = builder(true, &schema.name).build().unwrap();
        let (bus, totals) = crate::totals::bus(store, form).await;
        crate::totals::publish(&bus, 200, 10, |number| number % 10).await;
        assert_eq!(bus.drain().await.unwrap(), 200);
        assert_eq!(totals.sum().await, 200, "{form:?}");
        bus.stop().await.unwrap();
    }
}

/// A store behind the pooler that has not read the numbers of the existing handlers yet.
async fn new_process(schema: &Schema, pooler: &Pooler) -> PostgresStore {
    let direct = schema.builder().build().unwrap();
    direct.setup().await.unwrap();
    works(&direct, "first").await;
    let options = kit::options().host("127.0.0.1").port(pooler.port());
    let store = PostgresStore::with_options(options)
        .schema(&schema.name)
        .build()
        .unwrap();
    store.parts().backend.verify().await.unwrap();
    store
}

/// The publish holds the pooler's only server connection.
#[tokio::test]
async fn a_publish_for_known_handlers_needs_only_its_own_connection() {
    let (schema, pooler) = (Schema::new(), start("default_pool_size = 1"));
    let store = new_process(&schema, &pooler).await;
    let mut tx = store.pool().begin().await.unwrap();
    let second = named(&["second"], None, at(0));
    let stored = tokio::time::timeout(Duration::from_secs(60), store.append(tx.handle(), &second));
    stored.await.expect("a deadlock").unwrap();
    tx.commit().await.unwrap();
}

/// Once application code has ended the transaction, the pooler sends each message of the publish to a different server
/// connection.
#[tokio::test]
async fn a_publish_after_a_manual_commit_never_runs_another_clients_prepared_statement() {
    let (schema, pooler) = (Schema::new(), start(""));
    let store = new_process(&schema, &pooler).await;
    let sql =
        |text: &str| AssertSqlSafe(text.replace("{calls}", &format!("\"{}\".calls", schema.name)));
    let mut direct = kit::connect().await;
    let create = sql("CREATE TABLE {calls} ()");
    direct.execute(create).await.unwrap();
    let mut theirs = store.pool().begin().await.unwrap();
    let mut ours = store.begin(&TransactionOptions::default()).await.unwrap();
    theirs.execute("COMMIT").await.unwrap();
    ours.execute("COMMIT").await.unwrap();

    // Without a cache, sqlx prepares unnamed statements.
    let options = kit::options().host("127.0.0.1").port(pooler.port());
    let others = PgPoolOptions::new()
        .test_before_acquire(false)
        .connect_lazy_with(options.statement_cache_capacity(0).extra_float_digits(None));
    let mut open = try_join_all((0..4).map(|_| others.begin())).await.unwrap();
    for other in &mut open {
        other.execute("COMMIT").await.unwrap();
    }

    let late = named(&["late"], None, at(0));
    for (handle, expected) in [
        (theirs.handle(), "RELAYBUS_TRANSACTION_REQUIRED"),
        (ours.handle(), "RELAYBUS_TRANSACTION_ENDED"),
    ] {
        // Leave another client's prepared `INSERT` on every idle server connection. The publish must not execute it.
        for _ in 0..20 {
            let insert = sql("INSERT INTO {calls} DEFAULT VALUES").into_sql_str();
            open[0].prepare(insert).await.unwrap();
        }
        let error = store.append(handle, &late).await.unwrap_err();
        assert_eq!(error.code(), expected, "{error}");
    }
    let calls = direct.fetch_all(sql("TABLE {calls}")).await.unwrap();
    assert_eq!(calls.len(), 0);
}

#[tokio::test]
async fn a_publish_sends_one_commit_and_a_separate_check_only_without_named_statements() {
    assert_eq!(commits_and_checks_of_ten_publishes(100).await, [10, 0]);
    assert_eq!(commits_and_checks_of_ten_publishes(0).await, [10, 10]);
}

/// Uses a pooler that supports prepared statements. Also asserts that a publish in an ended transaction stores nothing.
async fn commits_and_checks_of_ten_publishes(cache: usize) -> [usize; 2] {
    let (schema, folder) = (Schema::new(), Folder::new("pgbouncer").unwrap());
    let program = with_prepared_statements(folder.path()).unwrap();
    let (server, files) = (kit::options(), folder.path().join("pooler"));
    let server = (server.get_host(), server.get_port());
    let settings = format!("{IGNORING}\nmax_prepared_statements = 200");
    let pooler = Pooler::start(&program, &files, server, &settings).unwrap();
    let counts: Arc<[AtomicUsize; 2]> = Arc::default();
    let counted = Arc::clone(&counts);
    let count = move |message: &[u8]| {
        let text = String::from_utf8_lossy(message);
        for (count, part) in counted.iter().zip(["COMMIT", "IS DISTINCT FROM 'open'"]) {
            count.fetch_add(usize::from(text.contains(part)), Ordering::Relaxed);
        }
        false
    };
    let proxy = Proxy::for_postgres(&format!("127.0.0.1:{}", pooler.port()), count).unwrap();
    let options = kit::options().host("127.0.0.1").port(proxy.port());
    let options = options.ssl_mode(PgSslMode::Disable);
    let store = PostgresStore::with_options(options.statement_cache_capacity(cache))
        .schema(&schema.name)
        .wake_up(WakeUpMode::Poll)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    let publish = async |id: &str, sql: &'static str| {
        let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
        tx.execute(sqlx::query("SELECT 1")).await.unwrap();
        tx.execute(sql).await.unwrap();
        store
            .append(tx.handle(), &named(&[id], None, at(0)))
            .await?;
        tx.commit().await.unwrap();
        Ok::<(), relaybus::Error>(())
    };
    publish("first", "SELECT 1").await.unwrap();
    let read = || counts.each_ref().map(|one| one.swap(0, Ordering::Relaxed));
    read();
    for number in 0..10 {
        publish(&number.to_string(), "SELECT 1").await.unwrap();
    }
    let sent: [usize; 2] = read();

    for end in ["COMMIT", "ROLLBACK", "COMMIT; BEGIN"] {
        let error = publish("late", end).await.unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_TRANSACTION_ENDED", "{end}: {error}");
    }
    let events = AssertSqlSafe(format!("TABLE \"{}\".relaybus_events", schema.name));
    let stored = kit::connect().await.fetch_all(events).await.unwrap();
    assert_eq!(stored.len(), 11);
    sent
}

#[tokio::test]
async fn dropping_an_unfinished_publish_prevents_the_commit() {
    let schema = Schema::new();
    let store = builder(true, &schema.name).build().unwrap();
    store.setup().await.unwrap();
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    let dropped = named(&["dropped"], None, at(0));
    assert!(store.append(tx.handle(), &dropped).now_or_never().is_none());
    let refused = tx.commit().await.unwrap_err();
    assert!(matches!(refused, CommitError::RolledBack(_)), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_publishers_succeed_through_a_pooler_with_two_server_connections() {
    let (schema, pooler) = (Schema::new(), start("default_pool_size = 2"));
    let direct = schema.builder().build().unwrap();
    let (direct, totals) = crate::totals::bus(direct, crate::totals::Form::Single).await;
    let mut buses = Vec::new();
    for _ in 0..2 {
        let options = kit::options().host("127.0.0.1").port(pooler.port());
        let store = PostgresStore::with_options(options)
            .schema(&schema.name)
            .build()
            .unwrap();
        let bus = relaybus::RelayBus::builder(store)
            .transaction_timeout("60s")
            .provide_shared(totals.clone());
        buses.push(
            bus.handlers(relaybus::handlers![crate::totals::single])
                .build()
                .unwrap(),
        );
    }
    try_join_all(buses.iter().map(|bus| bus.start()))
        .await
        .unwrap();
    let publishers = (0..20).zip(buses.iter().cycle()).map(async |(row, bus)| {
        for _ in 0..5 {
            let event = crate::totals::Added { key: None, row };
            bus.transaction::<_, relaybus::Error>(async |tx| bus.publish(tx, event).await)
                .await?;
        }
        Ok::<_, relaybus::Error>(())
    });
    try_join_all(publishers).await.unwrap();
    try_join_all(buses.iter().map(|bus| bus.stop()))
        .await
        .unwrap();
    direct.drain().await.unwrap();
    assert_eq!(totals.sum().await, 100);
    direct.stop().await.unwrap();
}

async fn works(store: &PostgresStore, id: &str) {
    store
        .parts()
        .outbox
        .append_alone(&named(&[id], Some("k"), at(0)))
        .await
        .unwrap();
    let mut worker = Worker::new(store, &["h"], at(1)).await;
    let claimed = worker.claim(10, at(1)).await;
    assert_eq!(ids(&claimed), [id]);
    assert_eq!(
        worker.complete(&claimed[0], at(2)).await,
        relaybus::store::Settled::Applied
    );
    worker.close(at(2)).await;
}

/// A store that is not configured for the pooler logs one warning and loses no event.
#[tokio::test]
async fn a_pooler_is_detected_before_the_first_statement() {
    for ignoring in [true, false] {
        let schema = Schema::new();
        let warnings = Warnings::collect();
        let store = builder(ignoring, &schema.name).build().unwrap();
        store.setup().await.unwrap();
        assert!(!store.prepares_statements());
        assert!(
            !store.parts().backend.capabilities().reports_commits,
            "nothing is heard through it"
        );
        for n in 0..30 {
            works(&store, &format!("e{n}")).await;
        }
        assert_eq!(warnings.count(NOT_KEPT), 1);
        store.parts().backend.close().await.unwrap();
    }
}

#[tokio::test]
async fn a_store_that_is_configured_for_the_pooler_or_connects_directly_logs_no_warning() {
    let schema = Schema::new();
    let warnings = Warnings::collect();
    let told = builder(true, &schema.name)
        .prepared_statements(false)
        .wake_up(WakeUpMode::Poll)
        .build()
        .unwrap();
    told.setup().await.unwrap();
    works(&told, "a").await;
    let direct = schema.builder().build().unwrap();
    direct.parts().backend.verify().await.unwrap();
    works(&direct, "b").await;
    assert!(
        !told.prepares_statements()
            && direct.prepares_statements()
            && direct.parts().backend.capabilities().reports_commits
    );
    assert_eq!(warnings.count(""), 0);
    told.parts().backend.close().await.unwrap();
    direct.parts().backend.close().await.unwrap();
}

/// In session mode, PgBouncer gives each connection its own server session, so everything works except startup
/// parameters.
#[tokio::test]
async fn a_pooler_in_session_mode_keeps_prepared_statements_and_wake_ups() {
    let schema = Schema::new();
    let running = start("pool_mode = session\nserver_reset_query = DISCARD ALL");
    let warnings = Warnings::collect();
    let options = kit::options().host("127.0.0.1").port(running.port());
    let store = PostgresStore::with_options(options)
        .schema(&schema.name)
        .max_connections(4)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    assert!(store.prepares_statements() && store.parts().backend.capabilities().reports_commits);
    works(&store, "e").await;
    assert_eq!(warnings.count(""), 0);
    store.parts().backend.close().await.unwrap();
}

/// A pooler can appear later, for example after an address change. The store retries the failed statement and stops
/// preparing statements.
#[tokio::test]
async fn losing_prepared_statements_fails_no_publish() {
    let schema = Schema::new();
    let warnings = Warnings::collect();
    let pool = PgPoolOptions::new()
        .max_connections(1)
        .connect_with(kit::options())
        .await
        .unwrap();
    let store = PostgresStore::with_pool(pool.clone())
        .schema(&schema.name)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    // A large batch is published through the connection pool.
    let large = |from: u64| fresh(from, 101, |_| None, &["other"], at(0));
    store.parts().outbox.append_alone(&large(0)).await.unwrap();
    works(&store, "a").await;
    // Replace the prepared statements with different SQL. Dropping them would cause no error, because sqlx prepares
    // them again.
    let replace =
        "DO $$ DECLARE n text; BEGIN FOR n IN SELECT name FROM pg_prepared_statements LOOP
        EXECUTE format('DEALLOCATE %I; PREPARE %1$I AS SELECT 1', n); END LOOP; END $$";
    sqlx::raw_sql(replace).execute(&pool).await.unwrap();
    assert_eq!(
        store
            .parts()
            .outbox
            .append_alone(&large(1_000))
            .await
            .unwrap()
            .outcomes
            .len(),
        101
    );
    assert!(!store.prepares_statements());
    works(&store, "b").await;
    assert_eq!(warnings.count(NOT_KEPT), 1);
    store.parts().backend.close().await.unwrap();
}

/// `LISTEN` does not work through the pooler, but `NOTIFY` does.
#[tokio::test]
async fn a_publisher_behind_a_pooler_wakes_a_directly_connected_worker() {
    let schema = Schema::new();
    let (publisher, worker) = (
        builder(true, &schema.name).build().unwrap(),
        schema.builder().build().unwrap(),
    );
    publisher.setup().await.unwrap();
    worker.parts().backend.verify().await.unwrap();
    let signal = Arc::new(Notify::new());
    let wake: WakeUp = Arc::new({
        let signal = Arc::clone(&signal);
        move || signal.notify_one()
    });
    let guard = worker.parts().outbox.watch(wake).await.unwrap();
    publisher
        .parts()
        .outbox
        .append_alone(&named(&["alone"], None, at(0)))
        .await
        .unwrap();
    let soon = Duration::from_secs(10);
    tokio::time::timeout(soon, signal.notified())
        .await
        .expect("a wake-up");
    while tokio::time::timeout(Duration::from_millis(200), signal.notified())
        .await
        .is_ok()
    {}
    let mut connection = sqlx::ConnectOptions::connect(&options(true).extra_float_digits(None))
        .await
        .unwrap();
    let mut tx = connection.begin().await.unwrap();
    publisher
        .append(tx.handle(), &named(&["within"], None, at(0)))
        .await
        .unwrap();
    while tokio::time::timeout(Duration::from_millis(200), signal.notified())
        .await
        .is_ok()
    {}
    tx.commit().await.unwrap();
    tokio::time::timeout(soon, signal.notified())
        .await
        .expect("a wake-up at the commit");
    drop(guard);
    publisher.parts().backend.close().await.unwrap();
    worker.parts().backend.close().await.unwrap();
}

/// Runs a worker until it stays idle. Returns the event ids in the order of their claims.
async fn handled_by_one(store: PostgresStore) -> Vec<String> {
    let mut worker = Worker::new(&store, &["h"], at(1)).await;
    let (mut seen, mut idle, mut done) = (Vec::new(), 0, Vec::new());
    while idle < 40 {
        let turn = worker.sweep(&done, 10, at(1)).await.unwrap();
        done = completions(&turn.runs);
        idle = if turn.runs.is_empty() { idle + 1 } else { 0 };
        let deliveries = turn.runs.iter().flat_map(|run| &run.deliveries);
        seen.extend(deliveries.map(|one| one.event.id.as_str().to_owned()));
        tokio::time::sleep(Duration::from_millis(5)).await; // sleep: others publish meanwhile
    }
    worker.close(at(1)).await;
    store.parts().backend.close().await.unwrap();
    seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_clients_on_few_server_connections_deliver_every_event_in_key_order() {
    const KEYS: u64 = 5;
    const EVENTS: u64 = 60;
    let schema = Schema::new();
    let running = start("default_pool_size = 3");
    let options = kit::options().host("127.0.0.1").port(running.port());
    let make = || {
        PostgresStore::with_options(options.clone())
            .schema(&schema.name)
            .max_connections(6)
            .build()
            .unwrap()
    };
    let first = make();
    first.setup().await.unwrap();
    let mut tasks = Vec::new();
    for key in 0..KEYS {
        let store = make();
        tasks.push(tokio::spawn(async move {
            for n in 0..EVENTS {
                store
                    .parts()
                    .outbox
                    .append_alone(&named(
                        &[&format!("{key}-{n:03}")],
                        Some(&format!("k{key}")),
                        at(0),
                    ))
                    .await
                    .unwrap();
            }
            store.parts().backend.close().await.unwrap();
        }));
    }
    let mut workers = Vec::new();
    for _ in 0..3 {
        workers.push(tokio::spawn(handled_by_one(make())));
    }
    for task in tasks {
        task.await.unwrap();
    }
    let mut all = Vec::new();
    for worker in workers {
        let seen = worker.await.unwrap();
        for key in 0..KEYS {
            let prefix = format!("{key}-");
            let of_key: Vec<_> = seen.iter().filter(|id| id.starts_with(&prefix)).collect();
            assert!(
                of_key.is_sorted(),
                "a worker got a key out of order: {of_key:?}"
            );
        }
        all.extend(seen);
    }
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len() as u64, KEYS * EVENTS);
    first.parts().backend.close().await.unwrap();
    let _ = LEASE;
}

#[tokio::test]
async fn indexes_are_built_concurrently_through_the_pooler() {
    let schema = Schema::new();
    let store = builder(false, &schema.name).build().unwrap();
    store.setup().await.unwrap();
    let tables = format!("{}.relaybus_", schema.name);
    let mut direct = kit::connect().await;
    let downgrade = format!(
        "DROP INDEX {tables}deliveries_moved; UPDATE {tables}meta SET value = 2 WHERE name = 'version'"
    );
    let downgrade = sqlx::raw_sql(sqlx::AssertSqlSafe(downgrade));
    downgrade.execute(&mut direct).await.unwrap();
    store.complete_setup().await.unwrap();
    let valid = format!(
        "SELECT indisvalid FROM pg_index WHERE indexrelid = '{tables}deliveries_moved'::regclass"
    );
    let valid = sqlx::query_scalar::<_, bool>(sqlx::AssertSqlSafe(valid));
    assert!(valid.fetch_one(&mut direct).await.unwrap());
    works(&store, "a").await;
    store.parts().backend.close().await.unwrap();
}
