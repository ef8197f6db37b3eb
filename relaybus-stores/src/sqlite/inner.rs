//! The state that all clones of a store share, and the helper methods that run statements on its connections.

use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::store::{Database, Share, Watchers};
use relaybus::{Error, Result};
use sqlx::SqlitePool;
use sqlx::sqlite::{SqliteConnectOptions, SqliteRow};

use super::connection::call::{Call, Outcome, rows, run};
use super::connection::fair_lock::{FairLock, Role};
use super::connection::neighbours::Neighbours;
use super::connection::statement_cache::StatementCaches;
use super::connection::transaction_pool::TransactionPool;
use super::connection::writer::{Counters, Writer};
use super::encoding::args::Binds;
use super::error::store_error;
use super::lease::held::HeldLeases;
use super::lease::liveness_lock::LivenessLocks;
use super::options::SqliteStoreBuilder;
use super::sql::Sql;
use super::wakeups::foreign_commits::OwnCommits;
use crate::statements::Statement;

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) path: Arc<PathBuf>,
    pub(super) database: Database,
    pub(super) builder: SqliteStoreBuilder,
    pub(super) sql: Sql,
    pub(super) gate: Arc<FairLock>,
    pub(super) writer: Writer,
    pub(super) reader_options: SqliteConnectOptions,
    /// The connection pool for the store's own reads.
    pub(super) readers: SqlitePool,
    /// A separate connection pool for admin queries, so that a slow admin query never delays a worker.
    pub(super) admin_pool: SqlitePool,
    /// The pool of read-only connections that `SqliteStore::reader` gives to the application.
    pub(super) application_readers: SqlitePool,
    pub(super) transactions: Arc<TransactionPool>,
    pub(super) neighbours: Arc<Neighbours>,
    pub(super) watchers: Watchers,
    pub(super) own_commits: Arc<OwnCommits>,
    pub(super) can_watch: bool,
    pub(super) statement_caches: StatementCaches,
    pub(super) share: Share,
    pub(super) held: Mutex<HeldLeases>,
    pub(super) liveness_locks: LivenessLocks,
    pub(super) counters: Arc<Counters>,
    /// The event sequence number after which the next purge continues its scan.
    pub(super) purge_cursor: AtomicI64,
    /// The device and inode of the database file, once known. They reveal when the file was deleted or replaced.
    pub(super) file: Mutex<Option<(u64, u64)>>,
}

impl Inner {
    /// Converts a sqlx error into a relaybus error. `what` names the failed operation, such as `store events`.
    pub(super) fn error(&self, what: &str, error: sqlx::Error) -> Error {
        store_error(&self.path, what, error)
    }

    /// Converts a failure to decode a column into a relaybus error. It usually means that another program wrote the
    /// row.
    pub(super) fn column<T>(&self, value: std::result::Result<T, sqlx::Error>) -> Result<T> {
        value.map_err(|error| self.error("read a row", error))
    }

    /// Runs a statement that only reads.
    pub(super) async fn read(&self, statement: &Statement, binds: Binds) -> Result<Vec<Outcome>> {
        self.counters.reads.fetch_add(1, Ordering::Relaxed);
        let call = Call::new(statement, binds);
        let read = async { run(&mut *self.readers.acquire().await?, call).await };
        read.await.map_err(|error| self.error("read", error))
    }

    /// Runs a statement that only reads, and decodes each of its rows with `read`.
    pub(super) async fn read_all<T>(
        &self,
        statement: &Statement,
        binds: Binds,
        read: impl Fn(&SqliteRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>> {
        let outcomes = self.read(statement, binds).await?;
        self.column(rows(&outcomes).iter().map(read).collect())
    }

    /// Runs `calls` in order on the write connection, and returns the results of each. The first call must begin a
    /// transaction, and the last must commit it.
    pub(super) async fn write(&self, what: &str, calls: Vec<Call>) -> Result<Vec<Vec<Outcome>>> {
        let results = self.writer.run(Role::Background, calls).await;
        results.map_err(|error| self.error(what, error))
    }

    /// Runs one SQL script on the write connection. The script must be a complete transaction.
    pub(super) async fn write_one(
        &self,
        what: &str,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<Outcome>> {
        let results = self.write(what, vec![Call::new(statement, binds)]).await?;
        Ok(results.into_iter().next().unwrap_or_default())
    }

    /// Runs `calls` on the write connection between `BEGIN IMMEDIATE` and `COMMIT`, and returns the results of each.
    pub(super) async fn write_together(
        &self,
        what: &str,
        calls: impl IntoIterator<Item = Call>,
    ) -> Result<Vec<Vec<Outcome>>> {
        let bare = |statement| Call::new(statement, Binds::default());
        let mut all = vec![bare(&self.sql.fixed.begin)];
        all.extend(calls);
        all.push(bare(&self.sql.fixed.commit));
        let mut results = self.write(what, all).await?;
        results.pop();
        results.remove(0);
        Ok(results)
    }
}
