//! Reassigns deliveries from one handler to another. The deliveries keep the sequence numbers of their events, so
//! they merge with the other handler's deliveries in the correct order.

use sqlx::Row;

use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::encoding::args::{Binds, Tid, bigint};
use crate::postgres::sql::Sql;

/// Reassigns up to `limit` deliveries from the handler `from` to the handler `to`, and returns how many it removed from
/// `from`. Returns `None` without changes while a session runs the handler `from`.
///
/// Each lock is taken in a separate statement, so that the next statement's snapshot includes everything that was
/// committed before the lock was granted.
pub(super) async fn hand_over(
    sql: &Sql,
    connection: &mut SessionConnection,
    (from, to): (i16, i16),
    limit: usize,
) -> sqlx::Result<Option<usize>> {
    if from == to {
        // The statement `hand_over` deletes a delivery instead of reassigning it if the handler `to` has already had
        // that event. With `from == to`, it would delete them all.
        return Ok(Some(0));
    }
    let of_from = || Binds::default().bind("from", from);
    connection.rows(&sql.lock_lanes, of_from()).await?;
    if !connection
        .rows(&sql.sessions_of_handler, of_from())
        .await?
        .is_empty()
    {
        return Ok(None);
    }
    let binds = of_from().bind("limit", bigint(limit));
    let found = connection.rows(&sql.lock_for_hand_over, binds).await?;
    let (mut at, mut events) = (Vec::new(), Vec::new());
    for row in &found {
        at.push(row.try_get_unchecked::<Tid, _>("tid")?);
        events.push(row.try_get::<&[u8], _>("event_id")?);
    }
    let binds = Binds::default().bind("ids", events.as_slice());
    connection.rows(&sql.lock_events, binds).await?;
    let binds = Binds::default()
        .bind("at", at)
        .bind("events", events)
        .bind("from", from)
        .bind("to", to);
    connection.rows(&sql.hand_over, binds).await?;
    Ok(Some(found.len()))
}
