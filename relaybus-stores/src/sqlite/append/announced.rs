//! Marks dead letters as announced, in the transaction that appends their events.
//!
//! Invariant: a death is announced if its row in `dead` has `announced` set. A requeue deletes that row, and a hand-over
//! copies the column. The write lock serializes the mark with both, and with every deletion.

use relaybus::Result;
use relaybus::store::operate::Delivery;
use sqlx::sqlite::SqliteConnection;

use super::Publisher;
use crate::sqlite::connection::call::{Call, changes, run};
use crate::sqlite::encoding::args::{Binds, JsonText, json_array};

impl Publisher {
    pub(crate) async fn mark_announced(
        &self,
        connection: &mut SqliteConnection,
        letters: &[&Delivery],
    ) -> Result<bool> {
        let rows = letters.iter().map(|dead| {
            let handler = JsonText(dead.id.handler().as_str());
            format!("[{},{handler},{}]", dead.position, dead.claims)
        });
        let binds = Binds::default().with("rows", json_array(rows));
        let call = Call::new(&self.db.sql.operate.mark_announced, binds);
        let failed = |error| self.db.connections.error("announce dead letters", error);
        Ok(changes(&run(connection, call).await.map_err(failed)?, 0) == letters.len() as u64)
    }
}
