//! What the clones of a store share, and how its statements reach SQLite.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::store::{Database, Share, Watchers};
use relaybus::{Error, Result};
use sqlx::SqlitePool;
use sqlx::sqlite::{SqliteConnectOptions, SqliteRow};

use super::args::Binds;
use super::connection::call::{Call, Outcome, rows, run};
use super::connection::fair_lock::{FairLock, Role};
use super::connection::lender::Lender;
use super::connection::writer::{Counters, Writer};
use super::error::store_error;
use super::foreign_commits::Own;
use super::lease::held::HeldLeases;
use super::lease::liveness_lock::Signs;
use super::neighbours::Neighbours;
use super::options::SqliteStoreBuilder;
use super::sql::Sql;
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
    /// For the store's own reads.
    pub(super) readers: SqlitePool,
    /// For the questions of operators, so that no worker waits behind one.
    pub(super) operators: SqlitePool,
    /// For the reads of the application.
    pub(super) lent_readers: SqlitePool,
    pub(super) lender: Arc<Lender>,
    pub(super) neighbours: Arc<Neighbours>,
    pub(super) watchers: Watchers,
    pub(super) own: Arc<Own>,
    pub(super) can_watch: bool,
    pub(super) share: Share,
    pub(super) held: Mutex<HeldLeases>,
    pub(super) signs: Signs,
    pub(super) counters: Arc<Counters>,
    /// Where the next purge goes on.
    pub(super) purge_cursor: AtomicI64,
    /// Which file it was, to notice that another one has its name.
    pub(super) file: Mutex<Option<(u64, u64)>>,
    /// Whether the warning about foreign keys has been logged.
    pub(super) has_warned: AtomicBool,
}

impl Inner {
    /// The bus's error for what happened while the store did `what`, such as `store events`.
    pub(super) fn error(&self, what: &str, error: sqlx::Error) -> Error {
        store_error(&self.path, what, error)
    }

    /// A value of a row, or the error of a row that another program wrote.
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

    /// Runs calls on the connection that writes, of which the first begins a transaction and the
    /// last commits it. The answers of each.
    pub(super) async fn write(&self, what: &str, calls: Vec<Call>) -> Result<Vec<Vec<Outcome>>> {
        let answers = self.writer.run(Role::Background, calls).await;
        answers.map_err(|error| self.error(what, error))
    }

    /// Runs a statement that is a whole transaction.
    pub(super) async fn write_one(
        &self,
        what: &str,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<Outcome>> {
        let answers = self.write(what, vec![Call::new(statement, binds)]).await?;
        Ok(answers.into_iter().next().unwrap_or_default())
    }

    /// Runs calls in a transaction that is begun and committed around them.
    pub(super) async fn write_together(
        &self,
        what: &str,
        calls: impl IntoIterator<Item = Call>,
    ) -> Result<Vec<Vec<Outcome>>> {
        let bare = |statement| Call::new(statement, Binds::default());
        let mut all = vec![bare(&self.sql.fixed.begin)];
        all.extend(calls);
        all.push(bare(&self.sql.fixed.commit));
        let mut answers = self.write(what, all).await?;
        answers.pop();
        answers.remove(0);
        Ok(answers)
    }
}
