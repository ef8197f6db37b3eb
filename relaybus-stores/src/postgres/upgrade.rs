//! Upgrading tables that are in use.
//!
//! Invariant: no publisher or worker waits for the upgrade longer than one lock timeout (see `schema`), and
//! the recorded revision never includes an unfinished step.
//!
//! Interleavings:
//! - *A long transaction uses a table.* The `ALTER TABLE` times out, which frees everyone queued behind
//!   it, and is retried with backoff.
//! - *Several processes start at once.* One takes the upgrade lock. The others poll for it: a blocked lock
//!   statement would hold a snapshot, and a concurrent index build waits for older snapshots. They start
//!   as soon as the tables are usable, without waiting for indexes.
//! - *The upgrading process dies.* Its lock ends with its connection. The next `setup` repeats the
//!   unfinished revision, and rebuilds an index that was left invalid.
//! - *The backfill updates a delivery that a worker has claimed.* The row moves, and the worker finds it
//!   again by its index entry, as after a table rewrite (see `settle`). The backfill skips locked rows.
//!
//! The upgrade lock is transaction-scoped and held by an idle transaction on a connection of its own,
//! so it also works through a pooler in transaction mode.

use std::time::Duration;

use relaybus::{Error, Result};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection, Executor, Postgres, Row, Transaction};

use super::args::{Binds, key_number, key_slot};
use super::error::{sqlstate, store_error};
use super::inner::Inner;
use super::lease::rename::session_name;
use super::lease::session::PostgresSession;
use super::schema::{DROP_REPLACED, SCHEDULING, Step, UpgradeStep, latest, numbered, required};
use super::sql::BEGIN;
use crate::background::{instant, passed_since, pause};
use crate::revision::{REVISION, of_sessions};

const UPGRADING: &str = "upgrade the tables";
const DUPLICATE_IDS: &str = "two deliveries have the same id";
/// The first key of the upgrade lock. It differs from that of `setup`, for which older releases block.
const UPGRADE_LOCK: i32 = 0x7262_7570;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// How long one step is retried before `setup` fails.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// A lock timeout, a deadlock, a serialization failure, and a table that another session created first.
const RETRYABLE: [&str; 4] = ["55P03", "40P01", "40001", "23505"];

/// When `setup` may return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// As soon as this code can use the tables, if another process is upgrading them or an optional step fails.
    Usable,
    /// Only when every revision is applied.
    Complete,
}

impl Inner {
    pub(super) async fn upgrade(&self, goal: Goal) -> Result<()> {
        match self.try_upgrade(goal).await {
            // A worker tells its deliveries apart by their ids, so it could complete the wrong one.
            Err(error) if error.to_string().contains(DUPLICATE_IDS) => Err(error),
            Err(error) if goal == Goal::Usable && self.verify().await.is_ok() => {
                tracing::warn!(
                    error = %relaybus::observe::ErrorInfo::of(&error).message,
                    "the tables are usable, but their upgrade is incomplete: run `relaybus setup` as their owner, on a direct connection"
                );
                Ok(())
            }
            result => result,
        }
    }

    async fn try_upgrade(&self, goal: Goal) -> Result<()> {
        let revisions = &self.builder.revisions;
        loop {
            if self.existing_marker().await?.revision >= latest(revisions) {
                return Ok(());
            }
            let lock = self.try_upgrade_lock().await?;
            let from = self.existing_marker().await?.revision;
            if let Some(lock) = lock {
                let upgraded = self.apply_revisions(from).await;
                // A failed commit means a lost connection, which also releases the lock.
                let _ = lock.commit().await;
                return upgraded;
            }
            if goal == Goal::Usable && from >= required(revisions) {
                return Ok(());
            }
            pause(POLL_INTERVAL).await;
        }
    }

    /// Rejects tables that lack the objects for an optional feature. Waits if another process is adding them.
    pub(super) async fn require_additions(&self, feature: &str) -> Result<()> {
        let began = instant();
        let mut is_upgrading = true;
        while !self.look_for_additions().await? {
            if !is_upgrading || passed_since(began) > RETRY_TIMEOUT {
                return Err(Error::configuration(format!(
                    "{} must be upgraded before {feature} can be used: run `relaybus setup` as their owner, or the SQL of `upgrade_steps`",
                    self.tables()
                )));
            }
            match self.try_upgrade_lock().await? {
                Some(lock) => is_upgrading = lock.commit().await.is_err(),
                None => pause(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }

    async fn try_upgrade_lock(&self) -> Result<Option<Transaction<'static, Postgres>>> {
        let failed = |error| store_error(UPGRADING, error);
        let mut tx = self.work().await?.begin_with(BEGIN).await.map_err(failed)?;
        let key = key_slot(key_number(&self.names.table("")));
        // A simple query leaves no portal open, whose snapshot an index build would wait for.
        let text = format!(
            "SET LOCAL idle_in_transaction_session_timeout = 0; \
             SELECT set_config(name, '0', true) FROM pg_settings WHERE name = 'transaction_timeout'; \
             SELECT pg_try_advisory_xact_lock({UPGRADE_LOCK}, {key})"
        );
        if is_true(&mut tx, text).await.map_err(failed)? {
            return Ok(Some(tx));
        }
        tx.commit().await.map(|()| None).map_err(failed)
    }

    /// Creates the objects for scheduling if the option is set, or waits while another process creates them.
    pub(super) async fn add_scheduling(&self) -> Result<()> {
        while self.builder.scheduling && !self.look_for_queues().await? {
            let Some(lock) = self.try_upgrade_lock().await? else {
                pause(POLL_INTERVAL).await;
                continue;
            };
            let added = self.apply_scheduling().await;
            // A failed commit means a lost connection, which also releases the lock.
            let _ = lock.commit().await;
            added?;
        }
        Ok(())
    }

    async fn apply_scheduling(&self) -> Result<()> {
        if self.look_for_queues().await? {
            return Ok(());
        }
        // Another process may have died in the middle of the upgrade.
        self.apply_revisions(self.existing_marker().await?.revision)
            .await?;
        let mut connection = self.upgrade_connection().await?;
        for step in SCHEDULING {
            let statements = step.online(&self.names, REVISION);
            let applied = run_with_retries(&mut connection, &statements).await;
            applied.map_err(|error| store_error("add scheduling to the tables", error))?;
        }
        let _ = connection.close().await;
        Ok(())
    }

    /// A connection without timeouts.
    async fn upgrade_connection(&self) -> Result<PgConnection> {
        let failed = |error| store_error(UPGRADING, error);
        // Detached, so that the settings below never return to the pool.
        let mut connection = self.work().await?.acquire().await.map_err(failed)?.detach();
        if self.way.reach().settings {
            let unlimited = "SELECT set_config(name, '0', false) FROM pg_settings \
                WHERE name IN ('statement_timeout', 'lock_timeout', 'transaction_timeout')";
            connection.execute(unlimited).await.map_err(failed)?;
        }
        Ok(connection)
    }

    async fn apply_revisions(&self, from: i64) -> Result<()> {
        let failed = |error: sqlx::Error| match has_duplicate_ids(&error) {
            true => self.duplicate_ids(),
            false => store_error(UPGRADING, error),
        };
        let revisions = &self.builder.revisions;
        let mut connection = self.upgrade_connection().await?;
        for (revision, steps) in numbered(revisions).filter(|(number, _)| *number > from) {
            tracing::info!(revision, "upgrading the tables");
            let applied = self.apply_revision(&mut connection, revision, steps);
            applied.await.map_err(failed)?;
        }
        let _ = connection.close().await;
        self.name_errors().await
    }

    /// The next `setup` advances the sequence past the ids that the repair assigns.
    fn duplicate_ids(&self) -> Error {
        let repair: String = self.names.fill(
            "UPDATE {deliveries} d SET id = n.id FROM (SELECT ctid AS address, \
             (SELECT max(id) FROM {deliveries}) + row_number() OVER (ORDER BY id) AS id FROM {deliveries} \
             WHERE id IN (SELECT id FROM {deliveries} GROUP BY id HAVING count(*) > 1)) n WHERE d.ctid = n.address",
        );
        Error::configuration(format!(
            "{DUPLICATE_IDS}, as after a restore without the sequences: stop the services, run `{repair}`, and run `relaybus setup` again"
        ))
    }

    async fn apply_revision(
        &self,
        connection: &mut PgConnection,
        revision: i64,
        steps: &[Step],
    ) -> sqlx::Result<()> {
        for step in steps {
            if let Some(query) = step.is_applied_sql(&self.names)
                && is_true(connection, query).await?
            {
                continue;
            }
            run_with_retries(connection, &step.online(&self.names, revision)).await?;
        }
        let record = UpgradeStep::record(&self.names, revision);
        run_with_retries(connection, record.as_slice()).await
    }

    /// Records the revision of this code for a session that has just opened, and removes the records of
    /// sessions that have ended. A missing record only delays a finalization, so a failure is logged.
    pub(super) async fn record_session_revision(&self, session: &mut PostgresSession) {
        const RECORDING: &str = "record the session's schema revision";
        let binds = Binds::default()
            .bind("owner", session.owner.as_str())
            .bind("revision", REVISION);
        if let Err(error) = session
            .ask(RECORDING, &self.sql.record_session, binds)
            .await
        {
            tracing::warn!(%error, "`setup --finalize` will mistake this worker for one of an older release: check that its role can write to the `meta` table");
        }
    }

    /// The revision that each session has recorded, by owner.
    pub(super) async fn session_revisions(&self) -> Result<Vec<(String, i64)>> {
        let recorded: Vec<(String, i64)> = of_sessions(self.settings().await?);
        let by_name =
            |(owner, revision): (String, i64)| (session_name(&owner).to_owned(), revision);
        Ok(recorded.into_iter().map(by_name).collect())
    }

    /// Raises the minimum reader, and then drops what only older code needs.
    pub(super) async fn finalize(&self) -> Result<()> {
        let binds = Binds::default().bind("revision", REVISION);
        let statement = &self.sql.raise_minimum_reader;
        self.ask("finalize the upgrade", statement, binds).await?;
        let mut connection: PgConnection = self.upgrade_connection().await?;
        let text: String = self.names.fill(DROP_REPLACED);
        // A role that does not own the tables may finalize too.
        if let Err(error) = connection.execute(sqlx::raw_sql(AssertSqlSafe(text))).await {
            tracing::warn!(%error, "the upgrade is finalized, but an unused index remains: run `relaybus setup --finalize` as the owner of the tables");
        }
        let _ = connection.close().await;
        Ok(())
    }
}

/// Runs the statements of one step. A retry starts at the first, which removes an invalid index.
async fn run_with_retries(
    connection: &mut PgConnection,
    statements: &[UpgradeStep],
) -> sqlx::Result<()> {
    let (began, mut backoff) = (instant(), POLL_INTERVAL);
    loop {
        match run(connection, statements).await {
            Err(error) if is_retryable(&error) && passed_since(began) < RETRY_TIMEOUT => {
                tracing::warn!(
                    %error,
                    "an upgrade step is blocked by another transaction and will be retried: look for long transactions in `pg_stat_activity`"
                );
                pause(backoff).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
            result => return result,
        }
    }
}

async fn run(connection: &mut PgConnection, statements: &[UpgradeStep]) -> sqlx::Result<()> {
    for statement in statements {
        let sql = sqlx::raw_sql(AssertSqlSafe(statement.sql.clone()));
        if statement.in_transaction {
            let mut tx = connection.begin_with(BEGIN).await?;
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

/// The value in the last row that `text` returns.
async fn is_true(connection: &mut PgConnection, text: String) -> sqlx::Result<bool> {
    let rows = connection
        .fetch_all(sqlx::raw_sql(AssertSqlSafe(text)))
        .await?;
    rows.last().ok_or(sqlx::Error::RowNotFound)?.try_get(0)
}

fn is_retryable(error: &sqlx::Error) -> bool {
    sqlstate(error).is_some_and(|code| RETRYABLE.contains(&code.as_str()))
        && !has_duplicate_ids(error)
}

/// Whether the primary key cannot be built, because a sequence that was behind has given two deliveries one id.
fn has_duplicate_ids(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|error| {
        error.is_unique_violation()
            && error
                .table()
                .is_some_and(|table| table.ends_with("deliveries"))
    })
}
