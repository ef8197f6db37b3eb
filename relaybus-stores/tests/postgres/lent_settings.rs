//! Compares the connections that the store lends to application code with a default sqlx connection to the same URL.
//!
//! Each difference must be listed here and in the module documentation of `src/postgres/mod.rs`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::{BoxError, Event, EventBatch, RelayBus, State, consumer, handlers};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PostgresStoreBuilder;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions, PgRow};
use sqlx::{Connection, PgConnection, PgPool, Row};

use crate::kit::{self, Schema};

/// Names of settings, each with the value that the store gives it.
type Intended = &'static [(&'static str, &'static str)];
type Settings = BTreeMap<String, String>;

/// The setting that lets the store detect when application code has ended the transaction.
const MARKER: Intended = &[("relaybus.transaction", "open")];
/// The server must notice a lost client and release its locks before the worker's lease ends.
const LIVENESS: Intended = &[
    ("tcp_keepalives_idle", "10"),
    ("tcp_keepalives_interval", "3"),
    ("tcp_keepalives_count", "3"),
    ("client_connection_check_interval", "250"),
];
/// If application code commits or rolls back by itself, its later writes must fail instead of autocommitting.
const GUARD: Intended = &[("default_transaction_read_only", "on")];
/// The server enforces the bus's `transaction_timeout`, so that a stalled process cannot keep its locks.
const BUS_TIMEOUT: Intended = &[
    ("statement_timeout", "50000"),
    ("idle_in_transaction_session_timeout", "50000"),
    ("transaction_timeout", "50000"),
];
/// The server enforces a handler's timeout, so that a stalled handler cannot keep its locks.
const HANDLER_TIMEOUT: Intended = &[
    ("statement_timeout", "40000"),
    ("idle_in_transaction_session_timeout", "40000"),
    ("transaction_timeout", "40000"),
];

/// URL parameters for settings that the store's internal connections or its transactions also set.
const PARAMETERS: &str = "application_name=shop&statement-cache-capacity=7\
    &options[search_path]=pg_catalog&options[app.tenant]=acme&options[synchronous_commit]=local\
    &options[default_transaction_isolation]=repeatable%20read&options[jit]=on\
    &options[statement_timeout]=30s&options[lock_timeout]=20s&options[tcp_keepalives_idle]=99";

/// The `DO` block loads PL/pgSQL, whose settings would otherwise exist only on connections that have called a function.
/// `pg_settings` omits the role and custom settings.
const OBSERVE: &str = "DO $$ BEGIN END $$;
    SELECT name, setting FROM pg_settings
    UNION ALL SELECT name, coalesce(current_setting(name, true), '')
      FROM unnest(ARRAY['role', 'session_authorization', 'app.tenant', 'relaybus.transaction']) AS name
    UNION ALL VALUES ('current_user', current_user::text), ('current_database', current_database()::text),
      ('current_schemas', current_schemas(true)::text), ('uses_tcp', (inet_client_addr() IS NOT NULL)::text),
      ('channels', ARRAY(SELECT pg_listening_channels())::text)";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("lent.asked.v1", key = key)]
struct Asked {
    key: String,
}

/// For each handler call: the connection's actual settings, and the expected timeouts.
#[derive(Default)]
struct Observed(Mutex<Vec<(Settings, Intended)>>);

#[consumer(Asked, id = "unlimited", transactional)]
async fn unlimited(_: &Asked, tx: &mut PgConnection, all: State<Observed>) -> sqlx::Result<()> {
    record(tx, &all, &[]).await
}

#[consumer(Asked, id = "limited", transactional, timeout = "40s")]
async fn limited(_: &Asked, tx: &mut PgConnection, all: State<Observed>) -> sqlx::Result<()> {
    record(tx, &all, HANDLER_TIMEOUT).await
}

#[consumer(Asked, id = "sharing", transactional, batch = 10)]
async fn sharing(_: &Asked, tx: &mut PgConnection, all: State<Observed>) -> sqlx::Result<()> {
    record(tx, &all, &[]).await
}

async fn record(tx: &mut PgConnection, all: &Observed, timeouts: Intended) -> sqlx::Result<()> {
    let settings: Settings = observe(tx).await?;
    all.0.lock().unwrap().push((settings, timeouts));
    Ok(())
}

async fn observe(connection: &mut PgConnection) -> sqlx::Result<Settings> {
    let rows: Vec<PgRow> = sqlx::raw_sql(OBSERVE).fetch_all(connection).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// Returns the settings of a transaction on a plain sqlx connection.
async fn defaults(options: &PgConnectOptions) -> Settings {
    let mut connection = PgConnection::connect_with(options).await.unwrap();
    let mut transaction = connection.begin().await.unwrap();
    let settings: Settings = observe(&mut transaction).await.unwrap();
    transaction.commit().await.unwrap();
    settings
}

#[track_caller]
fn assert_differences(defaults: &Settings, lent: &Settings, intended: &[Intended]) {
    assert!(lent.keys().eq(defaults.keys()));
    let found: BTreeMap<&str, &str> = lent
        .iter()
        .filter(|(name, value)| defaults[*name] != **value)
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let mut expected: BTreeMap<&str, &str> = intended.concat().into_iter().collect();
    // Older servers lack some settings, and a Unix socket has no keepalives.
    expected.retain(|name, _| defaults.contains_key(*name));
    expected.retain(|name, _| !name.starts_with("tcp_") || defaults["uses_tcp"] == "true");
    assert_eq!(found, expected);
}

fn urls() -> [String; 2] {
    let url: String = kit::url();
    let separator: char = if url.contains('?') { '&' } else { '?' };
    [format!("{url}{separator}{PARAMETERS}"), url]
}

/// Checks the settings in each kind of transaction that the store opens. `guard` lists the extra settings expected with
/// this pool.
async fn check_transactions(
    store: PostgresStoreBuilder,
    options: &PgConnectOptions,
    guard: Intended,
) {
    let (schema, defaults) = (Schema::new(), defaults(options).await);
    let store: PostgresStore = store.schema(&schema.name).build().unwrap();
    store.setup().await.unwrap();
    let observed: Arc<Observed> = Arc::default();
    let bus = RelayBus::builder(store)
        .transaction_timeout("50s")
        .provide_shared(observed.clone())
        .handlers(handlers![unlimited, limited, sharing])
        .build()
        .unwrap();
    let asked = || Asked { key: "k".into() };
    for _ in 0..2 {
        let both = bus.transaction(async |tx| -> Result<[Settings; 2], BoxError> {
            let before: Settings = observe(tx).await?;
            bus.publish(tx, asked()).await?;
            Ok([before, observe(tx).await?])
        });
        for lent in both.await.unwrap() {
            assert_differences(&defaults, &lent, &[MARKER, LIVENESS, guard, BUS_TIMEOUT]);
        }
        let backlog = EventBatch::from_iter([asked(), asked(), asked()]);
        bus.publish_all_detached(backlog).await.unwrap();
        bus.drain().await.unwrap();
    }
    bus.stop().await.unwrap();
    let calls = observed.0.lock().unwrap();
    assert!(calls.len() >= 3 * 8, "three handlers get eight events");
    for (lent, timeouts) in calls.iter() {
        assert_differences(&defaults, lent, &[MARKER, LIVENESS, guard, timeouts]);
    }
}

#[tokio::test]
async fn transactions_on_the_stores_pool_override_only_the_documented_settings() {
    for url in urls() {
        check_transactions(PostgresStore::builder(&url), &url.parse().unwrap(), GUARD).await;
    }
}

#[tokio::test]
async fn transactions_on_a_supplied_pool_override_only_the_documented_settings() {
    for url in urls() {
        for chains in [false, true] {
            let pool = PgPool::connect_lazy(&url).unwrap();
            let store = PostgresStore::with_pool(pool.clone()).chain_transactions(chains);
            check_transactions(store, &url.parse().unwrap(), GUARD).await;
            pool.close().await;
        }
    }
}

#[cfg(unix)]
#[tokio::test]
async fn transactions_through_a_pooler_override_only_the_documented_settings() {
    let pooler = crate::pooled::start(crate::pooled::IGNORING);
    let options: PgConnectOptions = kit::options().host("127.0.0.1").port(pooler.port());
    check_transactions(PostgresStore::with_options(options.clone()), &options, &[]).await;
}

#[tokio::test]
async fn a_connection_returns_to_the_pool_with_only_the_documented_settings_changed() {
    let [url, _] = urls();
    let defaults: Settings = defaults(&url.parse().unwrap()).await;
    // The pool has one connection, so the test inspects the same connection that the transaction used.
    let supplied = PgPoolOptions::new().max_connections(1).connect_lazy(&url);
    let stores: [(PostgresStoreBuilder, Intended); 2] = [
        (PostgresStore::builder(&url).max_connections(1), LIVENESS),
        (PostgresStore::with_pool(supplied.unwrap()), &[]),
    ];
    for (store, intended) in stores {
        let bus = RelayBus::builder(store.build().unwrap()).build().unwrap();
        for commits in [true, false] {
            let transaction = bus.begin().await.unwrap();
            match commits {
                true => transaction.commit().await.unwrap(),
                false => transaction.rollback().await.unwrap(),
            }
            let mut connection = bus.store().pool().acquire().await.unwrap();
            let lent: Settings = observe(&mut connection).await.unwrap();
            assert_differences(&defaults, &lent, &[intended]);
        }
        bus.store().pool().close().await;
    }
}

#[tokio::test]
async fn the_stores_pool_overrides_only_the_documented_sqlx_options() {
    let [url, _] = urls();
    for prepared in [true, false] {
        let store = PostgresStore::builder(&url).prepared_statements(prepared);
        let store: PostgresStore = store.build().unwrap();
        // The store adjusts the options when it first reaches the server.
        store.parts().outbox.server_time().await.unwrap();
        let mut connect: PgConnectOptions = url.parse().unwrap();
        if !prepared {
            // Disabling prepared statements also disables sqlx's statement cache for the application's queries.
            connect = connect.statement_cache_capacity(0);
        }
        let pool = PgPoolOptions::new()
            // Ten handlers leave six connections for the application.
            .max_connections(16)
            // An exhausted pool is reported sooner.
            .acquire_timeout(Duration::from_secs(10))
            // The store tests only connections that have been idle, which saves a round trip.
            .test_before_acquire(false);
        // sqlx has no getters for most options, but prints them all.
        assert_eq!(
            format!(
                "{:?}",
                (store.pool().connect_options(), store.pool().options())
            ),
            format!("{:?}", (connect, pool))
        );
        store.parts().backend.close().await.unwrap();
    }
}

#[test]
fn the_rustdoc_lists_every_setting_that_the_store_overrides() {
    let page: &str = include_str!("../../src/postgres/mod.rs");
    let (_, section) = page.split_once("//! # Connection settings").unwrap();
    let section: &str = section.split("\n//! #").next().unwrap();
    let settings = [MARKER, LIVENESS, GUARD, BUS_TIMEOUT, HANDLER_TIMEOUT].concat();
    let options: [&str; 4] = [
        "statement_cache_capacity",
        "max_connections",
        "acquire_timeout",
        "test_before_acquire",
    ];
    for name in settings.iter().map(|(name, _)| *name).chain(options) {
        assert!(section.contains(&format!("`{name}`")), "{name}");
    }
}

#[tokio::test]
async fn the_bus_timeout_overrides_a_shorter_connection_timeout() {
    let schema = Schema::new();
    let name = match kit::connect().await.server_version_num() {
        Some(170_000..) => "transaction_timeout",
        _ => "statement_timeout",
    };
    let options = kit::options().options([(name, "1s")]);
    let pool = PgPool::connect_lazy_with(options.clone());
    let mut budgeted = relaybus::store::TransactionOptions::default();
    budgeted.budget = Some(Duration::from_secs(30));
    for builder in [
        PostgresStore::with_options(options),
        PostgresStore::with_pool(pool),
    ] {
        let store = builder.schema(&schema.name).build().unwrap();
        let mut tx = store.begin(&budgeted).await.unwrap();
        let slow = sqlx::raw_sql("SELECT pg_sleep(1.2)");
        slow.execute(tx.connection()).await.unwrap();
    }
}
