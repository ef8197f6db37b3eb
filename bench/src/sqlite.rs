//! The version and the settings of SQLite, and the group `sqlite-scheduling`.

use std::sync::Arc;

use relaybus::store::AnyStore;
use relaybus_stores::SqliteStore;
use sqlx::ConnectOptions;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use crate::figures::Outcome;
use crate::runtime::runtime;
use crate::scheduling;

/// The name and version of the bundled SQLite.
pub(crate) fn version() -> Result<String, relaybus::BoxError> {
    runtime()?.block_on(async {
        let options = SqliteConnectOptions::new().in_memory(true);
        let mut connection: SqliteConnection = options.connect().await?;
        let version: String = sqlx::query_scalar("SELECT sqlite_version()")
            .fetch_one(&mut connection)
            .await?;
        Ok(format!("SQLite {version}"))
    })
}

/// Priorities and tenants.
pub(crate) fn scheduling(smoke: bool) -> Outcome {
    runtime()?.block_on(scheduling::measure(tempfile::tempdir()?, smoke))
}

impl scheduling::Database for tempfile::TempDir {
    const EVENTS: usize = 20_000;

    async fn empty(&mut self) -> Result<(), relaybus::BoxError> {
        *self = tempfile::tempdir()?;
        Ok(())
    }

    async fn open(&self, scheduling: bool) -> Result<AnyStore, relaybus::BoxError> {
        let builder = SqliteStore::builder(self.path().join("bench.db")).scheduling(scheduling);
        Ok(AnyStore::new(Arc::new(builder.build().await?)))
    }
}
