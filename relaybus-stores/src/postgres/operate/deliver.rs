//! Creates a delivery of a stored event for a handler that never had one, with the same statements as a duplicate
//! publish.

use relaybus::store::lane_of;
use relaybus::{clock::Timestamp, event::EventId};
use sqlx::Row;

use crate::postgres::args::{Binds, Time, encode_id, key_number};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::sql::Sql;

/// How many were added.
pub(super) async fn deliver(
    sql: &Sql,
    connection: &mut SessionConnection,
    event: &EventId,
    handler: i16,
    now: Timestamp,
) -> sqlx::Result<usize> {
    let id = || Binds::default().bind("ids", vec![encode_id(event.as_str())]);
    let Some(row) = connection.rows(&sql.lock_known, id()).await?.pop() else {
        return Ok(0);
    };
    let sequence: Option<i64> = row.try_get("sequence")?;
    let key: Option<&str> = sequence.and(row.try_get("key")?);
    let lane = lane_of(key.unwrap_or(event.as_str()));
    let binds = id()
        .bind("handlers", vec![handler])
        .bind("sequences", vec![sequence])
        .bind("key_numbers", vec![key.map(key_number)])
        .bind("lanes", vec![i16::from(lane)])
        .bind("due_times", vec![Time::from(now)])
        .bind("due", None::<Time>)
        .bind("now", Time::from(now));
    Ok(connection.rows(&sql.add_handlers, binds).await?.len())
}
