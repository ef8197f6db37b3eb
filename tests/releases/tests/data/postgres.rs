//! Upgrades the PostgreSQL dump of each earlier release.

use std::collections::BTreeSet;
use std::time::Duration;

use relaybus_releases::PostgresDatabase;
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};

use crate::{assert_same_schema, features, read, scenario, timers};

const SCHEMA: &str = "
    WITH own AS (SELECT * FROM pg_class WHERE relnamespace = 'public'::regnamespace)
    SELECT format('%s kind %s options %s', relname, relkind, reloptions) FROM own
    UNION ALL SELECT format('%s.%s %s not null %s default %s identity %s storage %s collation %s', relname, attname,
        format_type(atttypid, atttypmod), attnotnull, pg_get_expr(adbin, adrelid), attidentity, attstorage, attcollation)
      FROM own JOIN pg_attribute ON attrelid = own.oid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
      WHERE relkind = 'r' AND attnum > 0 AND NOT attisdropped
    UNION ALL SELECT format('%s valid %s', pg_get_indexdef(indexrelid), indisvalid) FROM own JOIN pg_index ON indrelid = own.oid
    UNION ALL SELECT format('%s %s', relname, pg_get_constraintdef(c.oid)) FROM own JOIN pg_constraint c ON conrelid = own.oid
    UNION ALL SELECT pg_get_triggerdef(t.oid) FROM own JOIN pg_trigger t ON tgrelid = own.oid WHERE NOT tgisinternal
    UNION ALL SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'public'::regnamespace
      -- Only release 0.4.0 creates this procedure, and it stays for that release's workers.
      AND proname NOT LIKE '%complete_one'
    UNION ALL SELECT format('%s = %s', name, value) FROM relaybus_meta WHERE name IN ('version', 'revision')";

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
    let server = relaybus_servers::postgres::SERVICE.shared().unwrap();
    let upgraded = restore(&server, release).await;
    let fresh = PostgresDatabase::create(&server).await.unwrap();
    let store = set_up(&upgraded).await;
    let mut second: Option<PostgresStore> = None;
    if features::are_in(release) {
        second = Some(set_up_second(&upgraded, false).await);
        set_up_second(&fresh, false).await;
    }
    let mut with_timers = None;
    if timers::are_in(release) {
        with_timers = Some(set_up_second(&upgraded, true).await);
        set_up_second(&fresh, true).await;
    }
    assert_same_schema(&schema(&store).await, &schema(&set_up(&fresh).await).await);
    scenario::run(store, release, "postgres").await;
    if let Some(store) = second {
        features::run(store, release, "postgres").await;
    }
    if let Some(store) = with_timers {
        timers::run(store, release, "postgres").await;
    }
    upgraded.remove().await.unwrap();
    fresh.remove().await.unwrap();
}

pub(crate) async fn restore(server: &str, release: &str) -> PostgresDatabase {
    let database = PostgresDatabase::create(server).await.unwrap();
    let mut connection = PgConnection::connect(&database.url()).await.unwrap();
    let dump = sqlx::raw_sql(AssertSqlSafe(read(release, "postgres.sql")));
    connection.execute(dump).await.unwrap();
    connection.close().await.unwrap();
    database
}

pub(crate) async fn set_up(database: &PostgresDatabase) -> PostgresStore {
    let builder = PostgresStore::builder(database.url()).completion_history(true);
    let store = builder
        .takeover_margin(Duration::from_millis(500))
        .build()
        .unwrap();
    store.complete_setup().await.unwrap();
    store
}

async fn set_up_second(database: &PostgresDatabase, timers: bool) -> PostgresStore {
    let builder = PostgresStore::builder(database.url()).table_prefix(features::PREFIX);
    let store: PostgresStore = builder.scheduling(true).timers(timers).build().unwrap();
    store.complete_setup().await.unwrap();
    store
}

async fn schema(store: &PostgresStore) -> BTreeSet<String> {
    let lines: Vec<String> = sqlx::query_scalar(SCHEMA)
        .fetch_all(store.pool())
        .await
        .unwrap();
    lines.into_iter().collect()
}
