//! Upgrading tables of an earlier revision.
//!
//! The transaction of `setup` adds the missing columns and records that they still need values, as a row named
//! `backfill` in the table `meta`. The existing rows are then filled in batches, each in its own write transaction, so
//! publishers get the write lock in between. The `backfill` row is deleted last: after a crash, the next `setup` fills
//! what is left. Until then, operators' lookups and error groups are incomplete, and no event is purged or erased.
//! Claims do not read these columns.

use relaybus::Result;
use relaybus::registry::HandlerId;
use relaybus::store::operate::ErrorId;
use sqlx::sqlite::SqliteConnection;
use sqlx::{FromRow, Row};

use super::Schema;
use crate::background::{elapsed_since, instant, sleep};
use crate::revision::{SchemaVersion, setting};
use crate::sqlite::connection::call::{Call, Outcome, rows, run};
use crate::sqlite::encoding::args::{Binds, JsonText, json_array};
use crate::sqlite::sql::Sql;
use crate::statements::Statement;

const UPGRADING: &str = "upgrade the tables";

/// Reads the schema version from `meta`, or returns `None` if the store's tables do not exist. It also returns `None`
/// if the table with the name of `meta` belongs to another application. The module `tables` rejects such a table.
pub(crate) async fn marker_of(
    connection: &mut SqliteConnection,
    sql: &Sql,
) -> Option<SchemaVersion> {
    let call = Call::new(&sql.setup.settings, Binds::default());
    let settings = numbers(&run(connection, call).await.ok()?);
    let version = setting(&settings, "schema_version")?;
    Some(SchemaVersion::new(version, setting(&settings, "revision")))
}

/// The rows of `meta` whose value is a number.
fn numbers(outcomes: &[Outcome]) -> Vec<(String, i64)> {
    let rows = rows(outcomes).iter();
    rows.filter_map(|row| {
        let value: &str = row.try_get(1).ok()?;
        Some((row.try_get(0).ok()?, value.parse().ok()?))
    })
    .collect()
}

/// Returns the upgrade script for tables of this revision, or `None` if they need no script.
pub(crate) fn upgrade_from(sql: &Sql, marker: SchemaVersion) -> Option<&Statement> {
    match marker.revision {
        1 => Some(&sql.setup.upgrade_from_1),
        2 => Some(&sql.setup.upgrade_from_2),
        3..6 => Some(&sql.setup.upgrade_to_6),
        _ => None,
    }
}

impl Schema {
    /// Fills the columns that an upgrade has added, unless that is already done.
    pub(crate) async fn backfill(&self) -> Result<()> {
        let settings = (self.connections).read(&self.sql.setup.settings, Binds::default());
        if setting(&numbers(&settings.await?), "backfill").is_none() {
            return Ok(());
        }
        self.backfill_moved().await?;
        self.backfill_error_ids().await?;
        let end = &self.sql.setup.end_backfill;
        self.connections
            .write_one(UPGRADING, end, Binds::default())
            .await?;
        Ok(())
    }

    async fn backfill_moved(&self) -> Result<()> {
        let (mut handler, mut due_at, mut seq) = (String::new(), i64::MIN, i64::MIN);
        loop {
            let after = Binds::default()
                .with("handler", handler.as_str())
                .with("due_at", due_at)
                .with("seq", seq);
            let statement = &self.sql.setup.old_deliveries;
            let found: Vec<(String, i64, i64, bool)> =
                self.connections.read_as(statement, after).await?;
            if found.is_empty() {
                return Ok(());
            }
            let mut delayed: Vec<String> = Vec::new();
            for row in found {
                let is_delayed: bool;
                (handler, due_at, seq, is_delayed) = row;
                if is_delayed {
                    delayed.push(format!("[{},{due_at},{seq}]", JsonText(&handler)));
                }
            }
            self.write_batch(&self.sql.setup.set_moved, &delayed)
                .await?;
        }
    }

    async fn backfill_error_ids(&self) -> Result<()> {
        let (mut seq, mut handler) = (i64::MIN, String::new());
        loop {
            let after = Binds::default()
                .with("seq", seq)
                .with("handler", handler.as_str());
            let found = self
                .connections
                .read(&self.sql.setup.old_errors, after)
                .await?;
            if rows(&found).is_empty() {
                return Ok(());
            }
            let mut ids: Vec<String> = Vec::new();
            for row in rows(&found) {
                (seq, handler) = self.connections.column(FromRow::from_row(row))?;
                let error =
                    String::from_utf8_lossy(self.connections.column(row.try_get_unchecked(2))?);
                let ErrorId(id) = ErrorId::of(&HandlerId::stored(handler.clone()), &error);
                ids.push(format!("[{seq},{},{id}]", JsonText(&handler)));
            }
            self.write_batch(&self.sql.setup.set_error_ids, &ids)
                .await?;
        }
    }

    /// Writes one batch, then sleeps for as long as the write took. The application's own connections only poll for the
    /// write lock, instead of queueing for it as stores do, and would never get it without this gap.
    async fn write_batch(&self, statement: &Statement, rows: &[String]) -> Result<()> {
        if !rows.is_empty() {
            let began = instant();
            let binds = Binds::default().with("rows", json_array(rows.iter()));
            self.connections
                .write_one(UPGRADING, statement, binds)
                .await?;
            sleep(elapsed_since(began)).await;
        }
        Ok(())
    }
}
