//! The table of rate limits: one row for a handler, or for one of its tenants.

use relaybus::store::{RateLimit, Settlement};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::PostgresSession;
use crate::postgres::encoding::args::{Binds, Time};
use crate::postgres::encoding::decode::each_row;

impl Sessions {
    /// Stores the rate limits that these settlements carry.
    pub(crate) async fn add_rate_limits(
        &self,
        session: &mut PostgresSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<()> {
        let (mut handlers, mut tenants, mut ends): (Vec<i16>, Vec<&str>, Vec<Time>) =
            Default::default();
        for limit in settlements
            .iter()
            .filter_map(|settlement| settlement.rate_limit.as_ref())
        {
            if let Some(index) = session.index_of(&limit.handler) {
                handlers.push(session.handlers[index].id);
                tenants.push(limit.tenant_text());
                ends.push(limit.until.into());
            }
        }
        if handlers.is_empty() {
            return Ok(());
        }
        let binds = Binds::default()
            .bind("handlers", handlers)
            .bind("tenants", tenants)
            .bind("ends", ends)
            .bind("now", Time::from(now));
        let statement = &self.db.sql.add_rate_limits;
        session
            .query("store a rate limit", statement, binds)
            .await?;
        Ok(())
    }

    pub(crate) async fn rate_limits_for(
        &self,
        session: &mut PostgresSession,
    ) -> Result<Vec<RateLimit>> {
        const READING: &str = "read the rate limits";
        let rows = session.query(READING, &self.db.sql.all_rate_limits, Binds::default());
        each_row(READING, &rows.await?, rate_limit)
    }
}

/// Reads a row of `all_rate_limits`.
pub(crate) fn rate_limit(row: &PgRow) -> sqlx::Result<RateLimit> {
    let until: Time = row.try_get_unchecked("until")?;
    let handler = HandlerId::stored(row.try_get("handler")?);
    Ok(RateLimit::new(
        handler,
        row.try_get("tenant")?,
        until.into(),
    ))
}
