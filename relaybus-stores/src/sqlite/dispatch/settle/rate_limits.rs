//! The table of rate limits: one row for a handler, or for one of its tenants.

use relaybus::store::{RateLimit, Settlement};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::connection::call::Call;
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::encoding::args::Binds;

impl Sessions {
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
                Call::new(&self.db.sql.queues.add_rate_limit, binds)
            })
            .collect();
        if !calls.is_empty() {
            self.db
                .connections
                .write_together("store a rate limit", calls)
                .await?;
        }
        Ok(())
    }
}

pub(crate) fn rate_limit(row: &SqliteRow) -> sqlx::Result<RateLimit> {
    let until = Timestamp::from_micros(row.try_get(2)?);
    let handler = HandlerId::stored(row.try_get(0)?);
    Ok(RateLimit::new(handler, row.try_get(1)?, until))
}
