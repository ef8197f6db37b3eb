//! Handles a clock that jumps backwards, so that deliveries that should be due do not wait for the clock to catch up.
//!
//! A delivery that was stored before the jump, or by a publisher that has not noticed the jump yet, has a due time in
//! the future. Each sweep detects this by comparing the clock with the newest event's timestamp and with the session's
//! own earlier clock readings. If either is in the future, the session makes the unclaimed deliveries in its own
//! buckets due now, unless they were delayed on purpose.
//!
//! If the session was running during the jump, it makes two more kinds of delivery due now: deliveries that wait for a
//! retry, and delayed deliveries that were already due before the jump. Other delayed deliveries keep their due time.

use std::time::Duration;

use mongodb::bson::{Bson, doc};
use relaybus::{Result, clock::Timestamp};

use crate::mongodb::connection::commands::{Query, rows};
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::dispatch::lease::session::MongoSession;
use crate::mongodb::encoding::documents::{PARKED, id_of};

/// A backward clock jump of at most this size is ignored: due times that it has put in the future are not reset, and
/// those deliveries wait until the clock catches up.
pub(super) const JUMP_TOLERANCE: Duration = Duration::from_millis(500);
/// The maximum number of due times that one dispatch cycle resets per handler after the clock has jumped back. It
/// applies separately to deliveries with and without a key.
const MAX_CORRECTED: usize = 2_000;

impl Sessions {
    /// Resets due times that are in the future because the clock jumped backwards, and returns whether it changed any.
    /// `ahead` is the storage time of the newest event, if that is in the future.
    pub(super) async fn handle_clock_jump(
        &self,
        session: &mut MongoSession,
        ahead: Option<Timestamp>,
        now: Timestamp,
    ) -> Result<bool> {
        let latest = ahead.unwrap_or(now).max(session.clock.latest);
        if latest <= now.after(JUMP_TOLERANCE) {
            return Ok(false);
        }
        let mut commands = self.commands(session, "adjust due times after a clock jump");
        let mut changes = Vec::new();
        for due in ["u", "d"] {
            let queries = waiting(session, due, latest, now);
            let found = rows(commands.fetch(queries).await?)?;
            changes.extend(found.into_iter().map(|row| {
                (
                    doc! { "_id": row.id, due: row.due },
                    doc! { "$set": { due: now.as_micros() } },
                )
            }));
        }
        let corrected = commands.update(changes).await?;
        if corrected < MAX_CORRECTED {
            session.clock.last = now;
        }
        Ok(corrected > 0)
    }
}

pub(super) fn newest_future_event(now: Timestamp) -> Query {
    Query::outbox(doc! { "at": { "$gt": now.after(JUMP_TOLERANCE).as_micros() } })
        .top(1, doc! { "at": -1 })
        .then(doc! { "$project": { "_id": 0, "is": "ahead", "at": 1 } })
}

fn waiting(session: &MongoSession, due: &str, latest: Timestamp, now: Timestamp) -> Vec<Query> {
    let waits = if session.clock.last > now.after(JUMP_TOLERANCE) {
        let was_due =
            doc! { "$expr": { "$lte": [format!("${due}"), session.clock.last.as_micros()] } };
        doc! { due: { "$gt": now.as_micros(), "$ne": PARKED }, "$or": [{ "y": null }, { "c": { "$gt": 0 } }, was_due] }
    } else {
        doc! { due: { "$gt": now.as_micros(), "$lte": latest.as_micros() }, "y": null }
    };
    let mut queries = Vec::new();
    for (id, handler) in &session.handlers {
        // Skip claimed deliveries: writing one would conflict with its handler's transaction.
        let held: Vec<Bson> = handler.held.leases().map(id_of).collect();
        let mut filter = doc! { "h": id.as_str(), "l": { "$in": handler.active_buckets() }, "_id": { "$nin": held } };
        filter.extend(waits.clone());
        let earliest = Query::outbox(filter).top(MAX_CORRECTED, doc! { due: 1 });
        queries.push(earliest.then(doc! { "$project": { due: 1 } }));
    }
    queries
}
