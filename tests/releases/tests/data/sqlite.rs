//! Upgrades the SQLite dump of each earlier release.

use std::collections::BTreeSet;
use std::path::Path;

use relaybus::store::EventStore;
use relaybus_stores::SqliteStore;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, SqliteConnection};

use crate::{assert_same_schema, features, read, scenario, timers};

/// Tables are described by their columns, because `ALTER TABLE` leaves a different statement text.
const SCHEMA: &str = r#"
    SELECT format('table %s strict %d without rowid %d: %s %s not null %d default %s key %d',
        t.name, t.strict, t.wr, c.name, c.type, c."notnull", c.dflt_value, c.pk)
      FROM pragma_table_list t, pragma_table_info(t.name) c WHERE t.type = 'table' AND t.name NOT LIKE 'sqlite%'
    UNION ALL SELECT coalesce(sql, name) FROM sqlite_schema WHERE type <> 'table'
    UNION ALL SELECT name || ' = ' || value FROM relaybus_meta WHERE name IN ('schema_version', 'revision')"#;

#[tokio::test]
async fn data_of_0_1_0_survives_the_upgrade() {
    check("0.1.0").await;
}

#[tokio::test]
async fn data_of_0_2_0_survives_the_upgrade() {
    check("0.2.0").await;
}

#[tokio::test]
async fn data_of_0_3_0_survives_the_upgrade() {
    check("0.3.0").await;
}

#[tokio::test]
async fn data_of_0_4_0_survives_the_upgrade() {
    check("0.4.0").await;
}

#[tokio::test]
async fn data_of_0_5_0_survives_the_upgrade() {
    check("0.5.0").await;
}

#[tokio::test]
async fn data_of_0_6_0_survives_the_upgrade() {
    check("0.6.0").await;
}

#[tokio::test]
async fn data_of_0_7_0_survives_the_upgrade() {
    check("0.7.0").await;
}

#[tokio::test]
async fn data_of_0_8_0_survives_the_upgrade() {
    check("0.8.0").await;
}

#[tokio::test]
async fn data_of_0_9_0_survives_the_upgrade() {
    check("0.9.0").await;
}

#[tokio::test]
async fn data_of_0_10_0_survives_the_upgrade() {
    check("0.10.0").await;
}

#[tokio::test]
async fn data_of_0_11_0_survives_the_upgrade() {
    check("0.11.0").await;
}

#[tokio::test]
async fn data_of_0_12_0_survives_the_upgrade() {
    check("0.12.0").await;
}

#[tokio::test]
async fn data_of_0_13_0_survives_the_upgrade() {
    check("0.13.0").await;
}

async fn check(release: &str) {
    let folder = tempfile::tempdir().unwrap();
    let [upgraded, fresh] = ["upgraded.db", "fresh.db"].map(|name| folder.path().join(name));
    let mut connection = connect(&upgraded).await;
    // Change the stored boot id, so that the dump's leases count as predating a reboot even on a cloned machine.
    let text = read(release, "sqlite.sql").replace("('clock','", "('clock','earlier ");
    let dump = sqlx::raw_sql(AssertSqlSafe(text));
    connection.execute(dump).await.unwrap();
    connection.close().await.unwrap();

    let store = set_up(&upgraded).await;
    set_up(&fresh).await;
    let mut second: Option<SqliteStore> = None;
    if features::are_in(release) {
        second = Some(set_up_second(&upgraded, false).await);
        set_up_second(&fresh, false).await;
    }
    let mut with_timers = None;
    if timers::are_in(release) {
        with_timers = Some(set_up_second(&upgraded, true).await);
        set_up_second(&fresh, true).await;
    }
    assert_same_schema(&schema(&upgraded).await, &schema(&fresh).await);
    scenario::run(store, release, "sqlite").await;
    if let Some(store) = second {
        features::run(store, release, "sqlite").await;
    }
    if let Some(store) = with_timers {
        timers::run(store, release, "sqlite").await;
    }
}

async fn connect(path: &Path) -> SqliteConnection {
    let options = SqliteConnectOptions::new()
        .filename(path)
        .create_if_missing(true);
    options
        .journal_mode(SqliteJournalMode::Wal)
        .connect()
        .await
        .unwrap()
}

async fn set_up(path: &Path) -> SqliteStore {
    let builder = SqliteStore::builder(path).completion_history(true);
    let store = builder.build().await.unwrap();
    store.setup().await.unwrap();
    store
}

async fn set_up_second(path: &Path, timers: bool) -> SqliteStore {
    let builder = SqliteStore::builder(path).table_prefix(features::PREFIX);
    let store: SqliteStore = builder
        .scheduling(true)
        .timers(timers)
        .build()
        .await
        .unwrap();
    store.setup().await.unwrap();
    store
}

async fn schema(path: &Path) -> BTreeSet<String> {
    let mut connection = connect(path).await;
    let lines: Vec<String> = sqlx::query_scalar(SCHEMA)
        .fetch_all(&mut connection)
        .await
        .unwrap();
    connection.close().await.unwrap();
    lines.into_iter().collect()
}
