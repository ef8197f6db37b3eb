//! Deletes rows whose retention period has ended, in transactions of bounded size.
//!
//! An event is deleted when it has no deliveries left and its last completion is older than the cutoff. To save a
//! write, a completion that happens soon after the event was stored is not recorded. Such an event counts as
//! completed at its time of storing plus a slack, which is stored in the database. Workers only omit the record
//! within less than that slack, so no event is deleted too early.
//!
//! Races: one statement finds and locks the events. A second statement, which sees everything committed before the
//! locks were taken, rechecks all conditions and deletes them. An append that adds a handler takes the same lock,
//! so the later of the two sees the other's change. Concurrent purges skip each other's locked rows.

use relaybus::store::{PurgeRequest, Purged};
use relaybus::{Error, Result, clock::Timestamp};
use sqlx::Row;

use super::args::{Binds, Time, query};
use super::background::to_its_end;
use super::connection::session_connection::SessionConnection;
use super::error::store_error;
use super::inner::Inner;
use crate::revision::setting;
use crate::statements::Statement;

const PURGING: &str = "purge";

impl Inner {
    pub(super) async fn purge(&self, request: &PurgeRequest) -> Result<Purged> {
        // An event whose deliveries are hidden would look completed.
        self.check_row_security().await?;
        let mut purged = Purged::default();
        let limit = request.limit.max(1);
        self.purge_keys().await?;
        if let Some(before) = request.dead_before {
            self.purge_dead(before, limit, &mut purged).await?;
        }
        if let Some(before) = request.completed_before {
            self.purge_events(before, limit, &mut purged).await?;
        }
        self.name_errors().await?;
        Ok(purged)
    }

    /// One batch of each kind in a transaction that is open: how many dead letters and events went,
    /// and whether there may be more.
    pub(super) async fn purge_in(
        &self,
        connection: &mut SessionConnection,
        request: &PurgeRequest,
        slack: f64,
    ) -> sqlx::Result<(usize, bool)> {
        let rows = request.limit.max(1).min(self.builder.purge_batch);
        let limit = i64::try_from(rows).unwrap_or(i64::MAX);
        let mut dead = 0;
        if let Some(before) = request.dead_before.map(Time::from) {
            let binds = Binds::default().bind("before", before).bind("limit", limit);
            dead = connection.rows(&self.sql.purge_dead, binds).await?.len();
        }
        let Some(before) = request.completed_before.map(Time::from) else {
            return Ok((dead, dead == rows));
        };
        let past = |binds: Binds| binds.bind("before", before).bind("slack", slack);
        let binds = past(Binds::default()).bind("limit", limit);
        let found = connection.rows(&self.sql.purge_candidates, binds).await?;
        let ids: sqlx::Result<Vec<Vec<u8>>> = found.iter().map(|row| row.try_get(0)).collect();
        let binds = past(Binds::default().bind("ids", ids?));
        let deleted = connection.rows(&self.sql.purge_delete, binds).await?;
        let events: i64 = deleted.first().map_or(Ok(0), |row| row.try_get(0))?;
        let hits = dead + usize::try_from(events).unwrap_or(0);
        Ok((hits, dead == rows || found.len() == rows))
    }

    /// Deletes the rows of keys that no transaction holds.
    async fn purge_keys(&self) -> Result<()> {
        let rows = self.builder.purge_batch;
        let binds = || Binds::default().bind("limit", i64::try_from(rows).unwrap_or(i64::MAX));
        while self
            .ask(PURGING, &self.sql.purge_keys, binds())
            .await?
            .len()
            == rows
        {}
        Ok(())
    }

    async fn purge_dead(&self, before: Timestamp, limit: usize, purged: &mut Purged) -> Result<()> {
        let mut left = limit;
        while left > 0 {
            let rows = left.min(self.builder.purge_batch);
            let binds = Binds::default()
                .bind("before", Time::from(before))
                .bind("limit", i64::try_from(rows).unwrap_or(i64::MAX));
            let deleted = self.ask(PURGING, &self.sql.purge_dead, binds).await?.len();
            purged.dead += deleted as u64;
            if deleted < rows {
                return Ok(());
            }
            left = left.saturating_sub(deleted);
        }
        purged.more = true;
        Ok(())
    }

    async fn purge_events(
        &self,
        before: Timestamp,
        limit: usize,
        purged: &mut Purged,
    ) -> Result<()> {
        let slack = self.slack_seconds().await?;
        let mut left = limit;
        while left > 0 {
            let rows = left.min(self.builder.purge_batch);
            let batch = Batch {
                pool: self.work().await?.clone(),
                candidates: self.sql.purge_candidates.clone(),
                delete: self.sql.purge_delete.clone(),
                prepared: self.prepared(),
                before: Time::from(before),
                slack,
                rows: i64::try_from(rows).unwrap_or(i64::MAX),
            };
            let ended = to_its_end(batch.run()).await;
            let ended = ended
                .ok_or_else(|| Error::store("the Tokio runtime shut down during a purge", None))?;
            let (found, events, records) = ended.map_err(|error| store_error(PURGING, error))?;
            purged.events += events;
            purged.records += records;
            if found < rows {
                return Ok(());
            }
            left = left.saturating_sub(found);
        }
        purged.more = true;
        Ok(())
    }

    pub(super) async fn slack_seconds(&self) -> Result<f64> {
        if let Some(value) = setting(&self.settings_to(PURGING).await?, "slack_seconds") {
            return Ok(f64::from(i32::try_from(value).unwrap_or(i32::MAX)));
        }
        Err(Error::store(
            "the store's settings are missing from the database: call `setup`",
            None,
        ))
    }
}

/// One transaction of a purge.
struct Batch {
    pool: sqlx::PgPool,
    candidates: Statement,
    delete: Statement,
    prepared: bool,
    before: Time,
    slack: f64,
    rows: i64,
}

impl Batch {
    /// How many were found, and how many events and records went.
    async fn run(self) -> std::result::Result<(usize, u64, u64), sqlx::Error> {
        let mut tx = self.pool.begin_with(super::sql::BEGIN).await?;
        let binds = Binds::default()
            .bind("before", self.before)
            .bind("slack", self.slack)
            .bind("limit", self.rows);
        let found = query(&self.candidates, binds)
            .persistent(self.prepared)
            .fetch_all(&mut *tx)
            .await?;
        let ids = found
            .iter()
            .map(|row| row.try_get_unchecked::<Vec<u8>, _>(0))
            .collect::<std::result::Result<Vec<_>, _>>()?;
        if ids.is_empty() {
            tx.rollback().await?;
            return Ok((0, 0, 0));
        }
        let binds = Binds::default()
            .bind("ids", ids.as_slice())
            .bind("before", self.before)
            .bind("slack", self.slack);
        let row = query(&self.delete, binds)
            .persistent(self.prepared)
            .fetch_one(&mut *tx)
            .await?;
        let (events, records): (i64, i64) = (row.try_get_unchecked(0)?, row.try_get_unchecked(1)?);
        tx.commit().await?;
        Ok((
            ids.len(),
            u64::try_from(events).unwrap_or(0),
            u64::try_from(records).unwrap_or(0),
        ))
    }
}
