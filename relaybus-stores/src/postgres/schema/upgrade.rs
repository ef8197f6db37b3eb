//! Upgrading tables that are in use.
//!
//! Invariant: no publisher or worker waits for the upgrade longer than one lock timeout (see `schema`), and a starting
//! process waits only for the steps that its code cannot run without. The remaining steps, such as index builds, are
//! optional. `setup` runs them in the background, whereas `complete_setup` waits for them. The store reads from
//! PostgreSQL's system catalog which optional steps are missing.
//!
//! Interleavings:
//! - *A long transaction uses a table.* The `ALTER TABLE` times out, which frees everyone queued behind
//!   it, and is retried with backoff.
//! - *Several processes start at once.* One takes the upgrade lock. The others poll for it: a blocked lock
//!   statement would hold a snapshot, and a concurrent index build waits for older snapshots. They start
//!   as soon as the tables are usable, without waiting for indexes.
//! - *The upgrading process stops or dies.* Its lock ends with its connection, and a polling process or the next
//!   `setup` continues. If an interrupted build has left an invalid index, the upgrade drops that index concurrently. A
//!   plain `DROP INDEX` would wait for long readers such as `pg_dump`, and writers would queue behind it.
//! - *An index is being built without the upgrade lock*, by a migration tool or by the backend of a dead process. That
//!   index is invalid until it is finished, so the upgrade polls until the build has ended.
//! - *The upgrade fills a new column in a delivery that a worker has claimed.* That changes the row's physical
//!   location, so the worker finds it again through the index (see `settle`). The upgrade skips locked rows.
//!
//! The upgrade lock is transaction-scoped and held by an idle transaction on a connection of its own,
//! so it also works through a pooler in transaction mode.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use relaybus::__private::Escaped;
use relaybus::{Error, Result};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection, Executor};

use super::{
    SCHEDULING, Schema, Step, TIMERS, drop_concurrently, index_exists, latest, numbered, required,
};
use crate::background::{elapsed_since, instant, sleep, warn_while_slow};
use crate::optional_steps::Goal;
use crate::postgres::connection::pooled::{BEGIN_INTERNAL, Pooled};
use crate::postgres::connection::pooler::connect;
use crate::postgres::encoding::args::{key_hash, key_lock_id};
use crate::postgres::error::{sqlstate, store_error};
use crate::revision::{REVISION, SchemaVersion};

const UPGRADING: &str = "upgrade the tables";
/// The first of the two keys of the advisory lock that a schema upgrade holds. The upgrade cannot reuse `SETUP_LOCK`,
/// under which tables are created, because older releases wait for `SETUP_LOCK` in a blocking statement. That statement
/// holds a snapshot, and a concurrent index build waits for older snapshots, so each would wait for the other.
const UPGRADE_LOCK: i32 = 0x7262_7570;
/// The advisory lock that replaces [`UPGRADE_LOCK`] when `setup` only adds the objects for `scheduling(true)`. A
/// service cannot start without these objects, and another process may hold [`UPGRADE_LOCK`] for the whole of a long
/// index build.
const SCHEDULING_LOCK: i32 = 0x7262_7571;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// How long `setup` retries one step of a schema upgrade, for example after lock timeouts, before it fails.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// The SQLSTATEs after which a step is retried: a lock timeout, a deadlock, a serialization failure, and the unique
/// violation that occurs when another connection creates the same table first.
const RETRYABLE: [&str; 4] = ["55P03", "40P01", "40001", "23505"];

/// The stages of an upgrade, in order: the changes that the code requires, and the indexes.
#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Required,
    Indexes,
}

impl Schema {
    pub(crate) async fn upgrade(
        self: &Arc<Self>,
        recorded: SchemaVersion,
        goal: Goal,
    ) -> Result<()> {
        let pending = self.pending_from(recorded, Stage::Indexes).await?;
        if pending.is_empty() {
            return Ok(());
        }
        if pending.iter().any(|step| matches!(step, Step::PrimaryKey)) {
            let check = self.reject_duplicate_ids().boxed();
            warn_while_slow(check, || self.warn_about_wait().boxed()).await?;
        }
        self.upgrade_to(Stage::Required).await?;
        let (schema, missing) = (Arc::clone(self), self.index_names(&pending));
        let rest = async move {
            schema.upgrade_to(Stage::Indexes).await?;
            schema.backfill_error_ids().await
        };
        match goal {
            Goal::Usable => self.optional_steps.start(&missing, Box::pin(rest)).await,
            Goal::Complete => rest.await?,
        }
        Ok(())
    }

    /// Returns the schema changes that are still missing, up to and including those of the upgrade's `stage`. Index
    /// builds come last.
    async fn pending(&self, stage: Stage) -> Result<Vec<Step>> {
        self.pending_from(self.existing_marker().await?, stage)
            .await
    }

    async fn pending_from(&self, recorded: SchemaVersion, stage: Stage) -> Result<Vec<Step>> {
        let revisions = &self.options.revisions;
        let (required, latest) = (required(revisions), latest(revisions));
        let lacks_scheduling = self.options.scheduling && !self.detect_queues().await?;
        let mut pending = Vec::<Step>::new();
        for (number, steps) in numbered(revisions) {
            if (recorded.revision + 1..=required).contains(&number) {
                pending.extend(steps);
                pending.push(Step::Record(number));
            }
        }
        if lacks_scheduling {
            pending.extend(SCHEDULING);
        }
        if self.lacks_timers().await? {
            pending.push(TIMERS);
        }
        pending.retain(|step| matches!(step, Step::Alter(_) | Step::Record(_)));
        if stage == Stage::Indexes {
            pending.extend(self.missing_indexes().await?);
            pending.extend(recorded.is_behind(latest).then_some(Step::Record(latest)));
        }
        Ok(pending)
    }

    /// Applies the missing schema changes up to and including those of `stage`, or waits while another process applies
    /// them.
    async fn upgrade_to(&self, stage: Stage) -> Result<()> {
        let work = async {
            let mut backoff = POLL_INTERVAL;
            while let pending @ [_, ..] = &self.pending(stage).await?[..] {
                let is_scheduling = stage == Stage::Required
                    && pending.iter().all(|step| matches!(step, Step::Alter(_)));
                let class = if is_scheduling {
                    SCHEDULING_LOCK
                } else {
                    UPGRADE_LOCK
                };
                if let Some(lock) = self.try_lock(class).await? {
                    let applied = self.apply_pending(stage).await;
                    // Release the upgrade's advisory lock by ending the transaction that holds it. Ignore a failed
                    // commit: it means that the connection is lost, which releases the lock too.
                    let _ = lock.commit().await;
                    return applied;
                }
                back_off(&mut backoff).await;
            }
            Ok(())
        };
        warn_while_slow(work.boxed(), || self.warn_about_wait().boxed()).await
    }

    async fn try_lock(&self, class: i32) -> Result<Option<Pooled>> {
        let failed = |error| store_error(UPGRADING, error);
        let mut tx = self.connections.internal(UPGRADING).await?;
        tx.begin(&self.connections.liveness_settings("LOCAL"))
            .await
            .map_err(failed)?;
        let key = key_lock_id(key_hash(&self.names.table("")));
        // This transaction stays idle for the whole upgrade to hold the lock, so disable its timeouts. Use the simple
        // query protocol, because the extended one leaves a portal open, whose snapshot a concurrent index build would
        // wait for.
        let text = format!(
            "set_config(name, '0', true) FROM pg_settings WHERE name IN ('idle_in_transaction_session_timeout', 'transaction_timeout'); \
             SELECT pg_try_advisory_xact_lock({class}, {key})"
        );
        if tx.run(|on| self.select(on, &text)).await.map_err(failed)? {
            return Ok(Some(tx));
        }
        tx.commit().await.map(|()| None).map_err(failed)
    }

    /// Returns a dedicated connection for upgrade steps. Its timeouts are disabled if the connection supports session
    /// settings.
    async fn upgrade_connection(&self) -> Result<PgConnection> {
        let failed = |error| store_error(UPGRADING, error);
        let mut connection = connect(&self.connections.internal_pool().connect_options())
            .await
            .map_err(failed)?;
        if self.connections.link().features().settings {
            let unlimited = "SELECT set_config(name, '0', false) FROM pg_settings \
                WHERE name IN ('statement_timeout', 'lock_timeout', 'transaction_timeout')";
            // The server must end an index build whose process has stopped.
            let settings = format!(
                "{unlimited}{}",
                self.connections.liveness_settings("SESSION")
            );
            self.connections
                .link()
                .watchdog
                .run(connection.execute(AssertSqlSafe(settings)))
                .await
                .map_err(failed)?;
        }
        Ok(connection)
    }

    async fn apply_pending(&self, stage: Stage) -> Result<()> {
        let mut connection = self.upgrade_connection().await?;
        tracing::info!("upgrading the tables");
        for step in self.pending(stage).await? {
            let (began, mut backoff) = (instant(), POLL_INTERVAL);
            while let Err(error) = self
                .connections
                .link()
                .watchdog
                .run(self.apply(&mut connection, step).boxed())
                .await
            {
                if has_duplicate_ids(&error) {
                    return Err(self.duplicate_ids());
                }
                if !is_retryable(&error) || elapsed_since(began) > RETRY_TIMEOUT {
                    return Err(store_error(UPGRADING, error));
                }
                tracing::warn!(
                    error = %Escaped(&error),
                    "an upgrade step is blocked by another transaction and will be retried: look for long transactions in `pg_stat_activity`"
                );
                back_off(&mut backoff).await;
            }
        }
        let _ = connection.close().await;
        tracing::info!("upgraded the tables");
        Ok(())
    }

    async fn apply(&self, connection: &mut PgConnection, step: Step) -> sqlx::Result<()> {
        if let Some(name) = step.index() {
            // Wait for any index build by another connection, because its index looks invalid and would be dropped
            // below. A concurrent build releases its lock and ends its progress report before it commits the index as
            // valid, so also wait for that commit.
            let is_committing = index_exists(
                name,
                "EXISTS (SELECT FROM pg_locks WHERE transactionid = pg_index.xmax)",
            );
            let mut backoff = POLL_INTERVAL;
            while self.is_building(&mut *connection).await?
                || self.select(&mut *connection, &is_committing).await?
            {
                back_off(&mut backoff).await;
            }
            let is_invalid = index_exists(name, "NOT indisvalid");
            if self.select(&mut *connection, &is_invalid).await? {
                let text = self.names.fill(&drop_concurrently(name));
                connection
                    .execute(sqlx::raw_sql(AssertSqlSafe(text)))
                    .await?;
            }
        }
        for statement in step.online(&self.names, REVISION) {
            let sql = sqlx::raw_sql(AssertSqlSafe(statement.sql));
            if statement.in_transaction {
                let mut tx = connection.begin_with(BEGIN_INTERNAL).await?;
                match tx.execute(sql).await {
                    Ok(_) => tx.commit().await?,
                    Err(error) => return tx.rollback().await.and(Err(error)),
                }
            } else {
                connection.execute(sql).await?;
            }
        }
        Ok(())
    }

    /// Fails if two deliveries have the same id. A worker identifies its deliveries by id, so it could complete the
    /// wrong one.
    async fn reject_duplicate_ids(&self) -> Result<()> {
        let duplicates = "EXISTS (SELECT FROM {deliveries} GROUP BY id HAVING count(*) > 1)";
        // Continue if the query itself fails, for lack of a privilege or by a timeout. If there are duplicates,
        // building the primary key will fail later and report them.
        match self.evaluate(UPGRADING, duplicates).await {
            Ok(true) => Err(self.duplicate_ids()),
            _ => Ok(()),
        }
    }

    /// The error for duplicate delivery ids, with a statement that assigns new ones. The next `setup` advances the
    /// sequence past those ids.
    fn duplicate_ids(&self) -> Error {
        let repair: String = self.names.fill(
            "UPDATE {deliveries} d SET id = n.id FROM (SELECT ctid AS address, \
             (SELECT max(id) FROM {deliveries}) + row_number() OVER (ORDER BY id) AS id FROM {deliveries} \
             WHERE id IN (SELECT id FROM {deliveries} GROUP BY id HAVING count(*) > 1)) n WHERE d.ctid = n.address",
        );
        Error::configuration(format!(
            "two deliveries have the same id, as after a restore without the sequences: stop the services, run `{repair}`, and run `relaybus setup` again"
        ))
    }
}

async fn back_off(backoff: &mut Duration) {
    sleep(*backoff).await;
    *backoff = (*backoff * 2).min(MAX_BACKOFF);
}

fn is_retryable(error: &sqlx::Error) -> bool {
    sqlstate(error).is_some_and(|code| RETRYABLE.contains(&code.as_str()))
}

/// Whether the error means that the deliveries' primary key cannot be built, because two of them have the same id. That
/// happens if the sequence for ids was behind, as after a restore.
fn has_duplicate_ids(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|error| {
        error.is_unique_violation()
            && error
                .table()
                .is_some_and(|table| table.ends_with("deliveries"))
    })
}
