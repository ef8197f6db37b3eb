//! Opening a file whose tables come from an earlier version or from a migration script, or are missing.

use std::path::Path;

use relaybus::store::EventStore;
use relaybus::store::operate::{Count, Counting, ErrorId};
use relaybus_stores::SqliteStore;
use sqlx::ConnectOptions;
use sqlx::sqlite::SqliteConnectOptions;

use crate::kit::{ID_OF_X, Worker, at, delivery_of, execute, fresh, handler, open};

/// Downgrades the tables from version 2 to version 1. The views are placeholders for their older definitions.
const VERSION_1: &str = "DROP VIEW relaybus_new_events; DROP VIEW relaybus_known_events; ALTER TABLE relaybus_events DROP COLUMN unordered; \
    CREATE VIEW relaybus_new_events AS SELECT 1 AS old; CREATE VIEW relaybus_known_events AS SELECT 1 AS old; \
    UPDATE relaybus_meta SET value = '1' WHERE name = 'schema_version'";

/// Creates version 2 tables with a plain, a delayed and a retried delivery, two deliveries of one key, and 2,500 dead
/// letters.
async fn make_version_2(path: &Path) {
    let tables = include_str!("version_2.sql");
    let text = format!(
        "PRAGMA journal_mode = WAL; {tables}
        WITH RECURSIVE n (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n WHERE x < 2505)
        INSERT INTO relaybus_new_events (id, created_at, type, key, payload, headers, handlers, due_at)
        SELECT {ID_OF_X}, 1, 't', iif(x IN (4, 5), 'k', NULL), '1', '{{}}', '[\"h\"]', iif(x = 2, 20, 1) FROM n;
        UPDATE relaybus_ready SET due_at = 30, claims = 1, attempts = 1 WHERE seq = 3;
        INSERT INTO relaybus_dead SELECT seq, handler, key, due_at, 1, 1, 9, 'no order ' || seq FROM relaybus_ready WHERE seq > 5;
        DELETE FROM relaybus_ready WHERE seq > 5;
        INSERT INTO relaybus_sessions (owner, expires_at) VALUES ('old', 9000000000000000000)"
    );
    execute(path, text).await;
}

#[tokio::test]
async fn concurrent_setups_upgrade_older_tables_in_place() {
    for version in [1, 2] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bus.db");
        make_version_2(&path).await;
        if version == 1 {
            execute(&path, VERSION_1.to_owned()).await;
        }
        let error = open(&path)
            .await
            .parts()
            .backend
            .verify()
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(&format!("version `{version}`")) && error.contains("call `setup`"),
            "{error}"
        );
        let setups = (0..6).map(|_| async {
            let store = open(&path).await;
            store.setup().await.unwrap();
            store
        });
        let store = &futures_util::future::join_all(setups).await[0];
        for (number, due_at) in (1..).zip([1, 20, 30, 1, 1, 1]) {
            assert_eq!(delivery_of(store, number).await.due_at.as_micros(), due_at);
        }
        let admin = &*store.parts().admin;
        let groups = admin.dead_groups(None, 10_000, 10).await.unwrap();
        let groups = Vec::from_iter(groups.iter().map(|group| (group.error_id, group.count)));
        assert_eq!(
            groups,
            [(
                ErrorId::of(&handler("h"), "no order 1"),
                Count::Exact(2_500)
            )]
        );
        let sessions = admin.sessions(at(0), at(0)).await.unwrap();
        assert!(sessions[0].expires_at < at(0), "it ended with its clock");
        let batch = fresh(3_000, 1, |_| Some("k".to_owned()), at(0));
        store.parts().outbox.append_alone(&batch).await.unwrap();
        let mut worker = Worker::new(store, at(0)).await;
        assert_eq!(worker.drain(10, at(0)).await.len(), 6);
    }
}

#[tokio::test]
async fn the_schema_script_can_replace_setup() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let builder = SqliteStore::builder(&path).table_prefix("shop_");
    execute(&path, builder.schema_sql().unwrap()).await;
    let store = builder.build().await.unwrap();
    store.parts().backend.verify().await.unwrap();
    store
        .parts()
        .outbox
        .append_alone(&fresh(1, 1, |_| None, at(0)))
        .await
        .unwrap();
    assert_eq!(delivery_of(&store, 1).await.due_at, at(0));
}

#[tokio::test]
async fn querying_a_missing_file_creates_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(&folder.path().join("typo.db")).await;
    let asked = store.parts().admin.queues(Counting::Bounded, at(0));
    for error in [
        store.parts().backend.verify().await.unwrap_err(),
        asked.await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("does not exist"), "{error}");
    }
    store.parts().backend.close().await.unwrap();
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

async fn number(path: &Path, query: &'static str) -> i64 {
    let options = SqliteConnectOptions::new().filename(path);
    let mut connection = options.connect().await.unwrap();
    let found = sqlx::query_scalar(query).fetch_one(&mut connection).await;
    found.unwrap()
}

const MINIMUM_READER: &str =
    "SELECT CAST(value AS INTEGER) FROM relaybus_meta WHERE name = 'schema_version'";
const REVISION: &str = "SELECT CAST(value AS INTEGER) FROM relaybus_meta WHERE name = 'revision'";

#[tokio::test]
async fn an_interrupted_data_migration_resumes_without_losing_progress() {
    const WITHOUT_ID: &str = "SELECT count(*) FROM relaybus_dead WHERE error_id = 0";
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    make_version_2(&path).await;
    let interrupt = "CREATE TRIGGER interrupt BEFORE UPDATE ON relaybus_dead WHEN OLD.seq > 2000 \
        BEGIN SELECT RAISE(ABORT, 'interrupted'); END";
    execute(&path, interrupt.to_owned()).await;
    let store = open(&path).await;
    store.setup().await.unwrap_err();
    assert_eq!(number(&path, WITHOUT_ID).await, 1_500);
    store.parts().backend.verify().await.unwrap();

    execute(&path, "DROP TRIGGER interrupt".to_owned()).await;
    store.setup().await.unwrap();
    assert_eq!(number(&path, WITHOUT_ID).await, 0);
    let pending = "SELECT count(*) FROM relaybus_meta WHERE name = 'backfill'";
    assert_eq!(number(&path, pending).await, 0);
}

#[tokio::test]
async fn unknown_columns_and_indexes_are_accepted_only_with_a_newer_schema_revision() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let store = open(&path).await;
    store.setup().await.unwrap();
    let additions = "ALTER TABLE relaybus_events ADD COLUMN tenant TEXT; ALTER TABLE relaybus_ready ADD COLUMN priority INTEGER; \
        DROP INDEX relaybus_dead_at; CREATE INDEX relaybus_dead_at ON relaybus_dead (died_at, seq)";
    execute(&path, additions.to_owned()).await;
    let error = store
        .parts()
        .backend
        .verify()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("does not belong to this store"), "{error}");

    let newer = "UPDATE relaybus_meta SET value = '10' WHERE name = 'revision'";
    execute(&path, newer.to_owned()).await;
    let store = open(&path).await;
    store.setup().await.unwrap();
    assert_eq!(number(&path, REVISION).await, 10);
    assert_eq!(number(&path, MINIMUM_READER).await, 6);
    let batch = fresh(1, 3, |_| Some("k".to_owned()), at(0));
    store.parts().outbox.append_alone(&batch).await.unwrap();
    let mut worker = Worker::new(&store, at(0)).await;
    assert_eq!(worker.drain(10, at(0)).await.len(), 3);

    let removal = "ALTER TABLE relaybus_reports DROP COLUMN body";
    execute(&path, removal.to_owned()).await;
    let error = store
        .parts()
        .backend
        .verify()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("`relaybus_reports`"), "{error}");
}

#[tokio::test]
async fn setup_raises_the_minimum_reader_and_ended_sessions_leave_no_record() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let store = open(&path).await;
    store.setup().await.unwrap();
    let lower = "UPDATE relaybus_meta SET value = '3' WHERE name = 'schema_version'";
    execute(&path, lower.to_owned()).await;
    store.setup().await.unwrap();
    assert_eq!(number(&path, MINIMUM_READER).await, 6);
    let ended = Worker::new(&store, at(0)).await;
    ended.session.close(at(0)).await.unwrap();
    Worker::new(&store, at(0)).await;
    let records = "SELECT count(*) FROM relaybus_meta WHERE name LIKE 'session:%'";
    assert_eq!(number(&path, records).await, 1, "ended sessions leave none");
}

#[tokio::test]
async fn setup_restores_a_missing_table_or_says_which_release_can() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let tables = include_str!("version_2.sql");
    execute(&path, format!("{tables} DROP TABLE relaybus_events")).await;
    let store = open(&path).await;
    let error = store.setup().await.unwrap_err().to_string();
    assert!(error.contains("the release that created"), "{error}");
    // That release's `setup` creates the missing table.
    let mut statements = tables.split_inclusive(';');
    let events = statements.find(|text| text.contains("relaybus_events ("));
    execute(&path, events.unwrap().to_owned()).await;
    store.setup().await.unwrap();

    execute(&path, "DROP TABLE relaybus_events".to_owned()).await;
    store.setup().await.unwrap();
    let event = fresh(1, 1, |_| None, at(0));
    store.parts().outbox.append_alone(&event).await.unwrap();
}
