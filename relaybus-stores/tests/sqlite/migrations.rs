//! Another connection migrates the application's tables under a running worker, whose connections have cached the
//! handlers' statements.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus::{BoxError, Event, RelayBus, State, consumer, handlers};
use relaybus_servers::wait::until;
use relaybus_stores::SqliteStore;
use serde::{Deserialize, Serialize};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{Column, ConnectOptions, Connection, Executor, Row};

use crate::kit::{Fixture, at, execute};

const TABLES: &str = "
    CREATE TABLE customers (id INTEGER, note TEXT, name TEXT, tier TEXT CHECK (tier IN ('basic')));
    INSERT INTO customers VALUES (1, 'new', 'Ada', 'basic');
    CREATE VIEW names AS SELECT id, name FROM customers";

/// SQLite can change a column's type or its `CHECK` constraint only by recreating the table.
const MIGRATIONS: [(&str, &str); 7] = [
    ("add a column", "ALTER TABLE customers ADD city DEFAULT 'Bonn'"),
    ("drop a column", "ALTER TABLE customers DROP note"),
    ("rename a column", "ALTER TABLE customers RENAME note TO remark"),
    (
        "widen a column",
        "DROP TABLE customers; CREATE TABLE customers (id TEXT, note TEXT, name TEXT, tier TEXT);
        INSERT INTO customers VALUES ('c-1', 'new', 'Ada', 'basic')",
    ),
    (
        "allow another value",
        "DROP TABLE customers;
        CREATE TABLE customers (id INTEGER, note TEXT, name TEXT, tier TEXT CHECK (tier IN ('basic', 'gold')));
        INSERT INTO customers VALUES (1, 'new', 'Ada', 'gold')",
    ),
    (
        "recreate a table",
        "DROP TABLE customers; CREATE TABLE customers (id INTEGER, name TEXT, note TEXT, tier TEXT);
        INSERT INTO customers VALUES (1, 'Ada', 'new', 'basic')",
    ),
    (
        "recreate a view",
        "DROP VIEW names; CREATE VIEW names AS SELECT id, tier, name FROM customers",
    ),
];

static FAILURES: AtomicUsize = AtomicUsize::new(0);

#[derive(Event, Serialize, Deserialize)]
#[event("customer.changed.v1")]
struct Changed {
    /// What a new connection reads.
    expected: Vec<(String, String)>,
}

async fn columns(connection: &mut SqliteConnection) -> sqlx::Result<Vec<(String, String)>> {
    let mut columns = Vec::new();
    for query in ["SELECT * FROM customers", "SELECT * FROM names"] {
        let row = sqlx::query(query).fetch_one(&mut *connection).await?;
        for column in row.columns().iter().take(3) {
            let name = column.name();
            columns.push((name.to_owned(), row.try_get_unchecked(name)?));
        }
    }
    Ok(columns)
}

async fn check(event: &Changed, connection: &mut SqliteConnection) -> Result<(), BoxError> {
    let found = columns(connection).await;
    if found.as_ref().is_ok_and(|found| *found == event.expected) {
        return Ok(());
    }
    FAILURES.fetch_add(1, SeqCst);
    Err(format!("{found:?}").into())
}

#[consumer(
    Changed,
    id = "writes",
    transactional,
    retry(attempts = 3, initial_delay = "10ms")
)]
async fn writes(event: &Changed, connection: &mut SqliteConnection) -> Result<(), BoxError> {
    check(event, connection).await
}

#[consumer(Changed, id = "reads", retry(attempts = 3, initial_delay = "10ms"))]
async fn reads(event: &Changed, bus: State<RelayBus<SqliteStore>>) -> Result<(), BoxError> {
    check(event, &mut *bus.store().reader().await?).await
}

/// Publishes one event, and returns the number of dead letters after its deliveries have ended.
async fn handle(bus: &RelayBus<SqliteStore>) -> u64 {
    let options = SqliteConnectOptions::new().filename(bus.store().path());
    let expected = columns(&mut options.connect().await.unwrap()).await;
    let expected = expected.unwrap();
    bus.publish_detached(Changed { expected }).await.unwrap();
    let counts = async || bus.store().parts().statistics(at(0)).await.unwrap();
    until("the end of the deliveries", async || {
        let counts = counts().await;
        counts.pending + counts.processing == 0
    })
    .await;
    counts().await.dead
}

/// Caches the statements on all readers, and on the pooled connections that transactions use after a rollback.
async fn warm_up(store: &SqliteStore) {
    let mut readers = Vec::new();
    for _ in 0..4 {
        let mut reader = store.reader().await.unwrap();
        columns(&mut reader).await.unwrap();
        readers.push(reader);
        let mut transaction = store.begin(&TransactionOptions::default()).await.unwrap();
        columns(&mut transaction).await.unwrap();
        transaction.rollback().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_under_a_running_worker_costs_no_attempt() {
    let mut outcomes = Vec::new();
    for (name, migration) in MIGRATIONS {
        let fixture = Fixture::new().await;
        let store = &fixture.store;
        execute(store.path(), TABLES.to_owned()).await;
        let bus = RelayBus::builder(store.clone()).handlers(handlers![writes, reads]);
        let bus = bus.build().unwrap();
        bus.start().await.unwrap();
        warm_up(store).await;
        handle(&bus).await;
        execute(store.path(), migration.to_owned()).await;
        handle(&bus).await;
        let rolled_back = store.begin(&TransactionOptions::default()).await.unwrap();
        rolled_back.rollback().await.unwrap();
        let dead = handle(&bus).await;
        outcomes.push((name, FAILURES.swap(0, SeqCst), dead));
        bus.stop().await.unwrap();
    }
    assert_eq!(outcomes, MIGRATIONS.map(|(name, _)| (name, 0, 0)));
}

#[tokio::test]
async fn a_transaction_that_waited_for_a_migration_sees_the_new_columns() {
    // A commit keeps its connection for the next transaction, and a rollback returns it to the pool.
    for commits in [true, false] {
        let fixture = Fixture::new().await;
        let (store, options) = (&fixture.store, TransactionOptions::default());
        execute(store.path(), TABLES.to_owned()).await;
        let mut earlier = store.begin(&options).await.unwrap();
        columns(&mut earlier).await.unwrap();
        if commits {
            earlier.commit().await.unwrap();
        } else {
            earlier.rollback().await.unwrap();
        }
        let file = SqliteConnectOptions::new().filename(store.path());
        let mut other = file.connect().await.unwrap();
        let migration = "BEGIN IMMEDIATE; ALTER TABLE customers DROP note";
        other.execute(migration).await.unwrap();
        let (waited, ()) = tokio::join!(store.begin(&options), async {
            // sleep: SQLite does not signal that a connection waits for the write lock.
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            other.execute("COMMIT").await.unwrap();
        });
        let found = columns(&mut waited.unwrap()).await.unwrap();
        assert_eq!(found, columns(&mut other).await.unwrap());
    }
}

#[tokio::test]
async fn connections_keep_their_cached_statements_while_the_schema_is_unchanged() {
    let fixture = Fixture::new().await;
    let store = &fixture.store;
    execute(store.path(), TABLES.to_owned()).await;
    // The pool has eight connections, each of which is new once.
    let mut cold = 0;
    for round in 0..40 {
        let mut transaction = store.begin(&TransactionOptions::default()).await.unwrap();
        let before = transaction.cached_statements_size();
        columns(&mut transaction).await.unwrap();
        columns(&mut transaction).await.unwrap();
        cold += usize::from(transaction.cached_statements_size() >= before + 2);
        if round % 2 == 0 {
            transaction.commit().await.unwrap();
        } else {
            transaction.rollback().await.unwrap();
        }
    }
    assert!((1..=8).contains(&cold), "{cold}");
}
