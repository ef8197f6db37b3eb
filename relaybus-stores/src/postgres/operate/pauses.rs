//! Reads pauses. Each is stored as one row, for a whole handler or for one of its keys. The statement that reads lane
//! ownership also returns whether any pauses exist, and a session loads them only if so.

use relaybus::Result;
use relaybus::store::operate::{Pause, PauseTarget};
use relaybus::store::{PauseSet, RateLimit};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::admin_query::AdminQuery;
use super::rows;
use crate::postgres::encoding::args::{Binds, Time, key_hash};
use crate::postgres::inner::Inner;
use crate::postgres::lease::session::PostgresSession;
use crate::postgres::settle::rate_limits::rate_limit;

pub(super) async fn list(store: &Inner) -> Result<Vec<Pause>> {
    let query = AdminQuery::new("list pauses", &store.sql.all_pauses, Binds::default());
    let pauses = query.fetch(store, |row| {
        Ok(Pause {
            target: target(row)?,
            since: rows::time(row, "since")?,
            actor: row.try_get("actor")?,
            reason: row.try_get("reason")?,
        })
    });
    pauses.await
}

pub(super) async fn rate_limits(store: &Inner) -> Result<Vec<RateLimit>> {
    if !store.detect_queues().await? {
        return Ok(Vec::new());
    }
    let query = AdminQuery::new(
        "list rate limits",
        &store.sql.all_rate_limits,
        Binds::default(),
    );
    query.fetch(store, rate_limit).await
}

fn target(row: &PgRow) -> sqlx::Result<PauseTarget> {
    Ok(PauseTarget {
        handler: rows::handler(row, "handler")?,
        key: rows::key(row)?,
    })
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

impl Inner {
    /// Reloads the session's set of paused handlers and keys. `shares` is a result row of the statement that reads lane
    /// ownership. Its column `has_pauses` says whether any pauses exist, so the pauses are queried only if there are
    /// some.
    pub(crate) async fn reload_pauses(
        &self,
        session: &mut PostgresSession,
        shares: &PgRow,
    ) -> sqlx::Result<()> {
        let mut paused = PauseSet::default();
        if shares.try_get("has_pauses")? {
            let rows = session
                .connection
                .rows(&self.sql.all_pauses, Binds::default());
            let rows = rows.await?;
            paused = rows.iter().map(target).collect::<sqlx::Result<_>>()?;
        }
        let earlier = std::mem::take(&mut session.paused);
        for resumed in paused.resumed_since(&earlier) {
            // The session's scans have moved past the deliveries that were paused, so restart them from the beginning.
            if let Some(index) = session.index_of(resumed) {
                session.scanner.restart_scans(index);
            }
        }
        (session.paused, session.pauses_changed) = (paused, true);
        Ok(())
    }
}
