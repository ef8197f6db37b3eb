//! Clears a connection's cached statements after a migration. SQLite prepares a statement again by itself, but sqlx
//! keeps its old columns. `SELECT *` would then return values under the wrong names, or crash the connection's thread.
//!
//! Invariant: application code gets a connection only after its cache was checked against SQLite's schema version.
//!
//! Races:
//! - *A migration commits while a transaction waits for the write lock.* The check runs after `BEGIN IMMEDIATE`.
//! - *A migration commits after the check of a read-only connection.* The next check sees the new version.
//! - *A new connection reuses the address of a closed one.* It was opened after that version was recorded, so if the
//!   version is still the same, it has seen no other.

use std::collections::HashMap;
use std::sync::{Mutex, OnceLock};

use sqlx::sqlite::SqliteConnection;
use sqlx::{Connection, Row};

use crate::background::lock;
use crate::sqlite::connection::call::{Call, Outcome, first_row, run};
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::sql::Sql;

/// Bounds the entries of closed connections. A forgotten connection only has its cache cleared once more.
const MAX_ENTRIES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct StatementCaches {
    /// The schema version at the store's first check. Versions only grow, so no cache is stale while this is current.
    first: OnceLock<Option<i64>>,
    /// The schema version at each connection's last check after a migration, by the address of its SQLite handle.
    versions: Mutex<HashMap<usize, Option<i64>>>,
}

impl StatementCaches {
    /// Clears the connection's cache if the schema has changed since its last check. Returns the schema version.
    pub(crate) async fn refresh(
        &self,
        connection: &mut SqliteConnection,
        sql: &Sql,
    ) -> sqlx::Result<Option<i64>> {
        let call = Call::new(&sql.fixed.load_schema, Binds::default());
        let version: Option<i64> = version_in(&run(connection, call).await?);
        if *self.first.get_or_init(|| version) == version {
            return Ok(version);
        }
        let address: usize = connection.lock_handle().await?.as_raw_handle().addr().get();
        if self.record(address, version) != version {
            connection.clear_cached_statements().await?;
        }
        Ok(version)
    }

    /// Returns the connection's previous version.
    fn record(&self, address: usize, version: Option<i64>) -> Option<i64> {
        let mut versions = lock(&self.versions);
        if versions.len() > MAX_ENTRIES {
            versions.clear();
        }
        versions.insert(address, version).flatten()
    }
}

pub(super) fn version_in(outcomes: &[Outcome]) -> Option<i64> {
    first_row(outcomes)?.try_get_unchecked(0).ok()
}
