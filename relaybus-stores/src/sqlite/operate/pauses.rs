//! Lists the paused handlers and keys, and builds the binds to pause and resume them. `lease/paused.rs` applies the
//! pauses to claims.

use relaybus::store::operate::{Pause, PauseTarget};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::encoding::args::Binds;
use crate::sqlite::inner::Inner;
use crate::sqlite::lease::paused::target;

pub(super) async fn pauses(store: &Inner) -> Result<Vec<Pause>> {
    let pause = |row: &SqliteRow| {
        Ok(Pause {
            target: target(row)?,
            since: Timestamp::from_micros(row.try_get("since")?),
            actor: row.try_get("actor")?,
            reason: row.try_get("reason")?,
        })
    };
    store
        .fetch(&store.sql.operate.pauses, Binds::default(), pause)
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
