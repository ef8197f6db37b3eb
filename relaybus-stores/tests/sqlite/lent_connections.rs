//! The connections that application code gets behave like sqlx's own, apart from the differences that the rustdoc lists.

use std::collections::BTreeMap;

use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus::{BoxError, RelayBus};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::{Durability, SqliteTransaction};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, Row};

use crate::kit::{Fixture, at, execute, fresh};

const PAGE: &str = include_str!("../../src/sqlite/mod.rs");

/// The pragmas that run an action or describe the file, and are therefore no settings.
const NO_SETTINGS: [&str; 8] = [
    "data_version",
    "database_list",
    "incremental_vacuum",
    "optimize",
    "shrink_memory",
    "table_list",
    "wal_checkpoint",
    // This pragma lists the virtual tables that the connection has used so far.
    "module_list",
];

const USERS: &str = "CREATE TABLE users (id INTEGER PRIMARY KEY);
    CREATE TABLE addresses (user_id REFERENCES users ON DELETE CASCADE);
    CREATE TABLE invoices (user_id REFERENCES users DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO users VALUES (1); INSERT INTO addresses VALUES (1)";

async fn settings(connection: &mut SqliteConnection) -> BTreeMap<String, Vec<String>> {
    let list = sqlx::query_scalar("PRAGMA pragma_list");
    let mut names: Vec<String> = list.fetch_all(&mut *connection).await.unwrap();
    names.retain(|name| !NO_SETTINGS.contains(&name.as_str()));
    let mut settings = BTreeMap::new();
    for name in names {
        let rows = connection.fetch_all(AssertSqlSafe(format!("PRAGMA {name}")));
        let rows = rows.await.unwrap();
        let values = rows.iter().map(|row| row.get_unchecked(0));
        settings.insert(name, values.collect());
    }
    settings
}

async fn begin(store: &SqliteStore) -> SqliteTransaction {
    store.begin(&TransactionOptions::default()).await.unwrap()
}

async fn count(connection: &mut SqliteConnection, table: &str) -> i64 {
    let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {table}")));
    query.fetch_one(connection).await.unwrap()
}

#[tokio::test]
async fn only_the_listed_settings_differ_from_those_of_sqlx() {
    let fixture = Fixture::new().await;
    let path = fixture.store.path();
    let options = SqliteConnectOptions::new().filename(path);
    let defaults = settings(&mut options.connect().await.unwrap()).await;
    assert!(defaults.len() > 50, "{defaults:?}");
    let builder = || SqliteStore::builder(path);
    let cases = [
        (
            builder(),
            "checkpoint_fullfsync fullfsync journal_size_limit secure_delete temp_store",
        ),
        (
            builder().durability(Durability::Normal).foreign_keys(false),
            "checkpoint_fullfsync foreign_keys journal_size_limit secure_delete synchronous temp_store",
        ),
    ];
    for (builder, intended) in cases {
        let store = builder.build().await.unwrap();
        let mut lent = vec![settings(&mut store.reader().await.unwrap()).await];
        // The second transaction gets the connection that the first one left.
        for options in [
            TransactionOptions::default(),
            TransactionOptions::of_handler(),
        ] {
            let mut transaction = store.begin(&options).await.unwrap();
            lent.push(settings(&mut transaction).await);
            transaction.commit().await.unwrap();
        }
        for found in lent {
            let differ = found.keys().filter(|name| found[*name] != defaults[*name]);
            assert_eq!(Vec::from_iter(differ.cloned()).join(" "), intended);
        }
        for name in intended.split(' ') {
            assert!(
                PAGE.contains(&format!("`{name}`")),
                "the rustdoc omits {name}"
            );
        }
    }
}

#[tokio::test]
async fn a_new_user_inherits_no_rows_of_a_deleted_one_unless_foreign_keys_are_disabled() {
    for disables in [false, true] {
        let fixture = Fixture::new().await;
        execute(fixture.store.path(), USERS.to_owned()).await;
        let mut builder = SqliteStore::builder(fixture.store.path());
        if disables {
            builder = builder.foreign_keys(false);
        }
        let bus = RelayBus::builder(builder.build().await.unwrap())
            .build()
            .unwrap();
        let inherited = bus.transaction(async |tx| -> Result<i64, BoxError> {
            tx.execute("DELETE FROM users; INSERT INTO users DEFAULT VALUES")
                .await?;
            Ok(count(tx, "addresses JOIN users ON id = user_id").await)
        });
        assert_eq!(inherited.await.unwrap(), i64::from(disables));
    }
}

#[tokio::test]
async fn a_deferred_foreign_key_fails_the_commit_and_stores_no_event() {
    let fixture = Fixture::new().await;
    execute(fixture.store.path(), USERS.to_owned()).await;
    let store = SqliteStore::open(fixture.store.path()).await.unwrap();
    for (user, is_valid) in [(1, true), (2, false), (1, true)] {
        let mut transaction = begin(&store).await;
        let insert = sqlx::query("INSERT INTO invoices VALUES (?)").bind(user);
        insert.execute(transaction.connection()).await.unwrap();
        let number = count(&mut transaction, "invoices").await.unsigned_abs();
        let event = fresh(number, 1, |_| None, at(0));
        store.append(&mut transaction, &event).await.unwrap();
        let committed = transaction.commit().await;
        assert_eq!(format!("{committed:?}").contains("FOREIGN KEY"), !is_valid);
    }
    let mut reader = store.reader().await.unwrap();
    assert_eq!(count(&mut reader, "invoices").await, 2);
    assert_eq!(count(&mut reader, "relaybus_events").await, 2);
}

#[tokio::test]
async fn a_view_can_use_full_text_search() {
    let fixture = Fixture::new().await;
    let mut transaction = begin(&fixture.store).await;
    let create = "CREATE VIRTUAL TABLE texts USING fts5(body); INSERT INTO texts VALUES ('paid');
        CREATE VIEW paid AS SELECT bm25(texts) AS score FROM texts WHERE texts MATCH 'paid'";
    transaction.execute(create).await.unwrap();
    assert_eq!(count(&mut transaction, "paid").await, 1);
}

/// The connection still rejects writes.
#[tokio::test]
async fn a_read_only_connection_can_make_a_backup() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 3, |_| None, at(0))).await;
    let backup = fixture.folder.path().join("backup.db");
    let mut reader = fixture.store.reader().await.unwrap();
    let vacuum = sqlx::query("VACUUM INTO ?").bind(backup.to_str());
    vacuum.execute(&mut *reader).await.unwrap();
    let error = reader
        .execute("DELETE FROM relaybus_ready")
        .await
        .unwrap_err();
    assert!(error.to_string().contains("readonly"), "{error}");
    let copy = crate::kit::open(&backup).await;
    assert_eq!(copy.parts().statistics(at(0)).await.unwrap().pending, 3);
    drop(reader);
    fixture.store.parts().backend.close().await.unwrap();
    let log = fixture.folder.path().join("bus.db-wal");
    assert!(!log.exists(), "closing did not copy the log into the file");
}

#[tokio::test]
async fn savepoints_and_settings_do_not_leak_into_the_next_transaction() {
    let fixture = Fixture::new().await;
    let mut first = begin(&fixture.store).await;
    first
        .execute("CREATE TABLE rows (x); SAVEPOINT mine")
        .await
        .unwrap();
    std::mem::forget(first.connection().begin().await.unwrap());
    first.commit().await.unwrap();

    let mut second = begin(&fixture.store).await;
    second.execute("ROLLBACK TO mine").await.unwrap_err();
    second.execute("INSERT INTO rows VALUES (1)").await.unwrap();
    let mut nested = second.connection().begin().await.unwrap();
    nested.execute("INSERT INTO rows VALUES (2)").await.unwrap();
    drop(nested);
    second
        .execute("PRAGMA case_sensitive_like = ON")
        .await
        .unwrap();
    second.commit().await.unwrap();

    let mut third = begin(&fixture.store).await;
    assert_eq!(count(&mut third, "rows WHERE 'a' LIKE 'A'").await, 1);
    third.commit().await.unwrap();
    for rolls_back in [true, false] {
        let mut undone = begin(&fixture.store).await;
        undone.execute("INSERT INTO rows VALUES (3)").await.unwrap();
        match rolls_back {
            true => undone.rollback().await.unwrap(),
            false => drop(undone),
        }
        let mut next = begin(&fixture.store).await;
        assert_eq!(count(&mut next, "rows").await, 1);
        next.commit().await.unwrap();
    }
}

#[test]
fn a_store_can_outlive_the_runtime_of_its_last_transaction() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let fixture = runtime().block_on(Fixture::new());
    for _ in 0..2 {
        runtime().block_on(async { begin(&fixture.store).await.commit().await.unwrap() });
    }
    drop(fixture);
}

#[tokio::test]
async fn closing_the_store_waits_for_an_open_transaction() {
    let fixture = Fixture::new().await;
    let transaction = begin(&fixture.store).await;
    let [_, pool] = fixture.store.operators_pools();
    let (closed, committed) = tokio::join!(fixture.store.parts().backend.close(), async {
        pool.close_event().await;
        transaction.commit().await
    });
    closed.unwrap();
    committed.unwrap();
    assert_eq!(pool.size(), 0);
}
