//! Creating and upgrading the tables: concurrently, from a script, next to other tables, and for a role with few
//! privileges.

use relaybus::store::EventStore;
use relaybus::store::{AppendBatch, DeliveryQuery, HandleOf, Settled, TransactionOptions};
use relaybus_stores::PostgresStore;
use sqlx::postgres::{PgConnection, PgPoolOptions};
use sqlx::{AssertSqlSafe, Row};

use crate::kit::{Schema, Worker, after_the_lease, at, connect, event, ids, named, options};

async fn run(connection: &mut PgConnection, sql: String) {
    let done = sqlx::raw_sql(AssertSqlSafe(sql.clone()))
        .execute(connection)
        .await;
    done.unwrap_or_else(|error| panic!("{error}: {sql}"));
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

#[tokio::test]
async fn fifty_setups_at_once_all_succeed() {
    let schema = Schema::new();
    let stores: Vec<PostgresStore> = (0..10)
        .map(|_| schema.builder().completion_history(true).build().unwrap())
        .collect();
    let mut setups = Vec::new();
    for n in 0..50 {
        let store = stores[n % 10].clone();
        setups.push(tokio::spawn(async move { store.setup().await }));
    }
    for setup in setups {
        setup.await.unwrap().unwrap();
    }
    works(&stores[0], "e").await;
    for store in stores {
        store.parts().backend.verify().await.unwrap();
        store.parts().backend.close().await.unwrap();
    }
}

#[tokio::test]
async fn tables_of_another_layout_are_rejected_and_left_alone() {
    let schema = Schema::new();
    let mut connection = connect().await;
    run(
        &mut connection,
        format!(
            "CREATE SCHEMA {0}; CREATE TABLE {0}.relaybus_events (id text PRIMARY KEY, payload json);
             CREATE TABLE {0}.relaybus_lanes (lane int PRIMARY KEY, epoch bigint);
             CREATE TABLE {0}.relaybus_key_sequences (key text PRIMARY KEY, sequence bigint)",
            schema.name
        ),
    )
    .await;
    let store = schema.builder().build().unwrap();
    let error = store.setup().await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
    let words = error.to_string();
    assert!(
        words.contains("TypeScript edition") && words.contains("nothing was changed"),
        "{words}"
    );
    assert!(store.parts().backend.verify().await.is_err());
    let count = format!(
        "SELECT count(*) FROM pg_class WHERE relnamespace = '{}'::regnamespace AND relkind = 'r'",
        schema.name
    );
    let row = sqlx::query(AssertSqlSafe(count))
        .fetch_one(&mut connection)
        .await
        .unwrap();
    assert_eq!(row.get::<i64, _>(0), 3);
    let other = schema.builder().table_prefix("bus_").build().unwrap();
    other.setup().await.unwrap();
    works(&other, "e").await;
    other.parts().backend.close().await.unwrap();
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn the_error_for_a_wrong_address_names_the_cause() {
    let absent = PostgresStore::builder("postgres://app:secret@127.0.0.1:1/none")
        .build()
        .unwrap();
    let error = absent.setup().await.expect_err("nobody listens there");
    assert!(
        error.to_string().contains("the server is unreachable"),
        "{error}"
    );
    assert!(
        error
            .to_string()
            .ends_with("(database `none` at `127.0.0.1:1`)"),
        "{error}"
    );
    assert!(!format!("{error:?}").contains("secret"), "{error:?}");

    let options = options().database("there_is_no_such_database");
    let unknown = PostgresStore::with_pool(PgPoolOptions::new().connect_lazy_with(options))
        .build()
        .unwrap();
    let error = unknown
        .setup()
        .await
        .expect_err("there is no such database");
    assert!(
        error
            .to_string()
            .contains("the database does not exist: create it"),
        "{error}"
    );
    assert!(
        error
            .to_string()
            .contains("database `there_is_no_such_database` at `"),
        "{error}"
    );
}

/// The store cannot distinguish a read-only role from a standby server, so the error names both causes.
#[tokio::test]
async fn the_error_on_a_read_only_connection_names_the_possible_causes() {
    let schema = Schema::new();
    schema.builder().build().unwrap().setup().await.unwrap();
    let options = options().options([("default_transaction_read_only", "on")]);
    let store = PostgresStore::with_options(options)
        .schema(&schema.name)
        .build()
        .unwrap();
    let batch = named(&["e"], None, at(0));
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    for refused in [
        store.parts().outbox.append_alone(&batch).await,
        store.append(tx.handle(), &batch).await,
    ] {
        let words = refused.unwrap_err().to_string();
        assert!(
            words.contains("standby") && words.contains("`default_transaction_read_only`"),
            "{words}"
        );
    }
    drop(tx);
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_store_that_is_not_set_up_says_so() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    let error = store.parts().backend.verify().await.unwrap_err();
    assert!(error.to_string().contains("call `setup`"), "{error}");
    let error = store.parts().statistics(at(0)).await.unwrap_err();
    assert!(error.to_string().contains("call `setup`"), "{error}");
    store.parts().backend.close().await.unwrap();
}

/// Another role runs the DDL script. The store's role may only read and write rows, and has an empty search path.
#[tokio::test]
async fn the_runtime_role_needs_only_dml_privileges() {
    let schema = Schema::new();
    let mut connection = connect().await;
    let ddl = schema
        .builder()
        .completion_history(true)
        .schema_sql()
        .unwrap();
    run(&mut connection, format!("BEGIN; {ddl} COMMIT")).await;
    let role = format!("run_{}", schema.name);
    run(
        &mut connection,
        format!(
            "CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {0} TO {role};
             GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {0} TO {role};
             GRANT USAGE ON ALL SEQUENCES IN SCHEMA {0} TO {role}",
            schema.name
        ),
    )
    .await;
    let options = options().username(&role).options([("search_path", "")]);
    let store = PostgresStore::with_options(options)
        .schema(&schema.name)
        .completion_history(true)
        .build()
        .unwrap();
    store.parts().backend.verify().await.unwrap();
    store.setup().await.unwrap();
    works(&store, "e").await;
    store
        .parts()
        .retention
        .purge(&relaybus::store::PurgeRequest::new(10))
        .await
        .unwrap();
    store.parts().backend.close().await.unwrap();
    run(
        &mut connection,
        format!("DROP OWNED BY {role}; DROP ROLE {role}"),
    )
    .await;
}

#[tokio::test]
async fn setup_works_when_a_table_name_starts_with_the_same_letter_as_the_prefix() {
    let schema = Schema::new();
    // With the prefix `m`, the table `meta` becomes `mmeta`. The second setup must find it to add the completion
    // history.
    for history in [false, true] {
        let builder = schema.builder().table_prefix("m");
        let store = builder.completion_history(history).build().unwrap();
        store.setup().await.unwrap();
        works(&store, &format!("history-{history}")).await;
        store.parts().backend.close().await.unwrap();
    }
}

#[tokio::test]
async fn stores_with_different_prefixes_can_share_a_schema() {
    let schema = Schema::new();
    let long = "p".repeat(41);
    let stores = ["relaybus_", "a", &long]
        .map(|prefix| schema.builder().table_prefix(prefix).build().unwrap());
    for store in &stores {
        store.setup().await.unwrap();
    }
    for (n, store) in stores.iter().enumerate() {
        works(store, &format!("e{n}")).await;
    }
    for store in stores {
        store.parts().backend.close().await.unwrap();
    }
}

/// The schema revision of this code.
const REVISION: i64 = 6;

/// Two invented schema revisions that stand for later releases.
const STEPS: [&str; 2] = [
    "ALTER TABLE {events} ADD COLUMN IF NOT EXISTS region text; UPDATE {events} SET region = 'somewhere' WHERE region IS NULL",
    "CREATE INDEX IF NOT EXISTS later ON {events} (region)",
];

async fn revision(connection: &mut PgConnection, schema: &Schema) -> i64 {
    let text = format!(
        "SELECT value FROM {}.relaybus_meta WHERE name = 'revision'",
        schema.name
    );
    sqlx::query(AssertSqlSafe(text))
        .fetch_one(connection)
        .await
        .unwrap()
        .get(0)
}

/// Fifty setups of a later release run concurrently on current tables that contain events.
#[tokio::test]
async fn concurrent_setups_upgrade_older_tables_in_place() {
    let schema = Schema::new();
    let old = schema.builder().build().unwrap();
    old.setup().await.unwrap();
    old.parts()
        .outbox
        .append_alone(&named(&["before"], Some("k"), at(0)))
        .await
        .unwrap();
    let mut connection = connect().await;
    assert_eq!(revision(&mut connection, &schema).await, REVISION);
    let later: Vec<PostgresStore> = (0..10)
        .map(|_| schema.builder().upgraded_by(&STEPS).build().unwrap())
        .collect();
    let error = later[0]
        .parts()
        .backend
        .verify()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains(&format!("schema revision {REVISION}")) && error.contains("call `setup`"),
        "{error}"
    );
    let setups: Vec<_> = (0..50)
        .map(|n| {
            let store = later[n % 10].clone();
            tokio::spawn(async move { store.setup().await })
        })
        .collect();
    for setup in setups {
        setup.await.unwrap().unwrap();
    }
    assert_eq!(revision(&mut connection, &schema).await, REVISION + 2);
    let regions = format!(
        "SELECT count(*) FROM {}.relaybus_events WHERE region = 'somewhere'",
        schema.name
    );
    assert_eq!(
        sqlx::query(AssertSqlSafe(regions))
            .fetch_one(&mut connection)
            .await
            .unwrap()
            .get::<i64, _>(0),
        1
    );
    // The previous release keeps running and can restart, and its `setup` does not lower the schema revision.
    let mut worker = Worker::new(&old, &["h"], at(1)).await;
    assert_eq!(ids(&worker.claim(10, at(1)).await), ["before"]);
    worker.close(at(1)).await;
    old.setup().await.unwrap();
    old.parts().backend.verify().await.unwrap();
    assert_eq!(revision(&mut connection, &schema).await, REVISION + 2);
    let lock_out = format!(
        "UPDATE {}.relaybus_meta SET value = {} WHERE name = 'version'",
        schema.name,
        REVISION + 2
    );
    run(&mut connection, lock_out).await;
    for rejected in [old.setup().await, old.parts().backend.verify().await] {
        let error = rejected.unwrap_err().to_string();
        assert!(error.contains("upgrade the program"), "{error}");
    }
    let mut worker = Worker::new(&later[1], &["h"], at(2)).await;
    assert_eq!(ids(&worker.claim(10, at(2)).await), ["before"]);
    worker.close(at(2)).await;
    for store in later {
        store.parts().backend.close().await.unwrap();
    }
    old.parts().backend.close().await.unwrap();
}

/// The script for migration tools creates new tables, upgrades older ones, and is idempotent.
#[tokio::test]
async fn the_schema_script_also_upgrades_tables() {
    let schema = Schema::new();
    let mut connection = connect().await;
    let first = schema
        .builder()
        .completion_history(true)
        .schema_sql()
        .unwrap();
    let later = schema
        .builder()
        .completion_history(true)
        .upgraded_by(&STEPS);
    for ddl in [
        &first,
        &later.schema_sql().unwrap(),
        &later.schema_sql().unwrap(),
        &first,
    ] {
        run(&mut connection, format!("BEGIN; {ddl} COMMIT")).await;
    }
    assert_eq!(revision(&mut connection, &schema).await, REVISION + 2);
    let store = later.build().unwrap();
    store.parts().backend.verify().await.unwrap();
    works(&store, "e").await;
    store.parts().backend.close().await.unwrap();
}

/// An upgrade that fails halfway keeps its completed revisions, and the previous release keeps working.
#[tokio::test]
async fn a_failed_upgrade_records_only_complete_revisions() {
    const BROKEN: [&str; 2] = [STEPS[0], "ALTER TABLE {events} ADD COLUMN payload text"];
    let schema = Schema::new();
    let old = schema.builder().build().unwrap();
    old.setup().await.unwrap();
    let later = schema.builder().upgraded_by(&BROKEN).build().unwrap();
    later.setup().await.unwrap_err();
    assert_eq!(revision(&mut connect().await, &schema).await, REVISION + 1);
    old.parts().backend.verify().await.unwrap();
    works(&old, "e").await;
    later.parts().backend.close().await.unwrap();
    old.parts().backend.close().await.unwrap();
}

/// When the tables change under a running worker, it prepares its statements again.
#[tokio::test]
async fn a_worker_continues_after_alter_table() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let mut connection = connect().await;
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let changes = [
        "ALTER TABLE {}.relaybus_deliveries ADD note text",
        "ALTER TABLE {}.relaybus_events ALTER type TYPE varchar",
        "ALTER TABLE {}.relaybus_sessions ADD note text",
        "ALTER TABLE {}.relaybus_events ALTER type TYPE text",
    ];
    for (round, change) in changes.iter().enumerate() {
        let id = format!("e{round}");
        store
            .parts()
            .outbox
            .append_alone(&named(&[&id], None, at(0)))
            .await
            .unwrap();
        worker.turn(&[], 0, 1, at(0)).await.unwrap();
        assert_eq!(
            store
                .parts()
                .admin
                .list_deliveries(&DeliveryQuery::all(), at(0))
                .await
                .unwrap()
                .deliveries
                .len(),
            1
        );
        run(&mut connection, change.replace("{}", &schema.name)).await;
        let mut got = Vec::new();
        // One dispatch cycle may fail, but the next one uses the changed tables.
        for _ in 0..6 {
            if let Ok(turn) = worker.sweep(&[], 10, at(0)).await {
                got.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
            }
        }
        assert_eq!(ids(&got), [id.as_str()], "after `{change}`");
        assert_eq!(worker.complete(&got[0], at(0)).await, Settled::Applied);
        assert!(
            store
                .parts()
                .admin
                .list_deliveries(&DeliveryQuery::all(), at(0))
                .await
                .unwrap()
                .deliveries
                .is_empty()
        );
    }
    worker.close(at(0)).await;
    store.parts().backend.close().await.unwrap();
}

/// Emptied tables lack the handlers that a worker has cached. Its session ends, and its next session registers them
/// again.
#[tokio::test]
async fn emptying_the_tables_ends_a_workers_session() {
    let schema = Schema::new();
    let (store, other) = (
        schema.builder().build().unwrap(),
        schema.builder().build().unwrap(),
    );
    store.setup().await.unwrap();
    let mut connection = connect().await;
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["before"], None, at(0)))
        .await
        .unwrap();
    assert_eq!(worker.claim(10, at(0)).await.len(), 1);
    let tables = ["handlers", "events", "deliveries", "event_completions"]
        .map(|name| format!("{}.relaybus_{name}", schema.name));
    run(&mut connection, format!("TRUNCATE {}", tables.join(", "))).await;
    let first = AppendBatch::new(vec![event("first", None, &["another"], at(0))], at(0));
    other.parts().outbox.append_alone(&first).await.unwrap();
    let lost = worker.sweep(&[], 10, at(1)).await.unwrap_err();
    assert!(matches!(lost, relaybus::Error::SessionLost), "{lost}");
    let mut worker = Worker::new(&store, &["h"], at(1)).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["after"], None, at(1)))
        .await
        .unwrap();
    assert_eq!(ids(&worker.claim(10, at(1)).await), ["after"]);
    let mut another = Worker::new(&other, &["another"], at(1)).await;
    assert_eq!(ids(&another.claim(10, at(1)).await), ["first"]);
    worker.close(at(1)).await;
    another.close(at(1)).await;
    store.parts().backend.close().await.unwrap();
    other.parts().backend.close().await.unwrap();
}

/// Whatever a role or a database sets for its connections, the store's statements mean the same.
#[tokio::test]
async fn unusual_connection_settings_do_not_affect_the_store() {
    for setting in [
        ("standard_conforming_strings", "off"),
        ("bytea_output", "escape"),
        ("datestyle", "German"),
        ("timezone", "Asia/Kathmandu"),
        ("intervalstyle", "iso_8601"),
        ("array_nulls", "off"),
        ("transform_null_equals", "on"),
        ("enable_indexscan", "off"),
        ("enable_nestloop", "off"),
        ("extra_float_digits", "0"),
    ] {
        let schema = Schema::new();
        let store = PostgresStore::with_options(options().options([setting]))
            .schema(&schema.name)
            .build()
            .unwrap();
        store.setup().await.unwrap();
        let mut dead = Worker::new(&store, &["h"], at(0)).await;
        store
            .parts()
            .outbox
            .append_alone(&named(&["keyed"], Some("k"), at(0)))
            .await
            .unwrap();
        store
            .parts()
            .outbox
            .append_alone(&named(&["other"], None, at(0)))
            .await
            .unwrap();
        assert_eq!(dead.claim(10, at(0)).await.len(), 2, "{setting:?}");
        let mut heir = Worker::new(&store, &["h"], after_the_lease()).await;
        let got = heir.claim(10, after_the_lease()).await;
        assert_eq!(got.len(), 2, "{setting:?}");
        for claimed in &got {
            assert_eq!(
                heir.complete(claimed, after_the_lease()).await,
                Settled::Applied,
                "{setting:?}"
            );
        }
        heir.close(after_the_lease()).await;
        store.parts().backend.close().await.unwrap();
    }
}

/// An event or a handler's error may contain any character, and a write that the server rejects would be retried
/// forever.
#[tokio::test]
async fn a_database_whose_encoding_is_not_utf_8_is_rejected() {
    let schema = Schema::new();
    let mut admin = connect().await;
    let name = format!("{}_latin1", schema.name);
    run(
        &mut admin,
        format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C'"),
    )
    .await;
    let store = PostgresStore::with_options(options().database(&name))
        .build()
        .unwrap();
    for refused in [store.setup().await, store.parts().backend.verify().await] {
        let error = refused.unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
        assert!(error.to_string().contains("LATIN1"), "{error}");
    }
    store.parts().backend.close().await.unwrap();
    run(&mut admin, format!("DROP DATABASE {name} WITH (FORCE)")).await;
}

#[tokio::test]
async fn debug_output_has_no_password() {
    let builder = PostgresStore::builder("postgres://app:secret@localhost/app");
    assert!(!format!("{builder:?}").contains("secret"));
    let schema = Schema::new();
    let builder = PostgresStore::with_options(options()).schema(&schema.name);
    let store = builder.build().unwrap();
    store.setup().await.unwrap();
    assert!(!format!("{store:?}").contains("password"));
}

/// `pg_dump --schema-only` copies the tables without the rows of `meta`.
#[tokio::test]
async fn tables_with_an_empty_meta_table_are_not_reported_as_missing() {
    let desk = crate::admin_kit::Desk::new().await;
    desk.run("DELETE FROM @meta").await;
    let message: String = desk
        .store
        .parts()
        .backend
        .verify()
        .await
        .unwrap_err()
        .to_string();
    assert!(message.contains("relaybus_meta` is empty"), "{message}");
    desk.store.setup().await.unwrap();
    desk.store.parts().backend.verify().await.unwrap();
}

#[tokio::test]
async fn the_error_for_a_copy_without_some_tables_names_the_script_that_restores_them() {
    let (schema, mut connection) = (Schema::new(), connect().await);
    let (name, open) = (&schema.name, || schema.builder().build().unwrap());
    open().complete_setup().await.unwrap();
    let tables = format!("DROP TABLE {name}.relaybus_events, {name}.relaybus_deliveries CASCADE");
    run(&mut connection, tables).await;
    for result in [
        open().setup().await,
        open().complete_setup().await,
        open().parts().backend.verify().await,
    ] {
        let error: String = result.unwrap_err().to_string();
        assert!(error.contains("`relaybus setup --print`"), "{error}");
    }
    run(&mut connection, schema.builder().schema_sql().unwrap()).await;
    let store: PostgresStore = open();
    store.setup().await.unwrap();
    works(&store, "e").await;
}

#[tokio::test]
async fn tables_that_were_copied_from_sqlite_are_rejected_with_advice() {
    let (schema, mut connection) = (Schema::new(), connect().await);
    let name: &str = &schema.name;
    let copy = format!(
        "CREATE SCHEMA {name}; CREATE TABLE {name}.relaybus_meta (name text PRIMARY KEY, value text); \
         INSERT INTO {name}.relaybus_meta VALUES ('schema_version', '3'), ('revision', '5')"
    );
    run(&mut connection, copy).await;
    let store: PostgresStore = schema.builder().build().unwrap();
    for result in [store.setup().await, store.parts().backend.verify().await] {
        let error: String = result.unwrap_err().to_string();
        assert!(error.contains("another store's layout"), "{error}");
    }
    store.parts().backend.close().await.unwrap();
    // Following the advice works.
    run(&mut connection, format!("DROP TABLE {name}.relaybus_meta")).await;
    let store: PostgresStore = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    works(&store, "e").await;
}
