//! Admin queries for events: by id, by id prefix, or newest first.

use mongodb::bson::{Document, RawDocumentBuf, doc};
use relaybus::Result;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::operate::{
    EventSearch, KEY_MATCHES, KEY_WINDOW, Page, StoredEvent, invalid_cursor, largest_body,
};

use super::Operator;
use super::cursor::IndexRange;
use crate::ids::{uuid_bytes, uuid_text};
use crate::mongodb::connection::commands::{Query, id_parts, rows};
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
        let page = |mut found: Vec<Row>, next: Option<String>| {
            let events = found.iter_mut().filter_map(stored_event);
            let items = events.take(limit).collect();
            Page { items, next }
        };
        let of_ids = |ids: Document| Query::outbox(doc! { "_id": ids });
        let shape: Document = without_large_bodies(limit);
        let queries: Vec<Query> = match search {
            EventSearch::Ids(ids) => {
                let parts = id_parts(ids.iter().map(event_id).collect()).into_iter();
                parts.map(|part| of_ids(doc! { "$in": part })).collect()
            }
            EventSearch::Prefix(prefix) => {
                let first = |ids| of_ids(ids).top(limit.max(1), doc! { "_id": 1 });
                beginning_with(prefix).into_iter().map(first).collect()
            }
            EventSearch::Newest(after) => {
                let newest = IndexRange {
                    index: "age",
                    filter: doc! { "at": { "$gte": i64::MIN } },
                    order: &["at", "n"],
                    direction: -1,
                };
                let Page { items, next } = self.page_of(vec![newest], shape, after, limit).await?;
                return Ok(page(items, next));
            }
        };
        let shaped = queries.into_iter().map(|query| query.then(shape.clone()));
        let found = self.admin_commands().fetch(shaped.collect()).await?;
        Ok(page(rows(found)?, None))
    }

    /// The cursor is the time and position of the window's last event. Two events can share those, so a window includes all
    /// that do.
    pub(super) async fn read_ids_of_key(
        &self,
        key: &OrderingKey,
        after: Option<&str>,
    ) -> Result<Page<EventId>> {
        // A cursor within a window also holds the window's end, so that the end is searched once.
        let (start, end) = after
            .and_then(|text| text.split_once('.'))
            .map_or((after, None), |(start, end)| (Some(start), Some(end)));
        let parse = |text: &str| {
            let parsed = text
                .split_once('_')
                .and_then(|(at, n)| at.parse::<i64>().ok().zip(n.parse::<i64>().ok()));
            parsed.ok_or_else(|| invalid_cursor(text))
        };
        let mut filter = doc! { "at": { "$gte": i64::MIN } };
        if let Some((at, n)) = start.map(parse).transpose()? {
            filter = doc! { "at": { "$lte": at }, "$nor": [{ "at": at, "n": { "$gte": n } }] };
        }
        let newest_first =
            |filter: Document| Query::outbox(filter).then(doc! { "$sort": { "at": -1, "n": -1 } });
        let mut commands = self.admin_commands();
        let last = newest_first(filter.clone())
            .then(doc! { "$project": { "_id": 0, "at": 1, "n": 1 } })
            .then(doc! { "$skip": long(KEY_WINDOW - 1) })
            .then(doc! { "$limit": 1 });
        let position = |one: &RawDocumentBuf| number_at(one, "at").zip(number_at(one, "n"));
        let last: Option<(i64, i64)> = match end {
            Some("") => None,
            Some(text) => Some(parse(text)?),
            None => commands
                .fetch_hinted("age", last)
                .await?
                .last()
                .and_then(position),
        };
        let mut conditions = vec![
            filter,
            doc! { "$or": [{ "k": key.as_str() }, { "ko": key.as_str() }] },
        ];
        conditions.extend(last.map(
            |(at, n)| doc! { "at": { "$gte": at }, "$nor": [{ "at": at, "n": { "$lt": n } }] },
        ));
        let of_key = newest_first(doc! { "$and": conditions })
            .then(doc! { "$limit": long(KEY_MATCHES) })
            .then(doc! { "$project": { "at": 1, "n": 1 } });
        let found: Vec<RawDocumentBuf> = commands.fetch_hinted("age", of_key).await?;
        let mut next: Option<String> = last.map(|(at, n)| format!("{at}_{n}"));
        if let Some((at, n)) = found.get(KEY_MATCHES - 1).and_then(position) {
            next = Some(format!("{at}_{n}.{}", next.unwrap_or_default()));
        }
        Ok(Page {
            items: rows(found)?
                .into_iter()
                .filter_map(|row| row.event_id)
                .collect(),
            next,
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
