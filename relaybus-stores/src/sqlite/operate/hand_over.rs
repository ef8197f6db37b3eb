//! Reassigns the deliveries of one handler to another, inside one transaction of an admin action.
//!
//! One transaction moves a limited number of deliveries. Heads count toward that limit first, and followers get only
//! what remains, so each key moves starting with its earliest delivery. Dead letters move last. The exception is a dead
//! letter that parks its key, which moves together with the marker row that keeps its place in the key's order (see
//! `parked`).

use relaybus::registry::HandlerId;
use sqlx::Row;
use sqlx::sqlite::SqliteConnection;

use super::Operator;
use crate::sqlite::connection::call::{Call, changes, first_row, last_rows, run};
use crate::sqlite::encoding::args::{Binds, integer};

/// The position of the final `DELETE` in the SQL scripts that reassign followers and dead letters to another handler
/// (`hand_over_followers` and `hand_over_dead`). Its row count is the number of reassigned deliveries.
const DELETE_FOLLOWERS: usize = 4;
const DELETE_DEAD: usize = 2;

/// Reassigns up to `limit` deliveries from the handler `from` to `to`, and returns how many. Returns `None` and changes
/// nothing while a session still runs `from`.
pub(super) async fn hand_over(
    store: &Operator,
    connection: &mut SqliteConnection,
    from: &HandlerId,
    to: &HandlerId,
    limit: u64,
) -> sqlx::Result<Option<u64>> {
    // The SQL deletes the deliveries of `from`, and copies only those whose event has had no delivery for `to`. If the
    // two handlers are the same, it would delete all of them and copy none.
    if from == to {
        return Ok(Some(0));
    }
    let sql = &store.db.sql.operate;
    let of_handler = Binds::default().with("from", from.as_str());
    let sessions = Call::new(&sql.sessions_of_handler, of_handler);
    if first_row(&run(connection, sessions).await?).is_some() {
        return Ok(None);
    }
    let up_to = |limit: u64| {
        Binds::default()
            .with("from", from.as_str())
            .with("limit", integer(limit))
    };
    let call = |statement, limit| Call::new(statement, up_to(limit).with("to", to.as_str()));
    let counted = run(connection, Call::new(&sql.count_heads, up_to(limit))).await?;
    let heads: u64 = first_row(&counted).map_or(Ok(0), |row| row.try_get(0))?;
    // Move the followers (the deliveries behind each key's head) first. `hand_over_followers` finds them through their
    // heads, so the heads must still belong to `from`.
    let followers = run(connection, call(&sql.hand_over_followers, limit - heads)).await?;
    let moved = run(connection, call(&sql.hand_over_heads, heads)).await?;
    let mut headless = Vec::new();
    for row in last_rows(&moved) {
        let key: Option<&str> = row.try_get(0)?;
        headless.extend(key.map(|key| (from.as_str(), key)));
    }
    for promotion in store.sessions.reorder_calls(&headless) {
        run(connection, promotion).await?;
    }
    let pending = heads + changes(&followers, DELETE_FOLLOWERS);
    let dead = run(connection, call(&sql.hand_over_dead, limit - pending)).await?;
    Ok(Some(pending + changes(&dead, DELETE_DEAD)))
}
