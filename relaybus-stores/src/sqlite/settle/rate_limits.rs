//! The table of rate limits: one row for a handler, or for one of its tenants.
//!
//! Rate limits are not stored in the table of operators' pauses, because a worker of release 0.2.0 that shares the file
//! ignores a pause's tenant and expiry. It would pause the whole handler, forever.

use relaybus::store::{RateLimit, Settlement};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use crate::sqlite::connection::call::{Call, changes, rows, run};
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::inner::Inner;

impl Inner {
    /// Stores the rate limits that handlers reported with these attempt results, so that all workers respect them.
    pub(crate) async fn add_rate_limits(
        &self,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<()> {
        let limits = settlements
            .iter()
            .filter_map(|settlement| settlement.rate_limit.as_ref());
        let calls: Vec<Call> = limits
            .map(|limit| {
                let binds = Binds::default()
                    .with("now", now.as_micros())
                    .with("handler", limit.handler.as_str())
                    .with("tenant", limit.tenant_text())
                    .with("until", limit.until.as_micros());
                Call::new(&self.sql.queues.add_rate_limit, binds)
            })
            .collect();
        if !calls.is_empty() {
            self.write_together("store a rate limit", calls).await?;
        }
        Ok(())
    }

    /// Lists the rate limits for an admin query. It checks that the table exists, because an admin tool may open the
    /// file without knowing whether scheduling is enabled.
    pub(crate) async fn list_rate_limits(&self) -> Result<Vec<RateLimit>> {
        let has_table = &self.sql.fixed.has_rate_limits;
        let table = self.fetch(has_table, Binds::default(), |_| Ok(()));
        if table.await?.is_empty() {
            return Ok(Vec::new());
        }
        let statement = &self.sql.queues.all_rate_limits;
        self.fetch(statement, Binds::default(), rate_limit).await
    }

    /// Deletes a handler's rate limits, and returns how many it had.
    pub(crate) async fn end_rate_limits(
        &self,
        connection: &mut SqliteConnection,
        handler: &HandlerId,
    ) -> sqlx::Result<u64> {
        let has_table = Call::new(&self.sql.fixed.has_rate_limits, Binds::default());
        let table = run(connection, has_table).await?;
        if rows(&table).is_empty() {
            return Ok(0);
        }
        let binds = Binds::default().with("handler", handler.as_str());
        let end = Call::new(&self.sql.queues.end_rate_limits, binds);
        let outcomes = run(connection, end).await?;
        Ok(changes(&outcomes, 0))
    }
}

pub(crate) fn rate_limit(row: &SqliteRow) -> sqlx::Result<RateLimit> {
    let until = Timestamp::from_micros(row.try_get(2)?);
    let handler = HandlerId::stored(row.try_get(0)?);
    Ok(RateLimit::new(handler, row.try_get(1)?, until))
}
