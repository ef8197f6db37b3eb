//! Blocks a bulk admin action, such as a requeue, after its first batch, so that a test can interrupt it without a
//! race.

use std::time::Duration;

use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus_stores::mongodb::MongoOptions;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, PgConnection};

use crate::incident_drill::Evening;

/// Keeps bulk admin actions from finishing until this guard is dropped.
pub(crate) struct Blocker<'a>(Option<Box<dyn FnOnce() + 'a>>);

impl<'a> Blocker<'a> {
    /// Blocks the admin action's second batch with a query that takes minutes, because SQLite has no row locks.
    pub(crate) fn sqlite(evening: &'a Evening) -> Self {
        let slow = "SELECT count(*) FROM \
            (WITH RECURSIVE c (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 2000000000) SELECT n FROM c)";
        Self::sqlite_trigger(evening, slow)
    }

    /// Installs a trigger that runs `statement` in every batch of an admin action except the first.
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

    /// Makes the admin action's second batch wait for a table lock that the test holds.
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

    /// Blocks the admin action's last batch with an open transaction that has written to the newest dead letter.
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
