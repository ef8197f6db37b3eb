//! Writes, takes and lists timers. `relaybus::store::timers` has the contract.
//!
//! To *take* a timer is to delete it and return it, so that the bus can publish its event. SQLite's write lock
//! serializes all writes and takes. Each write or take is a single statement, so it cannot be left half done if the
//! caller drops the future and then commits.

use std::sync::Arc;

use relaybus::store::AppendBatch;
use relaybus::store::timers::{SEARCHED, StoredTimer, TimerFound, TimerQuery, TimerWrite};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::{MAX_EVENT_BYTES, Publisher};
use crate::sqlite::connection::call::{Call, first_row, rows, run};
use crate::sqlite::encoding::args::{Binds, integer, json_list};
use crate::timer_errors::{WRITING, no_transaction, require_enabled};

impl Publisher {
    pub(crate) async fn put_timer(
        &self,
        connection: &mut SqliteConnection,
        timer: &TimerWrite<'_>,
    ) -> Result<TimerFound> {
        self.check_timer(timer)?;
        let failed = |error| self.db.connections.error(WRITING, error);
        if !self.has_transaction(connection).await.map_err(failed)? {
            return Err(no_transaction());
        }
        let call = Call::new(&self.db.sql.timers.put_timer, timer_binds(timer));
        let outcomes = run(connection, call).await.map_err(failed)?;
        let row = first_row(&outcomes).ok_or(sqlx::Error::RowNotFound);
        self.db.connections.column(row.and_then(timer_found))
    }

    /// Sets a timer in a commit that concurrent calls may share. Returns `None` if it has written nothing.
    pub(crate) async fn put_timer_alone(
        self: &Arc<Self>,
        timer: &TimerWrite<'_>,
    ) -> Result<Option<TimerFound>> {
        self.check_timer(timer)?;
        self.db.connections.recheck_file()?;
        let outcomes = self.write_timer_shared(timer_binds(timer)).await;
        let outcomes = outcomes.map_err(|error| self.db.connections.error(WRITING, error))?;
        self.db
            .connections
            .column(first_row(&outcomes).map(timer_found).transpose())
    }

    fn check_timer(&self, timer: &TimerWrite<'_>) -> Result<()> {
        // An admin action can cancel a timer without the option.
        require_enabled(self.db.options.timers || timer.body.is_none(), "sqlite")?;
        AppendBatch::new(Vec::from_iter(timer.event.cloned()), timer.now)
            .refuse_larger(MAX_EVENT_BYTES)
    }

    pub(crate) async fn take_timers(
        &self,
        connection: &mut SqliteConnection,
        names: &[&str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        require_enabled(self.db.options.timers, "sqlite")?;
        let binds = Binds::default()
            .with("names", json_list(names.iter().copied()))
            .with("now", now.as_micros());
        let outcomes = run(
            connection,
            Call::new(&self.db.sql.timers.take_timers, binds),
        )
        .await;
        let outcomes = outcomes.map_err(|error| self.db.connections.error("fire timers", error))?;
        self.db
            .connections
            .column(rows(&outcomes).iter().map(stored_timer).collect())
    }

    pub(crate) async fn list_timers(&self, query: &TimerQuery) -> Result<Vec<StoredTimer>> {
        let (after, name): (i64, &str) = match &query.after {
            Some((due_at, name)) => (due_at.as_micros(), name),
            None => (i64::MIN, ""),
        };
        let mut binds = Binds::default()
            .with("after", after)
            .with("name", name)
            .with("due_by", query.due_by.as_micros())
            .with("limit", integer(query.limit));
        let mut statement = &self.db.sql.timers.list_timers;
        if let Some(text) = query.containing.as_deref() {
            binds = binds.with("window", integer(SEARCHED)).with("text", text);
            statement = &self.db.sql.timers.search_timers;
        }
        self.db
            .connections
            .read_all(statement, binds, stored_timer)
            .await
    }
}

fn timer_binds(timer: &TimerWrite<'_>) -> Binds {
    let max_wait = timer.max_wait.map(|wait| integer(wait.as_micros()));
    Binds::default()
        .with("name", timer.name)
        .with("due_at", timer.due_at.as_micros())
        .with("now", timer.now.as_micros())
        .with("body", timer.body)
        .with("max_wait", max_wait)
}

fn timer_found(row: &SqliteRow) -> sqlx::Result<TimerFound> {
    Ok(match (row.try_get(0)?, row.try_get(1)?) {
        (false, _) => TimerFound::Nothing,
        (true, false) => TimerFound::Pending,
        (true, true) => TimerFound::Overdue,
    })
}

fn stored_timer(row: &SqliteRow) -> sqlx::Result<StoredTimer> {
    let due_at = Timestamp::from_micros(row.try_get(1)?);
    Ok(StoredTimer::new(row.try_get(0)?, due_at, row.try_get(2)?))
}
