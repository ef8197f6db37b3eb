//! Backfills error fingerprints for deliveries that an older version dead-lettered.
//!
//! Fingerprints cannot be computed in SQL. So `setup` adds them after its upgrade has committed, and each purge
//! adds any that are still missing. Until then, the fingerprint is 0.

use relaybus::Result;
use relaybus::store::operate::ErrorId;
use sqlx::Row;

use super::Schema;
use crate::postgres::connection::admin_query::AdminQuery;
use crate::postgres::encoding::args::Binds;
use crate::postgres::encoding::decode;
use crate::postgres::error::store_error;

const NAMING: &str = "compute the error fingerprints of dead letters";
/// The maximum number of dead letters that one statement reads or updates.
const ROWS: i64 = 1_000;

impl Schema {
    /// Computes and stores the missing error fingerprints in batches. Stops when none is missing, or when a batch
    /// updates no row because another process has changed those rows first.
    pub(crate) async fn backfill_error_ids(&self) -> Result<()> {
        loop {
            // Every purge runs this query, which usually finds no dead letter without a fingerprint. It bypasses
            // `AdminQuery` and its limit on concurrent queries, so that a purge does not have to wait for running admin
            // queries.
            let binds = Binds::default().bind("limit", ROWS);
            let found = self
                .connections
                .fetch(NAMING, &self.sql.missing_error_ids, binds)
                .await?;
            if found.is_empty() {
                return Ok(());
            }
            let binds = named(&found).map_err(|error| store_error(NAMING, error))?;
            let statement = &self.sql.backfill_error_ids;
            let query = AdminQuery::new(&self.connections, NAMING, statement, binds);
            if query.fetch(|_| Ok(())).await?.is_empty() {
                return Ok(());
            }
        }
    }
}

fn named(found: &[sqlx::postgres::PgRow]) -> sqlx::Result<Binds> {
    let (mut ids, mut claims, mut error_ids) = (vec![], vec![], vec![]);
    for row in found {
        ids.push(row.try_get::<i64, _>("id")?);
        claims.push(row.try_get::<i32, _>("claims")?);
        error_ids.push(ErrorId::of(&decode::handler(row, "name")?, row.try_get("error")?).0);
    }
    Ok(Binds::default()
        .bind("ids", ids)
        .bind("claims", claims)
        .bind("error_ids", error_ids))
}
