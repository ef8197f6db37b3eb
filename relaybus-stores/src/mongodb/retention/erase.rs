//! Erases the payloads of finished events.
//!
//! Invariant: an event with a pending or processing delivery keeps its payload.
//!
//! An event can gain a delivery between the read of its deliveries and the update that erases it. Adding a delivery
//! lengthens the event's list of handlers, and reassigning one increments its hand-over counter. The update skips the
//! event if either value differs from what was read.
//!
//! A concurrent requeue changes neither value. If the request also erases events that have dead letters (`keeps_dead`
//! is `false`), a dead letter that is requeued meanwhile can therefore lose its payload. The result is the same as for
//! a requeue just after the erasure.

use std::collections::HashSet;

use mongodb::bson::doc;
use relaybus::Result;
use relaybus::event::EventId;
use relaybus::store::operate::Page;
use relaybus::store::{ERASED_HEADERS, ERASED_PAYLOAD, EraseRequest};

use super::Retention;
use super::purge::{separate_ids, unchanged};
use crate::mongodb::connection::commands::{Query, rows};
use crate::mongodb::encoding::documents::{Row, event_id};

const ERASING: &str = "erase payloads";
/// The number of events that are examined per page when listing those whose payload has not been erased.
const PAGE: usize = 2_000;

impl Retention {
    pub(crate) async fn erase(&self, request: &EraseRequest<'_>) -> Result<u64> {
        let mut commands = self.db.connections.commands(ERASING);
        let needs_payload =
            |row: &Row| row.bucket.is_some() || (request.keeps_dead && row.died_at.is_some());
        let mut events = commands
            .row_states(request.events.iter().map(event_id).collect())
            .await?;
        events.retain(|event| !needs_payload(event));
        let separate = commands
            .row_states(events.iter().flat_map(separate_ids).collect())
            .await?;
        let needed: HashSet<Option<EventId>> = separate
            .into_iter()
            .filter(needs_payload)
            .map(|row| row.event_id)
            .collect();
        events.retain(|event| !needed.contains(&event.event_id));
        let changes = unchanged(events).map(|mut filter| {
            filter.extend(doc! { "l": null, "hd": { "$ne": ERASED_HEADERS } });
            let erase = doc! { "$set": { "p": ERASED_PAYLOAD, "hd": ERASED_HEADERS }, "$unset": { "q": 1, "tn": 1 } };
            (filter, erase)
        });
        Ok(commands.update(changes.collect()).await? as u64)
    }

    /// Returns a page of the ids of events that have had a delivery and are not erased, oldest first. The cursor `after` holds the
    /// storage time and the position of the last event examined.
    pub(crate) async fn unerased_page(&self, after: Option<&str>) -> Result<Page<EventId>> {
        let cursor = after.and_then(|text| {
            let (at, position) = text.split_once(' ')?;
            at.parse::<i64>().ok().zip(position.parse::<i64>().ok())
        });
        let (at, position) = cursor.unwrap_or((i64::MIN, i64::MIN));
        let filter =
            doc! { "at": { "$gte": at }, "$nor": [{ "at": at, "n": { "$lte": position } }] };
        let query = Query::outbox(filter).top(PAGE, doc! { "at": 1, "n": 1 });
        let fields = doc! { "at": 1, "n": 1, "erased": { "$or": [{ "$eq": ["$hd", { "$literal": ERASED_HEADERS }] }, { "$eq": ["$hs", []] }] } };
        let projected = query.then(doc! { "$project": fields });
        let found = self
            .db
            .connections
            .commands(ERASING)
            .fetch(vec![projected])
            .await?;
        let erased: Vec<bool> = found
            .iter()
            .map(|event| event.get_bool("erased").unwrap_or(false))
            .collect();
        let events = rows(found)?;
        let last = events.get(PAGE - 1);
        let next =
            last.and_then(|row| Some(format!("{} {}", row.stored_at?.as_micros(), row.position)));
        let unerased = events
            .into_iter()
            .zip(erased)
            .filter(|(_, is_erased)| !is_erased);
        let items = unerased.filter_map(|(row, _)| row.event_id).collect();
        Ok(Page { items, next })
    }
}
