//! Creating the tables, and checking the file before anything is written to it.
//!
//! An existing file is first opened read-only, without setting the journal mode, because switching another
//! application's file to WAL mode would already modify it. Its `application_id` identifies the owner:
//! - [`APPLICATION_ID`]: this store created the file.
//! - 0: an ordinary database of the application. The store adds its prefixed tables, and the id stays 0.
//! - Any other value: another application's file. It is rejected unless it already has the store's tables.
//!
//! The store opens the database file only through SQLite. Closing any other descriptor of the file would release the
//! POSIX locks that SQLite holds on it for this process.
//!
//! Existing tables with the store's names must have the expected definitions, which the module `tables` checks.
//!
//! Setup is one transaction of `IF NOT EXISTS` statements, so any number of processes may run it at
//! once. It also adds the columns that tables of an earlier version lack; `upgrade` then fills them in
//! batches. Tables of a newer revision are left untouched.

use std::path::Path;

use relaybus::{Error, Result};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{ConnectOptions, Connection, Executor, Row};

use super::Schema;
use super::tables::{Missing, Objects, accept_additions, compare, expected, read_objects};
use super::upgrade::{marker_of, upgrade_from};
use crate::background::{elapsed_since, instant};
use crate::revision::{MINIMUM_READER, REVISION, SchemaVersion};
use crate::sqlite::connection::call::{Call, run};
use crate::sqlite::connection::files::{beside, identity, is_writable};
use crate::sqlite::connection::turns::Role;
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::error::{is_busy, reject_nested_write, store_error};
use crate::sqlite::options::SqliteStoreBuilder;
use crate::sqlite::sql::Sql;

/// The `PRAGMA application_id` of a file that this store created. It is `RBus` in ASCII.
const APPLICATION_ID: i64 = 0x5242_7573;

/// Checks, without writing, that the store can use the file. Rejects another application's file, an encoding other than
/// UTF-8, an incompatible schema version, and unrelated tables that have the store's names.
pub(crate) async fn check_file(path: &Path, sql: &Sql, missing: Missing) -> Result<()> {
    match std::fs::metadata(path) {
        Ok(metadata) if metadata.len() > 0 || missing == Missing::Rejected => {}
        Ok(_) => return Ok(()),
        Err(error)
            if error.kind() == std::io::ErrorKind::NotFound && missing == Missing::Allowed =>
        {
            return Ok(());
        }
        Err(error) => return Err(Error::store(unreadable(path), Some(Box::new(error)))),
    }
    let read = SqliteConnectOptions::new()
        .filename(path)
        .read_only(true)
        .disable_statement_logging();
    let failed = |error| store_error(path, "read the kind of the file", error);
    let mut connection = read.connect().await.map_err(failed)?;
    let info = read_file_info(&mut connection, sql).await;
    let _ = connection.close().await;
    let (id, encoding, found, marker) = info.map_err(failed)?;
    if encoding != "UTF-8" {
        return Err(Error::configuration(format!(
            "the database file `{}` has the text encoding {encoding}, which can corrupt payloads: use a file with UTF-8, SQLite's default encoding",
            path.display()
        )));
    }
    if id != 0 && id != APPLICATION_ID && found.is_empty() {
        return Err(Error::configuration(format!(
            "`{}` belongs to another application (its SQLite application id is {id}): give the store the path of a different database file",
            path.display()
        )));
    }
    let place = format!("the tables in `{}`", path.display());
    if let Some(marker) = marker {
        marker.require_reader(REVISION, &place)?;
        if upgrade_from(sql, marker).is_some() {
            return match missing {
                Missing::Allowed => Ok(()),
                Missing::Rejected => Err(Error::configuration(format!(
                    "{place} have version `{}`, and this program needs `{REVISION}`: to upgrade the tables, call `setup`, or start a bus, which calls it",
                    marker.revision
                ))),
            };
        }
    }
    if found.is_empty() && missing == Missing::Allowed {
        return Ok(());
    }
    let mut expected = expected(sql).await.map_err(failed)?;
    if marker.is_some_and(|marker| marker.revision > REVISION) {
        accept_additions(&found, &mut expected);
    }
    compare(path, &found, &expected, missing)
}

fn unreadable(path: &Path) -> String {
    format!(
        "`{}` cannot be read: give this process permission to read and write it and its folder",
        path.display()
    )
}

/// Reads the file's application id, text encoding, objects and schema version. It uses one transaction, because another
/// process may be upgrading the tables concurrently.
async fn read_file_info(
    connection: &mut SqliteConnection,
    sql: &Sql,
) -> sqlx::Result<(i64, String, Objects, Option<SchemaVersion>)> {
    connection.execute("BEGIN").await?;
    let id = connection
        .fetch_one("PRAGMA application_id")
        .await?
        .try_get(0)?;
    let encoding = connection.fetch_one("PRAGMA encoding").await?.try_get(0)?;
    let found = read_objects(connection, sql).await?;
    let marker = marker_of(connection, sql).await;
    Ok((id, encoding, found, marker))
}

impl Schema {
    pub(crate) async fn setup(&self) -> Result<()> {
        reject_nested_write(self.connections.database())
            .map_err(|error| self.connections.error("create the tables", error))?;
        check_file(self.connections.path(), &self.sql, Missing::Allowed).await?;
        let mut connection = open_for_setup(&self.options, self.connections.path())
            .await
            .map_err(|error| self.connections.error("create", error))?;
        let created = self.create(&mut connection).await;
        let _ = connection.close().await;
        created.map_err(|error| self.connections.error("create the tables", error))?;
        self.connections.await_sync("create the tables").await?;
        self.connections.remember_file();
        self.verify().await?;
        self.backfill().await
    }

    async fn create(&self, connection: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        self.connections.log().before_commit().await?;
        let began = instant();
        let permit = self.connections.gate().enter(Role::Foreground).await;
        // `PRAGMA application_id` marks a file as created by relaybus, so only a file without any tables gets it. It is
        // set in the same transaction that creates the store's tables.
        let mine = {
            let row = connection
                .fetch_one("SELECT count(*) FROM sqlite_schema")
                .await?;
            row.try_get::<i64, _>(0)? == 0
        };
        // Take the write lock before reading the schema version, because another process may be upgrading the tables.
        let locked = connection.execute("BEGIN IMMEDIATE").await;
        self.connections
            .counters()
            .write_took(elapsed_since(began), &locked);
        locked?;
        let setup = &self.sql.setup;
        let marker = marker_of(connection, &self.sql).await;
        // An upgrade adds the columns that tables of an earlier revision lack, and drops their outdated views. The schema
        // script then creates the rest.
        let upgrade = marker.and_then(|marker| upgrade_from(&self.sql, marker));
        let mut texts = Vec::from_iter(upgrade.map(|script| script.text().to_owned()));
        if mine {
            texts.push(format!("PRAGMA application_id = {APPLICATION_ID};"));
        }
        if marker.is_none_or(|marker| marker.revision <= REVISION) {
            texts.push(setup.schema.text().to_owned());
        }
        for text in texts {
            let text = sqlx::raw_sql(sqlx::AssertSqlSafe(text));
            connection.execute(text).await?;
        }
        let numbers = Binds::default()
            .with("minimum_reader", MINIMUM_READER)
            .with("revision", REVISION);
        run(connection, Call::new(&setup.raise_marker, numbers)).await?;
        let created = connection.execute("COMMIT").await;
        drop(permit);
        created.map(|_| ())
    }

    /// Checks that the file has the store's tables and is writable. It takes no write lock, so that operators can
    /// inspect a file while another transaction holds that lock.
    pub(crate) async fn verify(&self) -> Result<()> {
        if identity(self.connections.path()).is_none() {
            return Err(Error::configuration(format!(
                "`{}` does not exist: call `setup` first, or start a bus, which calls it",
                self.connections.path().display()
            )));
        }
        check_file(self.connections.path(), &self.sql, Missing::Rejected).await?;
        if !is_writable(self.connections.path()) {
            // Attempt a write to get SQLite's own error, which names the cause. SQLite rejects a write to a read-only
            // file without waiting for the write lock.
            self.connections.await_writes("write").await?;
        }
        self.connections.remember_file();
        Ok(())
    }

    /// The size of the write-ahead log in bytes.
    pub(crate) fn log_size(&self) -> u64 {
        std::fs::metadata(beside(self.connections.path(), "-wal"))
            .map_or(0, |metadata| metadata.len())
    }

    /// Truncates the write-ahead log if it is above its size limit. A long read transaction can let the log grow, and
    /// SQLite itself shrinks it only at a later write.
    ///
    /// A passive checkpoint, which blocks no other connection, runs first. Only if it copied the whole log does a
    /// truncating checkpoint follow, which briefly waits for current readers. Errors are ignored, because only disk
    /// space is at stake and the next sweep tries again.
    pub(crate) async fn keep_log_small(&self) {
        if self.log_size() <= self.options.log_limit {
            return;
        }
        let options = self
            .options
            .connection(self.connections.path(), false)
            .busy_timeout(TRUNCATE_TIMEOUT);
        let Ok(mut connection) = options.connect().await else {
            return;
        };
        if let Ok(row) = connection.fetch_one("PRAGMA wal_checkpoint(PASSIVE)").await
            && let (Ok(in_log), Ok(done)) = (row.try_get::<i64, _>(1), row.try_get::<i64, _>(2))
            && in_log == done
        {
            let permit = self.connections.gate().enter(Role::Foreground).await;
            let _ = connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").await;
            drop(permit);
        }
        let _ = connection.close().await;
    }
}

/// The busy timeout of the checkpoint that truncates the write-ahead log.
const TRUNCATE_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(20);

/// Opens or creates the file, and switches it to WAL mode. If several processes do this at once, SQLite can return
/// `BUSY` without waiting, so this function retries.
async fn open_for_setup(
    builder: &SqliteStoreBuilder,
    path: &Path,
) -> Result<SqliteConnection, sqlx::Error> {
    let options = builder.connection(path, true).busy_timeout(SETUP_TIMEOUT);
    let mut tries = 0;
    loop {
        match options.connect().await {
            Err(error) if tries < SETUP_TRIES && is_busy(&error) => {
                tries += 1;
                crate::background::sleep(std::time::Duration::from_millis(20)).await;
            }
            result => return result,
        }
    }
}

/// The busy timeout of the connection that `setup` uses.
const SETUP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);
/// How many times `setup` retries opening the file after a `BUSY` error.
const SETUP_TRIES: u32 = 100;
