//! Backfills error fingerprints for deliveries that an older version dead-lettered.
//!
//! Fingerprints cannot be computed in SQL. So `setup` adds them after its upgrade has committed, and each purge
//! adds any that are still missing. Until then, the fingerprint is 0.

use relaybus::Result;
use relaybus::store::operate::ErrorId;
use sqlx::Row;

use super::admin_query::AdminQuery;
use super::rows;
use crate::postgres::args::Binds;
use crate::postgres::error::store_error;
use crate::postgres::inner::Inner;

const NAMING: &str = "compute the error fingerprints of dead letters";
/// Dead letters of one statement.
const ROWS: i64 = 1_000;

impl Inner {
    /// Ends when none is left, or when somebody else does the same and was faster.
    pub(crate) async fn name_errors(&self) -> Result<()> {
        loop {
            // Nearly always there is none: to learn that, a purge waits behind no question.
            let binds = Binds::default().bind("limit", ROWS);
            let found = self.ask(NAMING, &self.sql.unnamed_errors, binds).await?;
            if found.is_empty() {
                return Ok(());
            }
            let binds = named(&found).map_err(|error| store_error(NAMING, error))?;
            let question = AdminQuery::new(NAMING, &self.sql.name_errors, binds);
            if question.ask(self, |_| Ok(())).await?.is_empty() {
                return Ok(());
            }
        }
    }
}

fn named(found: &[sqlx::postgres::PgRow]) -> sqlx::Result<Binds> {
    let (mut ids, mut claims, mut kinds) = (vec![], vec![], vec![]);
    for row in found {
        ids.push(row.try_get::<i64, _>("id")?);
        claims.push(row.try_get::<i32, _>("claims")?);
        kinds.push(ErrorId::of(&rows::handler(row, "name")?, row.try_get("error")?).0);
    }
    Ok(Binds::default()
        .bind("ids", ids)
        .bind("claims", claims)
        .bind("error_ids", kinds))
}
