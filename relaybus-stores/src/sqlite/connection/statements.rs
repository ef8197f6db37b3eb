//! Runs statements on the store's own connections.

use std::sync::atomic::Ordering;

use relaybus::{Error, Result};
use sqlx::FromRow;
use sqlx::sqlite::{SqlitePool, SqliteRow};

use super::Connections;
use super::call::{Call, Outcome, rows, run};
use super::turns::Role;
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::error::store_error;
use crate::statements::Statement;

impl Connections {
    /// Converts a sqlx error into a relaybus error. `what` names the failed operation, such as `store events`.
    pub(crate) fn error(&self, what: &str, error: sqlx::Error) -> Error {
        store_error(&self.path, what, error)
    }

    /// Converts a failure to decode a column into a relaybus error. It usually means that another program wrote the
    /// row.
    pub(crate) fn column<T>(&self, value: std::result::Result<T, sqlx::Error>) -> Result<T> {
        value.map_err(|error| self.error("read a row", error))
    }

    /// Runs a statement that only reads.
    pub(crate) async fn read(&self, statement: &Statement, binds: Binds) -> Result<Vec<Outcome>> {
        self.read_on(&self.readers, statement, binds).await
    }

    /// Like [`Self::read`], on a connection of `pool`.
    pub(crate) async fn read_on(
        &self,
        pool: &SqlitePool,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<Outcome>> {
        self.counters.reads.fetch_add(1, Ordering::Relaxed);
        let call = Call::new(statement, binds);
        let read = async { run(&mut *pool.acquire().await?, call).await };
        read.await.map_err(|error| self.error("read", error))
    }

    /// Runs a statement that only reads, and decodes each of its rows with `read`.
    pub(crate) async fn read_all<T>(
        &self,
        statement: &Statement,
        binds: Binds,
        read: impl Fn(&SqliteRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>> {
        let outcomes = self.read(statement, binds).await?;
        self.column(rows(&outcomes).iter().map(read).collect())
    }

    /// Like [`Self::read_all`], but decodes each row as a tuple.
    pub(crate) async fn read_as<T: for<'r> FromRow<'r, SqliteRow>>(
        &self,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<T>> {
        self.read_all(statement, binds, |row| T::from_row(row))
            .await
    }

    /// Runs `calls` in order on the write connection, and returns the results of each. The first call must begin a
    /// transaction, and the last must commit it.
    pub(crate) async fn write(&self, what: &str, calls: Vec<Call>) -> Result<Vec<Vec<Outcome>>> {
        let results = self.writer.run(Role::Background, calls).await;
        results.map_err(|error| self.error(what, error))
    }

    /// Runs one SQL script on the write connection. The script must be a complete transaction.
    pub(crate) async fn write_one(
        &self,
        what: &str,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<Outcome>> {
        let results = self.write(what, vec![Call::new(statement, binds)]).await?;
        Ok(results.into_iter().next().unwrap_or_default())
    }

    /// Waits until the commits that the caller has read are durable: see `log_sync`.
    pub(crate) async fn await_sync(&self, what: &str) -> Result<()> {
        self.log
            .wait()
            .await
            .map_err(|error| self.error(what, error))
    }

    /// Takes the write lock and releases it at once, so that every earlier write has ended.
    pub(crate) async fn await_writes(&self, what: &str) -> Result<()> {
        let lock = Call::new(&self.sql.fixed.write_lock, Binds::default());
        self.write(what, vec![lock]).await.map(drop)
    }

    /// Runs `calls` on the write connection between `BEGIN IMMEDIATE` and `COMMIT`, and returns the results of each.
    pub(crate) async fn write_together(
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
