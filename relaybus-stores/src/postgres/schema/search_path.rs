//! Keeps deployments that differ only in their `search_path` from sharing the default schema's tables.
//!
//! The store ignores `search_path`, but handlers' own SQL does not. **Unless they name their schema, the buses that
//! start on one set of tables all have the same current schema.** The first records a hash of its own in `meta`, and the
//! others compare theirs with it.
//!
//! - *Two first starts race.* The primary key admits one record, and both read it afterwards.
//! - *The role cannot write the record, or the server is read-only.* The bus starts, and a later one records.
//! - *Another client's pool has its own `search_path`.* Such pools have a separate record, because a process that only
//!   publishes may not pass its pool to the store.

use relaybus::{Error, Result};
use sqlx::Row;

use super::sequences::lacks_a_privilege;
use super::{DEFAULT_SCHEMA, Schema};
use crate::postgres::encoding::args::{Binds, key_hash};
use crate::postgres::error::store_error;
use crate::revision::setting;

/// Selects the first schema of the connection's `search_path` that exists.
pub(crate) const CURRENT_SCHEMA: &str = "SELECT current_schema()::text";

impl Schema {
    /// Fails if new tables would be created in the default schema although the connection selects another.
    pub(super) async fn require_chosen_schema(&self) -> Result<()> {
        match self.implied_schema().await? {
            Some(current) if current != DEFAULT_SCHEMA => Err(Error::configuration(format!(
                "the connection's `search_path` selects the schema `{current}`, but the store would create its tables in `{DEFAULT_SCHEMA}`, \
                 which other deployments may share: call `.schema(\"{current}\")` or `.schema(\"{DEFAULT_SCHEMA}\")` on the store's builder"
            ))),
            _ => Ok(()),
        }
    }

    /// Compares the current schema of the store's pool with that of the other buses.
    pub(super) async fn check_search_path(&self) -> Result<()> {
        let current = self.implied_schema().await?;
        self.compare_schema("search_path", current.as_deref()).await
    }

    /// Compares `current` with the row `record` of `meta`, which it adds if it is missing.
    pub(crate) async fn compare_schema(&self, record: &str, current: Option<&str>) -> Result<()> {
        let Some(current) = current.filter(|_| !self.options.is_schema_given) else {
            return Ok(());
        };
        let own = key_hash(current);
        let mut recorded = setting(&self.settings().await?, record);
        if recorded.is_none() {
            let binds = Binds::default().bind("name", record).bind("value", own);
            let added =
                self.connections
                    .fetch("record the `search_path`", &self.sql.add_setting, binds);
            match added.await {
                Ok(_) => recorded = setting(&self.settings().await?, record),
                Err(error) if lacks_a_privilege(&error) || self.is_read_only().await? => {}
                Err(error) => return Err(error),
            }
        }
        if recorded.is_none_or(|recorded| recorded == own) {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "the connection's `search_path` selects the schema `{current}`, but {} belong to a bus with another one, so each would handle the other's events: \
             on the store's builder, call `.schema(\"{DEFAULT_SCHEMA}\")` to keep using these tables and their events, or `.schema(\"{current}\")` for new, empty ones",
            self.tables()
        )))
    }

    async fn is_read_only(&self) -> Result<bool> {
        let query = "SELECT 1 WHERE current_setting('transaction_read_only') = 'on'";
        let rows = self
            .connections
            .check_connection("ask whether the server is read-only", query);
        Ok(!rows.await?.is_empty())
    }

    /// The connection's current schema, unless the store was given a schema.
    async fn implied_schema(&self) -> Result<Option<String>> {
        const READING: &str = "read the connection's `search_path`";
        if self.options.is_schema_given {
            return Ok(None);
        }
        let rows = self
            .connections
            .check_connection(READING, CURRENT_SCHEMA)
            .await?;
        let current = rows.first().map_or(Ok(None), |row| row.try_get(0));
        current.map_err(|error| store_error(READING, error))
    }
}
