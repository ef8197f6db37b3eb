//! Lists the paused handlers and keys, and builds the binds to pause and resume them. `lease/paused.rs` applies the
//! pauses to claims.

use relaybus::registry::HandlerId;
use relaybus::store::RateLimit;
use relaybus::store::operate::{Pause, PauseTarget};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::Operator;
use crate::sqlite::connection::call::{Call, changes, rows, run};
use crate::sqlite::dispatch::lease::paused::target;
use crate::sqlite::dispatch::settle::rate_limits::rate_limit;
use crate::sqlite::encoding::args::Binds;

pub(super) async fn pauses(store: &Operator) -> Result<Vec<Pause>> {
    let pause = |row: &SqliteRow| {
        Ok(Pause {
            target: target(row)?,
            since: Timestamp::from_micros(row.try_get("since")?),
            actor: row.try_get("actor")?,
            reason: row.try_get("reason")?,
        })
    };
    store
        .fetch(&store.db.sql.operate.pauses, Binds::default(), pause)
        .await
}

pub(super) fn pause_binds(pause: &Pause) -> Binds {
    target_binds(&pause.target)
        .with("since", pause.since.as_micros())
        .with("actor", pause.actor.as_str())
        .with("reason", pause.reason.as_str())
}

pub(super) fn target_binds(target: &PauseTarget) -> Binds {
    Binds::default()
        .with("handler", target.handler.as_str())
        .with("key", target.key.as_ref().map_or("", |key| key.as_str()))
}

impl Operator {
    /// Lists the rate limits for an admin query. It checks that the table exists, because an admin tool may open the
    /// file without knowing whether scheduling is enabled.
    pub(crate) async fn list_rate_limits(&self) -> Result<Vec<RateLimit>> {
        let has_table = &self.db.sql.fixed.has_rate_limits;
        let table = self.fetch(has_table, Binds::default(), |_| Ok(()));
        if table.await?.is_empty() {
            return Ok(Vec::new());
        }
        let statement = &self.db.sql.queues.all_rate_limits;
        self.fetch(statement, Binds::default(), rate_limit).await
    }

    /// Deletes a handler's rate limits, and returns how many it had.
    pub(crate) async fn end_rate_limits(
        &self,
        connection: &mut SqliteConnection,
        handler: &HandlerId,
    ) -> sqlx::Result<u64> {
        let has_table = Call::new(&self.db.sql.fixed.has_rate_limits, Binds::default());
        let table = run(connection, has_table).await?;
        if rows(&table).is_empty() {
            return Ok(0);
        }
        let binds = Binds::default().with("handler", handler.as_str());
        let end = Call::new(&self.db.sql.queues.end_rate_limits, binds);
        let outcomes = run(connection, end).await?;
        Ok(changes(&outcomes, 0))
    }
}
