//! Repairs sequences that lag behind the stored rows.
//!
//! Logical replication copies rows but not the values of sequences. On the copy, a new event would get a lower sequence
//! number than the waiting events of its key, and would run before them.
//!
//! Only a scan of all events finds every lag. `meta` records where the last scan ran, and a copy inherits that row, so
//! **the first start on another server or copy scans.** A subscriber records nothing, because more rows will arrive. Nor does
//! a role that cannot write `meta`, which therefore scans until another role has started.

use relaybus::{Error, Result};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::Schema;
use crate::optional_steps::Goal;
use crate::postgres::encoding::args::Binds;
use crate::postgres::error::{cause, sqlstate};

const CHECKING: &str = "compare the sequences with the stored rows";

impl Schema {
    /// Advances each sequence that is behind the stored rows. If the role lacks the privilege, the error contains the
    /// `setval` statement for an operator to run. On a read-only connection, nothing is checked. A complete setup
    /// always scans the events.
    pub(crate) async fn advance_sequences(&self, goal: Goal) -> Result<()> {
        // A hosted server can hide its identity.
        let read = |row: &PgRow| row.try_get::<i64, _>(0);
        let moved =
            (self.connections).fetch_with_retry(CHECKING, &self.sql.unchecked_identity, read);
        let identity: Option<i64> = match moved.await {
            Err(error) if error.is_retryable() => return Err(error),
            moved => moved.ok().and_then(|found| found.first().copied()),
        };
        let statement = match (goal, identity) {
            (Goal::Usable, None) => &self.sql.lagging_sequences,
            _ => &self.sql.all_lagging_sequences,
        };
        let read = |row: &PgRow| Ok((row.try_get(0)?, row.try_get(1)?));
        let lagging = self.connections.fetch_with_retry(CHECKING, statement, read);
        let lagging: Vec<(String, i64)> = match lagging.await {
            // The check reads the tables, which a role that only publishes may not be allowed to do. Skip the check for
            // such a role, so that it can still start.
            Err(error) if lacks_a_privilege(&error) => return Ok(()),
            lagging => lagging?,
        };
        for (sequence, highest) in lagging {
            let binds = Binds::default()
                .bind("sequence", sequence.as_str())
                .bind("highest", highest);
            match self
                .connections
                .fetch("advance a sequence", &self.sql.advance_sequence, binds)
                .await
            {
                Ok(_) => tracing::warn!(
                    sequence,
                    highest,
                    "advanced a sequence that was behind the stored rows, as after logical replication: events that were published since the move may run before older events of their keys"
                ),
                Err(error) if !lacks_a_privilege(&error) => return Err(error),
                Err(_) => {
                    return Err(Error::configuration(format!(
                        "the sequence {sequence} is behind the stored rows, as after logical replication, so new events would overtake older ones: run `SELECT setval('{sequence}', {highest})` as its owner"
                    )));
                }
            }
        }
        if let Some(identity) = identity {
            let binds = Binds::default().bind("identity", identity);
            // After a failure, the next start scans again.
            drop(
                self.connections
                    .fetch(CHECKING, &self.sql.record_identity, binds)
                    .await,
            );
        }
        Ok(())
    }
}

pub(super) fn lacks_a_privilege(error: &Error) -> bool {
    cause(error).and_then(sqlstate).as_deref() == Some("42501")
}
