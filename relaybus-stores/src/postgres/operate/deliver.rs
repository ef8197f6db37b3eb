//! Creates deliveries of stored events for a handler that never had them. A publish does the same when its event is
//! already stored (`append/add_handlers`), so both use the SQL statement `add_handlers`.

use relaybus::store::{ERASED_HEADERS, lane_of};
use relaybus::{clock::Timestamp, event::EventId};
use sqlx::Row;

use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::encoding::args::{
    Binds, Time, claims_column, decode_id, encode_ids, key_hash,
};
use crate::postgres::sql::Sql;

/// Adds a delivery for `handler` to each of `events`, except those whose payloads are erased. Their version numbers
/// begin at `claims`. Returns the number of added deliveries.
pub(super) async fn deliver(
    sql: &Sql,
    connection: &mut SessionConnection,
    events: &[EventId],
    handler: i16,
    claims: i64,
    now: Timestamp,
) -> sqlx::Result<usize> {
    if events.is_empty() {
        return Ok(0);
    }
    let found = Binds::default().bind("ids", encode_ids(events.iter()));
    let (mut ids, mut sequences, mut keys) = (Vec::new(), Vec::new(), Vec::new());
    let (mut lanes, mut due_times) = (Vec::new(), Vec::new());
    for row in connection.rows(&sql.lock_events, found).await? {
        if row.try_get::<Option<&str>, _>("headers")? == Some(ERASED_HEADERS) {
            continue;
        }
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
    Ok(connection.rows(&sql.add_handlers, binds).await?.len())
}
