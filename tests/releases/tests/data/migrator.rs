//! Two replicas that run sqlx's migrator at startup upgrade the PostgreSQL tables of release 0.3.0.

use std::path::Path;

use relaybus::RelayBus;
use relaybus::admin::NeedKind;
use relaybus_releases::PostgresDatabase;
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use sqlx::migrate::{MigrateError, Migrator};
use sqlx::{Connection, Executor, PgConnection};

use crate::postgres::{restore, set_up};
use crate::scenario;

const RELEASE: &str = "0.3.0";

/// The manual recommends this order: run the migrator, and then the store's setup.
#[tokio::test]
async fn store_setup_after_sqlx_migrations_builds_every_index() {
    let server = relaybus_servers::postgres::SERVICE.shared().unwrap();
    let database = restore(&server, RELEASE).await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(
        folder.path().join("1_orders.sql"),
        "CREATE TABLE new_orders (id int)",
    )
    .unwrap();
    let replica = async || {
        migrate(connect(&database).await, folder.path())
            .await
            .unwrap();
        set_up(&database).await
    };
    let (store, _) = tokio::join!(replica(), replica());
    assert_eq!(problems(&store).await, "");
    scenario::run(store, RELEASE, "postgres").await;
    database.remove().await.unwrap();
}

#[tokio::test]
async fn an_index_that_a_migration_left_invalid_is_reported_and_repaired() {
    let server = relaybus_servers::postgres::SERVICE.shared().unwrap();
    let database = restore(&server, RELEASE).await;
    let (folder, builder) = (
        tempfile::tempdir().unwrap(),
        PostgresStore::builder(database.url()),
    );
    let steps = builder.upgrade_steps().unwrap();
    for (number, step) in (1..).zip(steps.iter().filter(|step| step.revision == 5)) {
        let header = if step.in_transaction {
            ""
        } else {
            "-- no-transaction\n"
        };
        let file = folder.path().join(format!("{number}_relaybus.sql"));
        std::fs::write(file, format!("{header}{}", step.sql)).unwrap();
    }
    // An open write delays the first replica's index build, as a large table would, until the second replica starts.
    let mut writer = connect(&database).await;
    writer
        .execute("BEGIN; LOCK relaybus_events IN ROW EXCLUSIVE MODE")
        .await
        .unwrap();
    let first = migrate(connect(&database).await, folder.path());
    let second = async {
        await_waiter(&database, "virtualxid").await;
        let mut connection = connect(&database).await;
        connection
            .execute("SET deadlock_timeout = '1h'")
            .await
            .unwrap();
        migrate(connection, folder.path()).await.unwrap();
    };
    let release = async {
        await_waiter(&database, "advisory").await;
        writer.close().await.unwrap();
    };
    let (first, (), ()) = tokio::join!(first, second, release);
    assert!(first.unwrap_err().to_string().contains("deadlock"));
    // The admin queries need the columns of the later revisions.
    let mut connection: PgConnection = connect(&database).await;
    for step in steps.into_iter().filter(|step| step.revision > 5) {
        let sql = sqlx::AssertSqlSafe(step.sql);
        connection.execute(sql).await.unwrap();
    }

    let store = builder.build().unwrap();
    assert_eq!(
        problems(&store).await,
        "Missing or invalid indexes: relaybus_events_age"
    );
    let repaired = set_up(&database).await;
    assert_eq!(problems(&store).await, "");
    scenario::run(repaired, RELEASE, "postgres").await;
    database.remove().await.unwrap();
}

async fn connect(database: &PostgresDatabase) -> PgConnection {
    PgConnection::connect(&database.url()).await.unwrap()
}

async fn migrate(mut connection: PgConnection, folder: &Path) -> Result<(), MigrateError> {
    Migrator::new(folder).await?.run(&mut connection).await
}

async fn await_waiter(database: &PostgresDatabase, event: &str) {
    let mut connection = connect(database).await;
    let waiters =
        "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = $1";
    until(event, async || {
        let query = sqlx::query(waiters).bind(event);
        !query.fetch_all(&mut connection).await.unwrap().is_empty()
    })
    .await;
}

/// The problems of the database that `relaybus status` shows.
async fn problems(store: &PostgresStore) -> String {
    let bus = RelayBus::builder(store.clone()).build().unwrap();
    let mut needs = bus.admin().overview().await.unwrap().needs;
    needs.retain(|need| need.kind == NeedKind::Database);
    needs.into_iter().map(|need| need.headline).collect()
}
