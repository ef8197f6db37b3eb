//! Lists the open sessions, and ends a session by taking it over.

use relaybus::store::AfterCrash;
use relaybus::store::operate::Session;
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;

use super::{Operator, rows};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::dispatch::lease::rename::session_name;
use crate::postgres::dispatch::lease::takeover::{LockedSession, ReleaseReason};
use crate::postgres::encoding::args::{Binds, clock_number};
use crate::postgres::encoding::decode;

pub(super) async fn list(
    store: &Operator,
    now: Timestamp,
    monotonic: Timestamp,
) -> Result<Vec<Session>> {
    let ahead = now.as_micros().saturating_sub(monotonic.as_micros());
    let query = store.query(
        "list sessions",
        &store.db.sql.open_sessions,
        Binds::default(),
    );
    let sessions = query.fetch(|row| {
        let mut ends = decode::time(row, "lease_expires_at")?.as_micros();
        // Correct the stored expiry for any jump of the wall clock since the session opened. The column `ahead` is the
        // wall clock's offset from the monotonic clock at that opening. The current offset minus the stored offset is
        // therefore the size of the jump. That holds only if the session uses the same monotonic clock as this process.
        if row.try_get::<Option<i32>, _>("clock")? == Some(clock_number()) {
            ends = ends.saturating_add(ahead.saturating_sub(row.try_get("ahead")?));
        }
        Ok(Session {
            owner: session_name(row.try_get("owner")?).to_owned(),
            handlers: rows::handlers(row, "handlers")?,
            expires_at: Timestamp::from_micros(ends),
        })
    });
    sessions.await
}

/// Ends the session of `owner` as if its worker had crashed. Returns the number of ended sessions (0 or 1), or `None`
/// while another transaction has locked one of its deliveries, for example to complete it.
///
/// An admin process does not know the handlers' backoff settings, so the session's deliveries keep their due times.
pub(super) async fn end(
    store: &Operator,
    connection: &mut SessionConnection,
    owner: &str,
    now: Timestamp,
) -> sqlx::Result<Option<usize>> {
    // A takeover matches many claimed ids against all due deliveries, which needs a hash join to be fast.
    connection.set("SET LOCAL enable_hashjoin = on").await?;
    let binds = Binds::default().bind("owner", rows::replace_nul(owner));
    let Some(row) = connection
        .rows(&store.db.sql.lock_session, binds)
        .await?
        .pop()
    else {
        return Ok(Some(0));
    };
    let (session, waits) = (LockedSession::read(&row)?, AfterCrash::default());
    let reason = ReleaseReason::crashed(&waits, now);
    let is_free = store.sessions.free(connection, &session, &reason).await?;
    Ok(is_free.then_some(1))
}
