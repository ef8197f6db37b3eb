//! Reads from PostgreSQL's system catalog which indexes are missing, and what their builds wait for.
//!
//! The recorded schema revision does not prove that an index is usable. An operator can drop an index. And a failed
//! build leaves an invalid index, which `CREATE INDEX IF NOT EXISTS` skips without an error when a migration tool
//! repeats the build.

use relaybus::Result;
use relaybus::admin::words::printable;
use sqlx::{AssertSqlSafe, Decode, Executor, PgConnection, Postgres, Row, Type};

use super::{SCHEDULING, Schema, Step, initial_indexes};
use crate::optional_steps::listed;
use crate::postgres::error::store_error;

/// A subquery for the pids of the backends that hold or await the locks of an index build or an `ALTER TABLE` on the
/// store's tables. It uses `pg_locks`, which every role can read.
const SCHEMA_LOCKS: &str = "(SELECT pid FROM pg_locks WHERE mode IN ('ShareUpdateExclusiveLock', 'AccessExclusiveLock') \
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
    AND relation IN (to_regclass('{events}'), to_regclass('{deliveries}'), to_regclass('{sessions}'), to_regclass('{completed}')))";

impl Schema {
    /// Returns the upgrade steps whose indexes are missing or invalid, and those that drop a replaced index.
    pub(crate) async fn missing_indexes(&self) -> Result<Vec<Step>> {
        let timers: bool = self.options.timers && !self.lacks_timers().await?;
        let mut steps = Vec::from_iter(initial_indexes(self.options.history, timers));
        steps.extend(self.options.revisions.iter().flatten());
        if self.detect_queues().await? || self.options.scheduling {
            steps.extend(SCHEDULING);
        }
        let conditions = Vec::from_iter(steps.iter().map(|step| step.lacks_index_sql()));
        let array = format!("ARRAY[{}]", conditions.join(", "));
        let lacking: Vec<bool> = self.evaluate("check the indexes", &array).await?;
        let steps = steps.into_iter().zip(lacking);
        Ok(steps
            .filter_map(|(step, lacks)| lacks.then_some(step))
            .collect())
    }

    pub(crate) async fn missing_index_names(&self) -> Result<Vec<String>> {
        Ok(self.index_names(&self.missing_indexes().await?))
    }

    pub(crate) fn index_names(&self, steps: &[Step]) -> Vec<String> {
        let names = steps.iter().filter_map(|step| step.index());
        names
            .map(|name| self.names.fill(name).replace('"', ""))
            .collect()
    }

    /// Whether any connection is building an index on the store's tables.
    pub(crate) async fn is_building(&self, on: &mut PgConnection) -> sqlx::Result<bool> {
        let builds = format!(
            "EXISTS (SELECT FROM pg_stat_progress_create_index WHERE pid IN {SCHEMA_LOCKS})"
        );
        self.select(on, &builds).await
    }

    /// Logs the missing indexes and the connections that block the upgrade, even if another process is running the
    /// upgrade. A blocker's query is left out, because it can contain the application's data.
    pub(crate) async fn warn_about_wait(&self) {
        let blockers = format!(
            "string_agg(DISTINCT CASE b WHEN 0 THEN 'a prepared transaction' \
             ELSE concat('pid ', b, ' (' || nullif(a.application_name, '') || ')') END, ', ') \
             FROM {SCHEMA_LOCKS} l, unnest(pg_blocking_pids(l.pid)) b LEFT JOIN pg_stat_activity a ON a.pid = b"
        );
        let blockers = self
            .evaluate::<Option<String>>("look for blockers", &blockers)
            .await;
        let missing = self.missing_index_names().await.unwrap_or_default();
        tracing::warn!(
            missing_indexes = listed(&missing),
            blocked_by = blockers.ok().flatten().as_deref().map(printable),
            "the tables are still being upgraded, by this process or another: an index build reads its whole table, and waits for all older transactions in the database"
        );
    }

    /// Like [`Schema::select`], on the internal pool.
    pub(crate) async fn evaluate<T: for<'r> Decode<'r, Postgres> + Type<Postgres> + Send>(
        &self,
        what: &str,
        expression: &str,
    ) -> Result<T> {
        let mut connection = self.connections.internal(what).await?;
        let value = connection.run(|on| self.select(on, expression)).await;
        value.map_err(|error| store_error(what, error))
    }

    /// Evaluates an SQL expression after filling in its placeholders, such as `{events}`. It uses the simple query
    /// protocol, which also works through a connection pooler.
    pub(crate) async fn select<T: for<'r> Decode<'r, Postgres> + Type<Postgres>>(
        &self,
        on: &mut PgConnection,
        expression: &str,
    ) -> sqlx::Result<T> {
        let text = AssertSqlSafe(format!("SELECT {}", self.names.fill(expression)));
        let rows = on.fetch_all(sqlx::raw_sql(text)).await?;
        rows.last().ok_or(sqlx::Error::RowNotFound)?.try_get(0)
    }
}
