//! Blocks an admin action after its first step, so that a test can interrupt it without a race.

use std::time::Duration;

use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus_stores::mongodb::MongoOptions;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, PgConnection};

use crate::incident_drill::Evening;

/// Keeps actions of several steps from finishing until it is dropped.
pub(crate) struct Blocker<'a>(Option<Box<dyn FnOnce() + 'a>>);

impl<'a> Blocker<'a> {
    /// SQLite has no row locks, so the second step runs a query that takes minutes.
    pub(crate) fn sqlite(evening: &'a Evening) -> Self {
        let slow = "SELECT count(*) FROM \
            (WITH RECURSIVE c (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 2000000000) SELECT n FROM c)";
        Self::sqlite_trigger(evening, slow)
    }

    /// Runs `statement` inside the transaction of every step but the first.
    pub(crate) fn sqlite_trigger(evening: &'a Evening, statement: &str) -> Self {
        let file = SqliteConnectOptions::new()
            .filename(evening.folder.path().join("orders.db"))
            .busy_timeout(Duration::from_secs(60));
        let run = move |sql: String| {
            evening.runtime.block_on(async {
                let mut connection = file.connect().await.unwrap();
                connection.execute(AssertSqlSafe(sql)).await.unwrap();
                connection.close().await.unwrap();
            });
        };
        run(format!(
            "CREATE TRIGGER blocker AFTER UPDATE ON relaybus_actions WHEN NEW.steps > 1 BEGIN {statement}; END"
        ));
        Self(Some(Box::new(move || run("DROP TRIGGER blocker".into()))))
    }

    /// The second step waits for a lock on a table of the test.
    pub(crate) fn postgres(evening: &'a Evening, url: &str, schema: &str) -> Self {
        let create = format!(
            "CREATE TABLE {schema}.gate ();
             CREATE FUNCTION {schema}.pass_gate() RETURNS trigger LANGUAGE plpgsql
               AS 'BEGIN LOCK {schema}.gate; RETURN NEW; END';
             CREATE TRIGGER blocker AFTER UPDATE ON {schema}.relaybus_actions
               FOR EACH ROW WHEN (NEW.steps > 1) EXECUTE FUNCTION {schema}.pass_gate()"
        );
        let connection = evening.runtime.block_on(async {
            let mut connection = PgConnection::connect(url).await.unwrap();
            for sql in [create, format!("BEGIN; LOCK {schema}.gate")] {
                connection.execute(AssertSqlSafe(sql)).await.unwrap();
            }
            connection
        });
        let release = move || evening.runtime.block_on(connection.close()).unwrap();
        Self(Some(Box::new(release)))
    }

    /// The last step conflicts with an open transaction that has written the newest dead letter.
    pub(crate) fn mongodb(evening: &'a Evening, url: &str, database: &str) -> Self {
        let write = r#"{
            "findAndModify": "relaybus_outbox", "query": { "x": { "$exists": true } },
            "sort": { "n": -1 }, "update": { "$set": { "blocked": true } }
        }"#;
        let transaction = evening.runtime.block_on(async {
            let options = MongoOptions::new().database(database);
            let store = options.connect(url).await.unwrap();
            let mut transaction = store.begin(&TransactionOptions::default()).await.unwrap();
            let command = store.db().run_command(serde_json::from_str(write).unwrap());
            command.session(&mut transaction).await.unwrap();
            transaction
        });
        let release = move || evening.runtime.block_on(transaction.rollback()).unwrap();
        Self(Some(Box::new(release)))
    }
}

impl Drop for Blocker<'_> {
    fn drop(&mut self) {
        if let Some(release) = self.0.take() {
            release();
        }
    }
}
