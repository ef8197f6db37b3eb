//! Keeps deployments that differ only in their `search_path` from sharing the default schema's tables.
//!
//! The store ignores `search_path`, but handlers' own SQL does not. **Unless it names its schema, a bus does not start if it
//! resolves a table's name to another table than the one in an earlier bus's current schema.** Each new current schema
//! takes the next free numbered row of `meta`, as a hash. A schema that is empty or dropped conflicts with nothing.
//!
//! - *Two first starts race.* The primary key admits one record, and both read it afterwards. The loser compares, and
//!   tries the next row.
//! - *The role cannot write the record, or the server is read-only.* The bus starts, and a later one records.
//! - *Another client's pool has its own `search_path`.* Such pools have a separate record, because a process that only
//!   publishes may not pass its pool to the store.

use relaybus::{Error, Result};
use sqlx::Row;

use super::sequences::lacks_a_privilege;
use super::{DEFAULT_SCHEMA, Schema};
use crate::postgres::encoding::args::{Binds, key_hash};
use crate::postgres::encoding::decode::each_row;
use crate::revision::setting;

/// Selects one text for each schema that has a table whose name this connection resolves to another table: that name, a
/// slash and the schema. The first row is the current schema instead. Each role may have its own record of migrations.
pub(crate) const RESOLVED_TABLES: &str = "SELECT name FROM (SELECT 0, current_schema()::text UNION ALL \
    SELECT 1, min(other.relname::text) || '/' || n.nspname FROM pg_class own JOIN pg_class other ON other.relname = own.relname AND other.oid <> own.oid \
    JOIN pg_namespace n ON n.oid = other.relnamespace JOIN pg_namespace visible ON visible.oid = own.relnamespace \
    WHERE visible.nspname = ANY (current_schemas(false)) AND own.relkind IN ('r', 'p') AND other.relkind IN ('r', 'p') AND pg_table_is_visible(own.oid) \
    AND own.relname !~ '^relaybus_|/|migrations$|^flyway_schema_history$|^databasechangelog' GROUP BY n.nspname) t (rank, name) ORDER BY rank";

impl Schema {
    /// Fails if new tables would be created in the default schema although the connection selects another, or finds
    /// the store's tables in another.
    pub(super) async fn require_chosen_schema(&self) -> Result<()> {
        let query = format!(
            "SELECT coalesce((SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass('{}meta')), current_schema()::text)",
            self.names.prefix
        );
        match self.unless_schema_is_given(&query).await?.pop().flatten() {
            Some(current) if current != DEFAULT_SCHEMA => Err(Error::configuration(format!(
                "the connection's `search_path` selects the schema `{current}`, but the store would create its tables in `{DEFAULT_SCHEMA}`, \
                 which other deployments may share: call `.schema(\"{current}\")` or `.schema(\"{DEFAULT_SCHEMA}\")` on the store's builder in every process"
            ))),
            _ => Ok(()),
        }
    }

    /// Compares the tables that the store's pool resolves with those of the other buses.
    pub(super) async fn check_search_path(&self) -> Result<()> {
        let resolved = self.unless_schema_is_given(RESOLVED_TABLES).await?;
        self.compare_tables("search_path", &resolved).await
    }

    /// Compares the rows of [`RESOLVED_TABLES`] with the rows of `meta` that are named after `record`.
    pub(crate) async fn compare_tables(
        &self,
        record: &str,
        resolved: &[Option<String>],
    ) -> Result<()> {
        let ([Some(current), others @ ..], false) = (resolved, self.options.is_schema_given) else {
            return Ok(());
        };
        let (own, mut name) = (key_hash(current), record.to_owned());
        for number in 2_u32.. {
            let recorded = self.first_recorded(&name, own).await?;
            if recorded == own {
                break;
            }
            let mut others = others
                .iter()
                .flatten()
                .filter_map(|one| one.split_once('/'));
            if let Some((table, schema)) = others.find(|(_, schema)| key_hash(schema) == recorded) {
                return Err(Error::configuration(format!(
                    "{} belong to a bus that uses `{schema}.{table}`, but this connection's `search_path` selects another `{table}`, so each would handle the other's events: \
                     on the store's builder, call `.schema(\"{DEFAULT_SCHEMA}\")` to keep using these tables and their events, or name another schema for new, empty ones",
                    self.tables()
                )));
            }
            name = format!("{record}_{number}");
        }
        Ok(())
    }

    /// Returns the value of the row `name` of `meta`. If it is missing, this returns `own`, and records that if it can.
    async fn first_recorded(&self, name: &str, own: i64) -> Result<i64> {
        if let Some(recorded) = setting(&self.settings().await?, name) {
            return Ok(recorded);
        }
        let binds = Binds::default().bind("name", name).bind("value", own);
        let added =
            self.connections
                .fetch("record the `search_path`", &self.sql.add_setting, binds);
        match added.await {
            Ok(_) => Ok(setting(&self.settings().await?, name).unwrap_or(own)),
            Err(error) if lacks_a_privilege(&error) || self.is_read_only().await? => Ok(own),
            Err(error) => Err(error),
        }
    }

    async fn is_read_only(&self) -> Result<bool> {
        let query = "SELECT 1 WHERE current_setting('transaction_read_only') = 'on'";
        let rows = self
            .connections
            .check_connection("ask whether the server is read-only", query);
        Ok(!rows.await?.is_empty())
    }

    /// Runs a query for one text column. Returns no rows if the store was given a schema.
    async fn unless_schema_is_given(&self, query: &str) -> Result<Vec<Option<String>>> {
        const READING: &str = "read the connection's `search_path`";
        if self.options.is_schema_given {
            return Ok(Vec::new());
        }
        let rows = self.connections.check_connection(READING, query).await?;
        each_row(READING, &rows, |row| row.try_get(0))
    }
}
