//! Creating and checking the tables. `upgrade` brings older tables up to date.
//!
//! Missing tables are created in one transaction, under a transaction-scoped advisory lock that is derived
//! from the schema's name. Any number of processes can therefore start at once, through any pooler. When
//! the tables and functions are current, `setup` only reads, so it never makes a running store wait for a table lock.

use std::sync::Arc;

use relaybus::{Error, Result};
use sqlx::{AssertSqlSafe, Row};

use super::{HISTORY, Schema, latest, required, schema_sql, without_default_grants};
use crate::background::warn_while_slow;
use crate::optional_steps::Goal;
use crate::postgres::background::run_to_completion;
use crate::postgres::connection::pooled::Pooled;
use crate::postgres::encoding::args::{Binds, key_hash, key_lock_id};
use crate::postgres::encoding::decode::each_row;
use crate::postgres::error::store_error;
use crate::revision::{SchemaVersion, setting};

/// The first of the two keys of the advisory lock under which tables are created. The second is a hash of the schema's
/// name.
const SETUP_LOCK: i32 = 0x7262_7573;
/// The encodings that can store any text. `SQL_ASCII` stores the bytes unchanged.
const ENCODINGS: [&str; 2] = ["UTF8", "SQL_ASCII"];
const UPGRADE: &str = "call `setup`, run `relaybus setup` as their owner, or run the SQL of `upgrade_steps` or `schema_sql`";

impl Schema {
    pub(crate) async fn setup(self: &Arc<Self>, goal: Goal) -> Result<()> {
        let schema = Arc::clone(self);
        let ended = run_to_completion(async move {
            let marker = schema.marker().await?;
            if marker.is_none() && !schema.has_table("meta").await? {
                schema.require_chosen_schema().await?;
            }
            if marker.is_none() || !schema.has_history().await? {
                let warn = || async {
                    tracing::warn!(
                        "`setup` is still waiting to create the tables: look for another `setup` or a migration in `pg_stat_activity`"
                    );
                };
                warn_while_slow(Box::pin(schema.create_missing_tables()), warn).await?;
            }
            let marker = match marker {
                Some(marker) => marker,
                None => schema.existing_marker().await?,
            };
            schema.upgrade(marker, goal).await?;
            schema.advance_sequences(goal).await?;
            if schema.detect_objects(true).await? {
                return Err(schema.outdated_functions());
            }
            schema.connections.check_tls().await?;
            schema.check_exposure().await?;
            schema.check_search_path().await
        });
        let ended = ended.await;
        ended.ok_or_else(|| Error::store("the runtime shut down during `setup`", None))?
    }

    /// Begins a transaction and takes the advisory lock that excludes every other `setup` of this schema.
    pub(crate) async fn begin_setup(&self) -> Result<Pooled> {
        let failed = |error| store_error("set the store up", error);
        let mut tx = self.connections.internal("set the store up").await?;
        let lock: i32 = key_lock_id(key_hash(&self.names.schema));
        tx.begin_locked(SETUP_LOCK, lock).await.map_err(failed)?;
        Ok(tx)
    }

    async fn create_missing_tables(&self) -> Result<()> {
        let failed = |error| store_error("set the store up", error);
        let mut tx = self.begin_setup().await?;
        // Existing tables are not created again: `IF NOT EXISTS` would lock them in an order that can
        // deadlock with publishers.
        let missing = if !self.has_own_tables(&mut tx).await? {
            schema_sql(&self.names, &self.options)
        } else if self.options.history {
            self.names.fill(&without_default_grants(HISTORY))
        } else {
            String::new()
        };
        tx.send(&missing).await.map_err(failed)?;
        tx.commit().await.map_err(failed)
    }

    /// Checks that the tables exist and that this code can use them.
    pub(crate) async fn verify(&self) -> Result<()> {
        let found = self.existing_marker().await?.revision;
        let required = required(&self.options.revisions);
        if found < required {
            return Err(Error::configuration(format!(
                "{} have schema revision {found}, and this program needs {required}: {UPGRADE}",
                self.tables()
            )));
        }
        if self.detect_objects(false).await? {
            return Err(self.outdated_functions());
        }
        self.require_queues()?;
        if self.lacks_timers().await? {
            return Err(Error::configuration(format!(
                "{} lack the table that `timers(true)` needs: call `setup` with that option as their owner, run `relaybus setup --timers`, or run the SQL of `upgrade_steps`",
                self.tables()
            )));
        }
        self.connections.check_tls().await?;
        self.check_exposure().await?;
        self.check_search_path().await?;
        self.advance_sequences(Goal::Usable).await?;
        if self.has_history().await? {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "the completion history's table {} does not exist: call `setup`, or set `completion_history(false)`",
            self.names.table("completed_deliveries")
        )))
    }

    /// Does the detection of `setup` and `verify` for a store that has called neither.
    pub(crate) async fn detect_once(&self) -> Result<()> {
        if self.sql.has_detected() {
            return Ok(());
        }
        self.detect_objects(false).await.map(drop)
    }

    /// Finds out whether the schema has the queue columns and the SQL functions, and switches to the statements that
    /// use them. With `repairs`, it also creates missing functions. Returns whether a function uses another schema's tables.
    async fn detect_objects(&self, repairs: bool) -> Result<bool> {
        // A role that only publishes may be unable to read the revision in `meta`.
        if !self.has_table("subscriptions_version").await? {
            return Err(Error::configuration(format!(
                "{} do not exist, or are older than this program needs: {UPGRADE}",
                self.tables()
            )));
        }
        self.detect_queues().await?;
        let are_outdated: bool = self.detect_functions(repairs).await?;
        self.sql.set_detected();
        Ok(are_outdated)
    }

    /// Checks whether the schema has the objects for priorities, tenants and rate limits. If so, the store assigns
    /// deliveries to their queues even if it was built without `scheduling(true)`, as the CLI's store may be.
    pub(crate) async fn detect_queues(&self) -> Result<bool> {
        if !self.sql.has_queues() && self.has_table("rate_limits").await? {
            self.sql.use_queues(&self.names, self.options.history);
        }
        Ok(self.sql.has_queues())
    }

    pub(crate) fn require_queues(&self) -> Result<()> {
        if !self.options.scheduling || self.sql.has_queues() {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "{} lack the objects that `scheduling(true)` needs: call `setup` with that option as their owner, or run the SQL of `upgrade_steps`",
            self.tables()
        )))
    }

    /// Whether the store has `timers(true)` and their table does not exist.
    pub(crate) async fn lacks_timers(&self) -> Result<bool> {
        Ok(self.options.timers && !self.has_table("timers").await?)
    }

    pub(crate) fn tables(&self) -> String {
        format!("the tables `{}.{}*`", self.names.schema, self.names.prefix)
    }

    pub(crate) async fn existing_marker(&self) -> Result<SchemaVersion> {
        if let Some(marker) = self.marker().await? {
            return Ok(marker);
        }
        let problem: String = match self.has_table("meta").await? {
            true => format!(
                "the table `{}.{}meta` is empty, as in a copy made with `pg_dump --schema-only`",
                self.names.schema, self.names.prefix
            ),
            false => format!("{} do not exist", self.tables()),
        };
        Err(Error::configuration(format!(
            "{problem}: call `setup`, or run the SQL of `schema_sql`, which `relaybus setup --print` prints"
        )))
    }

    /// Reads the schema's revision and the oldest revision of the code that may use it, or returns `None` if the tables
    /// are not set up. Fails if this code is too old for them.
    async fn marker(&self) -> Result<Option<SchemaVersion>> {
        // Check that the table exists before querying it, so that a new installation leaves no error in the server's
        // log.
        if !self.has_table("meta").await? {
            return Ok(None);
        }
        let has_row_security: bool = self.check_row_security().await?;
        let settings = self.settings().await?;
        let Some(version) = setting(&settings, "version") else {
            if has_row_security {
                return Err(super::row_security::hidden(&self.names.table("meta")));
            }
            return Ok(None);
        };
        let marker = SchemaVersion::new(version, setting(&settings, "revision"));
        marker.require_reader(latest(&self.options.revisions), &self.tables())?;
        Ok(Some(marker))
    }

    /// Reads all settings from the `meta` table, as pairs of name and value.
    pub(crate) async fn settings(&self) -> Result<Vec<(String, i64)>> {
        self.settings_for("read the version of the tables").await
    }

    /// Reads all settings from the `meta` table. `what` names the caller's operation in the error's message.
    pub(crate) async fn settings_for(&self, what: &str) -> Result<Vec<(String, i64)>> {
        let rows = self
            .connections
            .fetch(what, &self.sql.settings, Binds::default())
            .await?;
        // The SQLite store keeps these values as text.
        each_row(what, &rows, |row| Ok((row.try_get(0)?, row.try_get(1)?))).map_err(|_| {
            Error::configuration(format!(
                "{} have another store's layout, as after a copy from SQLite: let the old store handle its remaining events, then drop these tables or choose another `schema` or `table_prefix`",
                self.tables()
            ))
        })
    }

    async fn has_history(&self) -> Result<bool> {
        Ok(!self.options.history || self.has_table("completed_deliveries").await?)
    }

    pub(crate) async fn has_table(&self, suffix: &str) -> Result<bool> {
        const LOOKING: &str = "look for the tables";
        let binds = Binds::default().bind("table", self.names.table(suffix));
        let rows = self.fetch_as::<(bool, String)>(LOOKING, &self.sql.table_exists, binds);
        let Some((exists, encoding)) = rows.await?.pop() else {
            return Ok(false);
        };
        if !ENCODINGS.contains(&&*encoding) {
            return Err(Error::configuration(format!(
                "the database has the encoding {encoding}, which cannot store all Unicode text: create a database with the encoding UTF8"
            )));
        }
        Ok(exists)
    }

    /// Whether the store's tables exist. Rejects tables with another layout under the same names, before
    /// anything is changed.
    async fn has_own_tables(&self, connection: &mut Pooled) -> Result<bool> {
        let names = &self.names;
        let failed = |error| store_error("inspect the existing tables", error);
        let tables = sqlx::query_as(
            "SELECT c.relname::text, array_to_string(ARRAY(SELECT a.attname FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum), ', ') \
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = $1 AND c.relkind IN ('r', 'p', 'v', 'f') AND starts_with(c.relname::text, $2)",
        )
        .persistent(self.connections.prepared())
        .bind(&names.schema)
        .bind(&names.prefix);
        let found = connection.run(|on| tables.fetch_all(on)).await;
        let mut found: Vec<(String, String)> = found.map_err(failed)?;
        for (table, _) in &mut found {
            *table = table.replacen(&names.prefix, "", 1);
        }
        let has = |suffix: &str| found.iter().any(|(table, _)| table == suffix);
        if has("meta") {
            let row = sqlx::query(AssertSqlSafe(
                names.fill("SELECT value FROM {meta} WHERE name = 'version'"),
            ))
            .persistent(self.connections.prepared());
            let row = connection
                .run(|on| row.fetch_optional(on))
                .await
                .map_err(failed)?;
            return Ok(row.is_some());
        }
        let Some((table, columns)) = found.iter().find(|(table, _)| {
            matches!(
                &**table,
                "events" | "deliveries" | "lanes" | "handlers" | "sessions"
            )
        }) else {
            return Ok(false);
        };
        let whose = if has("lanes") || has("key_sequences") {
            "the layout of the TypeScript edition"
        } else {
            "another layout"
        };
        Err(Error::configuration(format!(
            "the store cannot create its tables and nothing was changed, because the table `{}.{}{table}` already exists with {whose} (columns {columns}): choose another `schema` or `table_prefix`",
            names.schema, names.prefix
        )))
    }
}
