//! Admin queries for events: by id, by id prefix, or newest first.

use mongodb::bson::{Bson, Document, doc};
use relaybus::Result;
use relaybus::event::EventId;
use relaybus::store::operate::{EventSearch, Page, StoredEvent, largest_body};

use super::Operator;
use super::cursor::IndexRange;
use crate::ids::{uuid_bytes, uuid_text};
use crate::mongodb::connection::commands::{id_parts, rows};
use crate::mongodb::encoding::documents::{Row, event_id};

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
    })
}
