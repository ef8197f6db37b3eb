//! Reads pauses. Each is stored as one row, for a whole handler or for one of its keys. The statement that reads lane
//! ownership also returns whether any pauses exist, and a session loads them only if so.

use relaybus::Result;
use relaybus::store::RateLimit;
use relaybus::store::operate::{Pause, PauseTarget};
use sqlx::Row;

use super::{Operator, rows};
use crate::postgres::dispatch::lease::paused::target;
use crate::postgres::dispatch::settle::rate_limits::rate_limit;
use crate::postgres::encoding::args::{Binds, Time, key_hash};
use crate::postgres::encoding::decode;

pub(super) async fn list(store: &Operator) -> Result<Vec<Pause>> {
    let query = store.query("list pauses", &store.db.sql.all_pauses, Binds::default());
    let pauses = query.fetch(|row| {
        Ok(Pause {
            target: target(row)?,
            since: decode::time(row, "since")?,
            actor: row.try_get("actor")?,
            reason: row.try_get("reason")?,
        })
    });
    pauses.await
}

pub(super) async fn rate_limits(store: &Operator) -> Result<Vec<RateLimit>> {
    if !store.db.schema.detect_queues().await? {
        return Ok(Vec::new());
    }
    let query = store.query(
        "list rate limits",
        &store.db.sql.all_rate_limits,
        Binds::default(),
    );
    query.fetch(rate_limit).await
}

pub(super) fn pause_binds(pause: &Pause) -> Binds {
    target_binds(&pause.target)
        .bind("since", Time::from(pause.since))
        .bind("actor", rows::replace_nul(&pause.actor))
        .bind("reason", rows::replace_nul(&pause.reason))
}

pub(super) fn target_binds(target: &PauseTarget) -> Binds {
    let key = target.key.as_ref().map(|key| key.as_str());
    Binds::default()
        .bind("handler", target.handler.as_str())
        .bind("key", key.map_or(0, key_hash))
        .bind("name", key)
}
