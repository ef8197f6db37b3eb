//! Reloads the pauses that a session's claims must respect.

use relaybus::store::PauseSet;
use relaybus::store::operate::PauseTarget;
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::session::PostgresSession;
use crate::postgres::dispatch::Sessions;
use crate::postgres::encoding::args::Binds;
use crate::postgres::encoding::decode;

impl Sessions {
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
                .rows(&self.db.sql.all_pauses, Binds::default());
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

pub(crate) fn target(row: &PgRow) -> sqlx::Result<PauseTarget> {
    Ok(PauseTarget {
        handler: decode::handler(row, "handler")?,
        key: decode::key(row)?,
    })
}
