//! The SQLite store: one file in the folder of the test run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use relaybus::{BoxError, bus::RelayBusBuilder, handlers};
use relaybus_stores::SqliteStore;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{ConnectOptions as _, Connection as _, Row as _};

use super::super::{Settings, features, handlers};
use super::{Base, Tables};

const TABLES: &str = "CREATE TABLE business (number INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, key TEXT);
    CREATE TABLE effects (number INTEGER PRIMARY KEY, name TEXT NOT NULL, key TEXT, process INTEGER NOT NULL);
    CREATE INDEX effects_name ON effects (name);";

fn database(folder: &Path) -> PathBuf {
    folder.join("bus.db")
}

async fn connect(folder: &Path) -> Result<SqliteConnection, sqlx::Error> {
    SqliteConnectOptions::new()
        .filename(database(folder))
        .create_if_missing(true)
        .connect()
        .await
}

impl Base for SqliteStore {
    const NAME: &'static str = "sqlite";
    type Connection = SqliteConnection;
    type Server = ();
    const MAX_TAKEOVER: Option<Duration> = None;

    async fn create(folder: &Path, _: &Settings) -> Result<(), BoxError> {
        let mut connection = connect(folder).await?;
        sqlx::raw_sql(TABLES).execute(&mut connection).await?;
        connection.close().await?;
        Ok(())
    }

    fn restart((): &mut (), _: &mut fastrand::Rng) -> Result<bool, BoxError> {
        Ok(false)
    }

    async fn open(folder: &Path, seed: u64) -> Result<Self, BoxError> {
        // Some seeds enable the completion history, which makes the store use different statements.
        Ok(Self::builder(database(folder))
            .scheduling(features(seed).scheduling)
            .timers(features(seed).timers)
            .completion_history(seed.is_multiple_of(3))
            .build()
            .await?)
    }

    fn ledger(builder: RelayBusBuilder<Self>) -> RelayBusBuilder<Self> {
        builder.handlers(handlers![handlers::sqlite_ledger])
    }

    async fn savepoint(
        tx: &mut SqliteConnection,
        statement: &'static str,
    ) -> Result<bool, BoxError> {
        sqlx::query(statement).execute(tx).await?;
        Ok(true)
    }

    fn connection(tx: &mut Self::Transaction) -> &mut SqliteConnection {
        tx
    }

    async fn business(
        tx: &mut SqliteConnection,
        name: &str,
        key: Option<&str>,
    ) -> Result<(), BoxError> {
        let insert = sqlx::query(
            "INSERT INTO business (name, key) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
        );
        insert.bind(name).bind(key).execute(tx).await?;
        Ok(())
    }

    async fn effect(
        tx: &mut SqliteConnection,
        name: &str,
        key: Option<&str>,
        process: u32,
    ) -> Result<(), BoxError> {
        let insert = sqlx::query("INSERT INTO effects (name, key, process) VALUES ($1, $2, $3)");
        insert
            .bind(name)
            .bind(key)
            .bind(process)
            .execute(tx)
            .await?;
        Ok(())
    }

    async fn sessions(&self, _: &Path) -> Result<u64, BoxError> {
        let mut reader = self.reader().await?;
        let row = sqlx::query("SELECT count(*) FROM relaybus_sessions")
            .fetch_one(&mut *reader)
            .await?;
        Ok(row.try_get::<i64, _>(0)?.unsigned_abs())
    }

    async fn tables(folder: &Path) -> Result<Tables, BoxError> {
        let mut connection = connect(folder).await?;
        let mut tables = Tables {
            integrity: sqlx::query("PRAGMA integrity_check")
                .fetch_one(&mut connection)
                .await?
                .try_get(0)?,
            ..Tables::default()
        };
        for row in sqlx::query("SELECT name, key FROM business ORDER BY number")
            .fetch_all(&mut connection)
            .await?
        {
            tables.rows.push((row.try_get(0)?, row.try_get(1)?));
        }
        for row in sqlx::query("SELECT name, key FROM effects ORDER BY number")
            .fetch_all(&mut connection)
            .await?
        {
            tables.effects.push((row.try_get(0)?, row.try_get(1)?));
        }
        for table in ["relaybus_ready", "relaybus_waiting", "relaybus_sessions"] {
            let count = sqlx::query(sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {table}")));
            tables.left.push((
                table.to_owned(),
                count.fetch_one(&mut connection).await?.try_get(0)?,
            ));
        }
        connection.close().await?;
        Ok(tables)
    }
}
