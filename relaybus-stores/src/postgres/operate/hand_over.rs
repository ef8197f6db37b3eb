//! Deliveries of one handler become those of another. They keep their sequences, which are those of
//! their events: so they are in their places among the other's.

use sqlx::Row;

use super::rows;
use crate::postgres::args::{Binds, Tid};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::sql::Sql;

/// How many `from` has lost. The last statement sees all that was committed before the locks.
pub(super) async fn hand_over(
    sql: &Sql,
    connection: &mut SessionConnection,
    (from, to): (i16, i16),
    limit: usize,
) -> sqlx::Result<usize> {
    if from == to {
        // Each event has had `to`: all would be deleted.
        return Ok(0);
    }
    let binds = Binds::default()
        .bind("from", from)
        .bind("limit", rows::bigint(limit));
    let found = connection.rows(&sql.lock_handed, binds).await?;
    let (mut at, mut events) = (Vec::new(), Vec::new());
    for row in &found {
        at.push(row.try_get_unchecked::<Tid, _>("tid")?);
        events.push(row.try_get::<&[u8], _>("event_id")?);
    }
    let binds = Binds::default().bind("ids", events.as_slice());
    connection.rows(&sql.lock_known, binds).await?;
    let binds = Binds::default()
        .bind("at", at)
        .bind("events", events)
        .bind("from", from)
        .bind("to", to);
    connection.rows(&sql.hand_over, binds).await?;
    Ok(found.len())
}
