//! Lists the sessions for admin queries, and converts their lease expiries from monotonic time to wall-clock time.

use relaybus::store::operate::Session;
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use super::rows::{handlers, owner};
use crate::sqlite::encoding::args::Binds;

pub(super) async fn sessions(
    store: &Operator,
    now: Timestamp,
    monotonic: Timestamp,
) -> Result<Vec<Session>> {
    let binds = Binds::default().with("clock", crate::machine::clock_name().unwrap_or_default());
    let session = |row: &SqliteRow| {
        let name: &str = row.try_get("owner")?;
        let expires_at: i64 = row.try_get("expires_at")?;
        let left = expires_at.saturating_sub(monotonic.as_micros());
        // Apply the same rules as a worker. If the session uses this process's monotonic clock, its lease ends early
        // only if its process is certainly dead. An expiry from another clock cannot be compared with this clock, so
        // such a session counts as ended unless its liveness lock is held.
        let has_ended = if row.try_get("same_clock")? {
            store.sessions.liveness_locks().is_dead(name)
        } else {
            !store.sessions.liveness_locks().is_alive(name)
        };
        let left = if has_ended { left.min(-1) } else { left };
        Ok(Session {
            owner: owner(name),
            handlers: handlers(row, "handlers")?,
            expires_at: Timestamp::from_micros(now.as_micros().saturating_add(left)),
        })
    };
    store
        .fetch(&store.db.sql.operate.sessions, binds, session)
        .await
}
