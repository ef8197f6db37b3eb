//! Marks dead letters as announced, in the transaction that appends their events.
//!
//! Invariant: a death is announced if the column `announced` equals `updated_at`, which is the time of that death.
//!
//! - *A hand-over.* It changes the claim counter but neither time, so the mark stays.
//! - *A requeue.* It clears the mark. A mark that release 0.12.0 has left is harmless, because the next death has another time.
//! - *A concurrent change.* The mark waits for the row, and then checks its claim counter again. A requeue, a discard and a
//!   hand-over wait for the mark. A purge leaves the row to the next one.

use relaybus::Result;
use relaybus::store::operate::Delivery;

use super::Publisher;
use super::timers::Call;
use crate::postgres::connection::handle::{PgColumn, PgHandle};
use crate::postgres::connection::values::{PgValue, Values};
use crate::postgres::encoding::args::claims_column;

impl Publisher {
    pub(crate) async fn mark_announced(
        &self,
        mut handle: PgHandle<'_>,
        letters: &[&Delivery],
    ) -> Result<bool> {
        let columns = |one: &&Delivery| (Some(one.position), claims_column(one.claims));
        let (ids, claims) = letters.iter().map(columns).unzip();
        let mut values = Values::one("ids", PgValue::Int8s(ids));
        values.push("claims", PgValue::Int4s(claims));
        let call = Call {
            what: "announce dead letters",
            statement: &self.db.sql.mark_announced,
            values,
            columns: &[PgColumn::Int8],
            // A plan that was cached while the table was small would scan it.
            prepares: false,
            event: None,
        };
        Ok(self.run_checked(&mut handle, call).await?.len() == letters.len())
    }
}
