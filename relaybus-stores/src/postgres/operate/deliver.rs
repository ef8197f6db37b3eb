//! Creates deliveries of stored events. A publish does the same when its event is already stored (`append/add_handlers`), so
//! both use the SQL statement `add_handlers`.

use relaybus::store::{ERASED_HEADERS, lane_of};
use relaybus::{clock::Timestamp, event::EventId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::encoding::args::{
    Binds, Time, claims_column, decode_id, encode_ids, key_hash,
};
use crate::postgres::sql::Sql;
use crate::statements::Statement;

/// Adds a delivery for `handler` to each of `events` that never had one, unless its payload is erased. Returns their number.
pub(super) async fn deliver(
    sql: &Sql,
    connection: &mut SessionConnection,
    events: &[EventId],
    handler: i16,
    now: Timestamp,
) -> sqlx::Result<usize> {
    let locked: Vec<PgRow> = lock_intact(sql, connection, events).await?;
    add(&sql.add_handlers, connection, &locked, handler, 0, now).await
}

/// Locks the events, and returns the rows of those whose payloads are not erased.
pub(super) async fn lock_intact(
    sql: &Sql,
    connection: &mut SessionConnection,
    events: &[EventId],
) -> sqlx::Result<Vec<PgRow>> {
    let mut intact: Vec<PgRow> = Vec::new();
    if !events.is_empty() {
        let binds = Binds::default().bind("ids", encode_ids(events.iter()));
        for row in connection.rows(&sql.lock_events, binds).await? {
            if row.try_get::<Option<&str>, _>("headers")? != Some(ERASED_HEADERS) {
                intact.push(row);
            }
        }
    }
    Ok(intact)
}

/// Runs a variant of `add_handlers` on the `locked` events. The deliveries' version numbers begin at `claims`.
pub(super) async fn add(
    statement: &Statement,
    connection: &mut SessionConnection,
    locked: &[PgRow],
    handler: i16,
    claims: i64,
    now: Timestamp,
) -> sqlx::Result<usize> {
    if locked.is_empty() {
        return Ok(0);
    }
    let (mut ids, mut sequences, mut keys) = (Vec::new(), Vec::new(), Vec::new());
    let (mut lanes, mut due_times) = (Vec::new(), Vec::new());
    for row in locked {
        let id: Vec<u8> = row.try_get("id")?;
        let sequence: Option<i64> = row.try_get("sequence")?;
        let key: Option<&str> = row.try_get("key")?;
        let delayed_until: Option<Time> = row.try_get_unchecked("due_at")?;
        let text = decode_id(&id).unwrap_or_default();
        lanes.push(i16::from(lane_of(key.unwrap_or(&text))));
        keys.push(sequence.and(key).map(key_hash));
        due_times.push(delayed_until.unwrap_or(now.into()));
        sequences.push(sequence);
        ids.push(id);
    }
    let handlers: Vec<i16> = vec![handler; ids.len()];
    let binds = Binds::default()
        .bind("ids", ids)
        .bind("handlers", handlers)
        .bind("sequences", sequences)
        .bind("key_numbers", keys)
        .bind("lanes", lanes)
        .bind("due_times", due_times)
        .bind("due", None::<Time>)
        .bind("now", Time::from(now))
        .bind("claims", claims_column(claims));
    Ok(connection.rows(statement, binds).await?.len())
}
