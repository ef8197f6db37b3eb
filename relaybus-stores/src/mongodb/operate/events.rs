//! Admin queries for events: by id, by id prefix, or newest first.

use mongodb::bson::{Bson, Document, doc};
use relaybus::Result;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::operate::{
    EventSearch, KEY_WINDOW, Page, StoredEvent, invalid_cursor, largest_body,
};

use super::Operator;
use super::cursor::IndexRange;
use crate::ids::{uuid_bytes, uuid_text};
use crate::mongodb::connection::commands::{id_parts, rows};
use crate::mongodb::encoding::documents::{Row, event_id, long, number_at};

/// The number of `char::MAX` characters that are appended to a prefix to form the upper bound of a prefix search. No
/// event id is this long, so every id that starts with the prefix sorts below the bound.
const MAX_ID_LENGTH: usize = 257;

impl Operator {
    pub(super) async fn read_events(
        &self,
        search: EventSearch<'_>,
        limit: usize,
    ) -> Result<Page<StoredEvent>> {
        let mut commands = self.admin_commands();
        let (mut found, next) = match search {
            EventSearch::Ids(ids) => {
                let of_part = |part: Vec<Bson>| {
                    let query = self.db.connections.query(doc! { "_id": { "$in": part } });
                    query.then(without_large_bodies(limit))
                };
                let parts = id_parts(ids.iter().map(event_id).collect());
                (
                    rows(
                        commands
                            .fetch(parts.into_iter().map(of_part).collect())
                            .await?,
                    )?,
                    None,
                )
            }
            EventSearch::Prefix(prefix) => {
                let first = |ids| {
                    self.db
                        .connections
                        .query(doc! { "_id": ids })
                        .top(limit.max(1), doc! { "_id": 1 })
                        .then(without_large_bodies(limit))
                };
                let queries = beginning_with(prefix).into_iter().map(first).collect();
                (rows(commands.fetch(queries).await?)?, None)
            }
            EventSearch::Newest(after) => {
                let newest = IndexRange {
                    index: "age",
                    filter: doc! { "at": { "$gte": i64::MIN } },
                    order: &["at", "n"],
                    direction: -1,
                };
                let page = self
                    .page_of(vec![newest], without_large_bodies(limit), after, limit)
                    .await?;
                (page.items, page.next)
            }
        };
        let items = found
            .iter_mut()
            .filter_map(stored_event)
            .take(limit)
            .collect();
        Ok(Page { items, next })
    }

    /// The cursor is the time and position of the window's last event. Two events can share those, so a window includes all
    /// that do.
    pub(super) async fn read_ids_of_key(
        &self,
        key: &OrderingKey,
        after: Option<&str>,
    ) -> Result<Page<EventId>> {
        let mut filter = doc! { "at": { "$gte": i64::MIN } };
        if let Some(text) = after {
            let parsed = text
                .split_once('_')
                .and_then(|(at, n)| at.parse::<i64>().ok().zip(n.parse::<i64>().ok()));
            let (at, n) = parsed.ok_or_else(|| invalid_cursor(text))?;
            filter = doc! { "at": { "$lte": at }, "$nor": [{ "at": at, "n": { "$gte": n } }] };
        }
        let newest_first = |filter: Document| {
            self.db
                .connections
                .query(filter)
                .then(doc! { "$sort": { "at": -1, "n": -1 } })
        };
        let mut commands = self.admin_commands();
        let last = newest_first(filter.clone())
            .then(doc! { "$project": { "_id": 0, "at": 1, "n": 1 } })
            .then(doc! { "$skip": long(KEY_WINDOW - 1) })
            .then(doc! { "$limit": 1 });
        let last = commands.fetch_hinted("age", last).await?.pop();
        let last: Option<(i64, i64)> =
            last.and_then(|one| number_at(&one, "at").zip(number_at(&one, "n")));
        let mut conditions = vec![
            filter,
            doc! { "$or": [{ "k": key.as_str() }, { "ko": key.as_str() }] },
        ];
        conditions.extend(last.map(
            |(at, n)| doc! { "at": { "$gte": at }, "$nor": [{ "at": at, "n": { "$lt": n } }] },
        ));
        let of_key =
            newest_first(doc! { "$and": conditions }).then(doc! { "$project": { "_id": 1 } });
        let found = rows(commands.fetch_hinted("age", of_key).await?)?;
        Ok(Page {
            items: found.into_iter().filter_map(|row| row.event_id).collect(),
            next: last.map(|(at, n)| format!("{at}_{n}")),
        })
    }
}

/// Returns the stage that leaves out the bodies that a query for `limit` events must not include.
pub(super) fn without_large_bodies(limit: usize) -> Document {
    let bytes = |field: &str| doc! { "$binarySize": { "$cond": [{ "$eq": [{ "$type": field }, "string"] }, field, ""] } };
    let is_large = doc! { "$gt": [{ "$add": [bytes("$p"), bytes("$hd")] }, largest_body(limit)] };
    doc! { "$set": { "p": { "$cond": [&is_large, "", "$p"] }, "hd": { "$cond": [&is_large, "$$REMOVE", "$hd"] } } }
}

/// Returns the `_id` ranges of the events whose id starts with `prefix`: one for string ids, and one for binary UUIDs
/// if a UUID can start with that prefix.
fn beginning_with(prefix: &str) -> Vec<Document> {
    let end = prefix.to_owned() + &char::MAX.to_string().repeat(MAX_ID_LENGTH);
    let mut ranges = vec![doc! { "$gte": prefix, "$lt": end }];
    let filled = |byte| {
        let text = prefix.to_owned() + uuid_text(&[byte; 16]).get(prefix.len()..)?;
        uuid_bytes(&text).map(|_| event_id(&EventId::stored(text)))
    };
    if let Some((first, last)) = filled(0).zip(filled(u8::MAX)) {
        ranges.push(doc! { "$gte": first, "$lte": last });
    }
    ranges
}

/// Moves the event and its list of handlers out of a row. Returns `None` if the row holds no complete event.
pub(super) fn stored_event(row: &mut Row) -> Option<StoredEvent> {
    Some(StoredEvent {
        envelope: row.take_event()?,
        stored_at: row.stored_at?,
        handlers: std::mem::take(&mut row.handlers),
        removed: std::mem::take(&mut row.removed),
        handed_over: std::mem::take(&mut row.handed_over),
    })
}
