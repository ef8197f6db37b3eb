//! Clocks that are set back: nothing that is due waits for one.
//!
//! What was stored before such a step, or by a publisher that has not noticed it yet, is due in the
//! future. Each sweep asks for the newest event. While that, or a time that the session has seen
//! itself, lies ahead, it makes due what has no delay, in its own buckets. A session that sees the
//! step does the same for retries and for what was due already. What was delayed stays so.

use std::time::Duration;

use mongodb::bson::{Bson, doc};
use relaybus::{Result, clock::Timestamp};

use crate::mongodb::connection::commands::{Query, rows};
use crate::mongodb::documents::{PARKED, id_of};
use crate::mongodb::inner::Inner;
use crate::mongodb::lease::session::MongoSession;

/// What is ahead by less is waited for.
pub(super) const SMALL_STEP: Duration = Duration::from_millis(500);
/// Deliveries of a handler, with and without a key, that one turn brings forward.
const MOST: usize = 2_000;

impl Inner {
    pub(super) fn stored_ahead(&self, now: Timestamp) -> Query<'_> {
        self.server
            .query(doc! { "at": { "$gt": now.after(SMALL_STEP).as_micros() } })
            .first(1, doc! { "at": -1 })
            .then(doc! { "$project": { "_id": 0, "is": "ahead", "at": 1 } })
    }

    /// Whether anything was brought forward.
    pub(super) async fn follow_the_clock(
        &self,
        session: &mut MongoSession,
        ahead: Option<Timestamp>,
        now: Timestamp,
    ) -> Result<bool> {
        let latest = ahead.unwrap_or(now).max(session.latest_now);
        if latest <= now.after(SMALL_STEP) {
            return Ok(false);
        }
        let mut commands = self
            .server
            .to("adjust due times after a clock jump")
            .within(session.limit());
        let mut changes = Vec::new();
        for due in ["u", "d"] {
            let queries = self.waiting(session, due, latest, now);
            let found = rows(commands.ask(queries).await?)?;
            changes.extend(found.into_iter().map(|row| {
                (
                    doc! { "_id": row.id, due: row.due },
                    doc! { "$set": { due: now.as_micros() } },
                )
            }));
        }
        let brought = commands.update(changes).await?;
        if brought < MOST {
            session.last_now = now;
        }
        Ok(brought > 0)
    }

    fn waiting(
        &self,
        session: &MongoSession,
        due: &str,
        latest: Timestamp,
        now: Timestamp,
    ) -> Vec<Query<'_>> {
        let waits = if session.last_now > now.after(SMALL_STEP) {
            let was_due =
                doc! { "$expr": { "$lte": [format!("${due}"), session.last_now.as_micros()] } };
            doc! { due: { "$gt": now.as_micros(), "$ne": PARKED }, "$or": [{ "y": null }, { "c": { "$gt": 0 } }, was_due] }
        } else {
            doc! { due: { "$gt": now.as_micros(), "$lte": latest.as_micros() }, "y": null }
        };
        let mut queries = Vec::new();
        for (id, handler) in &session.handlers {
            // A write to what is in hand would conflict with its handler's transaction.
            let held: Vec<Bson> = handler.held.leases().map(id_of).collect();
            let mut filter = doc! { "h": id.as_str(), "l": { "$in": handler.claimed() }, "_id": { "$nin": held } };
            filter.extend(waits.clone());
            queries.push(
                self.server
                    .query(filter)
                    .first(MOST, doc! { due: 1 })
                    .then(doc! { "$project": { due: 1 } }),
            );
        }
        queries
    }
}
