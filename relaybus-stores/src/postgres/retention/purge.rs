//! Deletes rows whose retention period has ended, in transactions of bounded size.
//!
//! An event is deleted when it has no deliveries left and its last completion is older than the cutoff. To save a
//! write, a completion that happens soon after the event was stored is not recorded. Such an event counts as completed
//! at its `created_at` plus the *slack*, a duration that is stored in the `meta` table. Workers omit the record only
//! for completions within the slack, so no event is deleted too early.
//!
//! The deliveries have no complete index by event, so a search for expired events has to scan the whole deliveries
//! table if it finds any. One search therefore collects the events for many batches, and the store keeps the remainder
//! for the next call with the same cutoff.
//!
//! Invariant: an event is deleted only if its row is unchanged since a snapshot in which it had no deliveries.
//!
//! - *A publish or an operator adds a delivery after the search.* Both update the event's row, so the delete skips it:
//!   the row is either locked or has another version (`xmin`).
//! - *Another purge is faster.* The row is locked or deleted. If an event with the same id is stored again, its row has
//!   another version.

use relaybus::store::{PurgeRequest, Purged};
use relaybus::{Error, Result, clock::Timestamp};
use sqlx::postgres::PgRow;

use super::Retention;
use super::candidates::{Candidates, MAX_CANDIDATES};
use crate::postgres::background::{lock, run_to_completion};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::encoding::args::{Binds, Time, bigint, query};
use crate::postgres::error::store_error;
use crate::revision::setting;

const PURGING: &str = "purge";
/// The planner settings for the search for expired events. Whatever the statistics say, the search must use the B-tree
/// index on `created_at` if it exists, not the BRIN index, and must scan the deliveries only once.
const SEARCHING: &str = "SET LOCAL enable_sort = off; SET LOCAL enable_nestloop = off; SET LOCAL enable_mergejoin = off; \
    SET LOCAL jit = off; SET LOCAL plan_cache_mode = force_custom_plan";

impl Retention {
    pub(crate) async fn purge_once(&self, request: &PurgeRequest) -> Result<Purged> {
        // If row-level security hid an event's deliveries, the event would look completed and be deleted.
        self.db.schema.check_row_security().await?;
        let mut purged = Purged::default();
        let limit = request.limit.max(1);
        self.purge_keys().await?;
        if let Some(before) = request.dead_before {
            self.purge_dead(before, limit, &mut purged).await?;
        }
        if let Some(before) = request.completed_before {
            self.purge_events(before, request.spares_waiting, limit, &mut purged)
                .await?;
        }
        self.db.schema.backfill_error_ids().await?;
        Ok(purged)
    }

    /// Deletes one batch of dead letters and one batch of events in the open transaction of `connection`. Returns the
    /// total number deleted, and whether more may remain.
    pub(crate) async fn purge_in(
        &self,
        connection: &mut SessionConnection,
        request: &PurgeRequest,
        slack: f64,
    ) -> sqlx::Result<(usize, bool)> {
        let rows = request.limit.max(1).min(self.db.options.purge_batch);
        let limit = bigint(rows);
        let mut dead = 0;
        if let Some(before) = request.dead_before.map(Time::from) {
            let binds = Binds::default().bind("before", before).bind("limit", limit);
            dead = connection.rows(&self.db.sql.purge_dead, binds).await?.len();
        }
        let Some(before) = request.completed_before else {
            return Ok((dead, dead == rows));
        };
        let mut found: Candidates = match self.resume_purge(before) {
            Some(found) => found,
            None => {
                connection.set(SEARCHING).await?;
                let binds = search_binds(before, request.spares_waiting, slack);
                let search = connection.rows(&self.db.sql.purge_candidates, binds);
                Candidates::read(before, &search.await?)?
            }
        };
        let batch: Binds = found.next_batch(rows);
        let deleted: Vec<PgRow> = connection.rows(&self.db.sql.purge_delete, batch).await?;
        let (events, _) = found.deleted(&deleted)?;
        Ok((dead + events, self.suspend_purge(found) || dead == rows))
    }

    /// Deletes the rows of `busy_keys` that no transaction has locked. A publisher with too many ordering keys for
    /// advisory locks writes these rows only to lock its keys, so they are useless once its transaction has ended.
    async fn purge_keys(&self) -> Result<()> {
        let rows = self.db.options.purge_batch;
        let binds = || Binds::default().bind("limit", bigint(rows));
        while self
            .db
            .connections
            .fetch(PURGING, &self.db.sql.purge_keys, binds())
            .await?
            .len()
            == rows
        {}
        Ok(())
    }

    async fn purge_dead(&self, before: Timestamp, limit: usize, purged: &mut Purged) -> Result<()> {
        let mut left = limit;
        while left > 0 {
            let rows = left.min(self.db.options.purge_batch);
            let binds = Binds::default()
                .bind("before", Time::from(before))
                .bind("limit", bigint(rows));
            let deleted = self
                .db
                .connections
                .fetch(PURGING, &self.db.sql.purge_dead, binds)
                .await?;
            let deleted = deleted.len();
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
        spares_waiting: bool,
        limit: usize,
        purged: &mut Purged,
    ) -> Result<()> {
        let mut found: Candidates = match self.resume_purge(before) {
            Some(found) => found,
            None => self.search_expired(before, spares_waiting).await?,
        };
        let mut left: usize = limit;
        while left > 0 && !found.is_empty() {
            let batch: Binds = found.next_batch(left.min(self.db.options.purge_batch));
            let deleted: Vec<PgRow> = self
                .db
                .connections
                .fetch(PURGING, &self.db.sql.purge_delete, batch)
                .await?;
            let (events, records) = found
                .deleted(&deleted)
                .map_err(|error| store_error(PURGING, error))?;
            purged.events += events as u64;
            purged.records += records as u64;
            left = left.saturating_sub(events);
        }
        purged.more |= self.suspend_purge(found);
        Ok(())
    }

    async fn search_expired(&self, before: Timestamp, spares_waiting: bool) -> Result<Candidates> {
        let binds: Binds = search_binds(before, spares_waiting, self.slack_seconds().await?);
        let tx = self.db.connections.internal(PURGING).await?;
        let search =
            query(&self.db.sql.purge_candidates, binds).persistent(self.db.connections.prepared());
        let ended = run_to_completion(tx.fetch_in_transaction(SEARCHING, search)).await;
        let rows = ended.ok_or_else(|| self.db.connections.failed(PURGING, None))?;
        let found = rows.and_then(|rows| Candidates::read(before, &rows));
        found.map_err(|error| store_error(PURGING, error))
    }

    /// Takes the expired events that an earlier call found but did not delete, if that call had the same cutoff.
    fn resume_purge(&self, before: Timestamp) -> Option<Candidates> {
        let mut kept = lock(&self.purge_candidates);
        kept.take().filter(|found| found.before == before)
    }

    /// Keeps the expired events that are not deleted yet for the next call. Returns whether another call is needed.
    fn suspend_purge(&self, mut found: Candidates) -> bool {
        let has_more: bool = found.has_more();
        if !found.is_empty() {
            found.is_partial = true;
            *lock(&self.purge_candidates) = Some(found);
        }
        has_more
    }

    pub(crate) async fn slack_seconds(&self) -> Result<f64> {
        if let Some(value) = setting(
            &self.db.schema.settings_for(PURGING).await?,
            "slack_seconds",
        ) {
            return Ok(f64::from(i32::try_from(value).unwrap_or(i32::MAX)));
        }
        Err(Error::store(
            "the store's settings are missing from the database: call `setup`",
            None,
        ))
    }
}

fn search_binds(before: Timestamp, spares_waiting: bool, slack: f64) -> Binds {
    Binds::default()
        .bind("before", Time::from(before))
        .bind("slack", slack)
        .bind("limit", MAX_CANDIDATES as i64)
        .bind("spares_waiting", spares_waiting)
}
