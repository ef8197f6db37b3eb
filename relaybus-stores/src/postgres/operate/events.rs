//! Finds events by id or by id prefix, and lists the newest events. That list is sorted by id, because the ids that a
//! bus generates increase over time.

use relaybus::Result;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::operate::{
    COUNTED, EventSearch, KEY_MATCHES, KEY_WINDOW, Page, StoredEvent, invalid_cursor, largest_body,
};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::{Operator, rows};
use crate::ids::ranges_of;
use crate::postgres::encoding::args::{Binds, bigint, decode_id, encode_ids};
use crate::postgres::encoding::event_columns::envelope;

/// An upper bound that sorts after every stored event id.
const END: [u8; 17] = [0xff; 17];

pub(super) async fn search(
    store: &Operator,
    search: EventSearch<'_>,
    limit: usize,
) -> Result<Page<StoredEvent>> {
    let (statement, binds) = match search {
        EventSearch::Ids(ids) => {
            let binds = Binds::default().bind("ids", encode_ids(ids.iter()));
            (&store.db.sql.events_by_id, binds)
        }
        EventSearch::Prefix(prefix) => (&store.db.sql.events_between, prefix_binds(prefix)),
        EventSearch::Newest(after) => {
            let before = upper_bound(after)?;
            (
                &store.db.sql.events_before,
                Binds::default().bind("before", before),
            )
        }
    };
    let (limit, is_paged) = (limit.max(1), matches!(search, EventSearch::Newest(_)));
    let binds = binds
        .bind("limit", bigint(limit.saturating_add(usize::from(is_paged))))
        .bind("largest_body", largest_body(limit));
    let found = store
        .query("read events", statement, binds)
        .fetch(read)
        .await?;
    let Page { items, next } = Page::of(found, limit, |id| encode_cursor(id));
    let items = items.into_iter().flatten().collect();
    Ok(Page { items, next })
}

pub(super) async fn ids_of_key(
    store: &Operator,
    key: &OrderingKey,
    after: Option<&str>,
) -> Result<Page<EventId>> {
    let binds = Binds::default()
        .bind("before", upper_bound(after)?)
        .bind("window", bigint(KEY_WINDOW))
        .bind("key", key.as_str())
        .bind("limit", bigint(KEY_MATCHES));
    let read = |row: &PgRow| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
    let query = store.query("scan the events of a key", &store.db.sql.ids_of_key, binds);
    let found: Vec<(Vec<u8>, bool, bool)> = query.fetch(read).await?;
    let of_key = found.iter().filter(|(_, has_key, _)| *has_key);
    Ok(Page {
        items: of_key
            .filter_map(|(id, ..)| decode_id(id))
            .map(EventId::stored)
            .collect(),
        next: found
            .last()
            .filter(|(.., is_last)| *is_last || found.len() == KEY_MATCHES)
            .map(|(id, ..)| encode_cursor(id)),
    })
}

fn upper_bound(cursor: Option<&str>) -> Result<Vec<u8>> {
    match cursor {
        Some(text) => decode_cursor(text).ok_or_else(|| invalid_cursor(text)),
        None => Ok(END.to_vec()),
    }
}

/// Decodes a row into the event and its stored id. The event is `None` if another program wrote a row that cannot be
/// decoded.
fn read(row: &PgRow) -> sqlx::Result<(Option<StoredEvent>, Vec<u8>)> {
    let list = |column: &str| rows::handlers(row, column);
    let (handlers, removed, handed_over) =
        (list("handlers")?, list("removed")?, list("handed_over")?);
    let event = envelope(row, 0).map(|(envelope, stored_at)| StoredEvent {
        envelope,
        stored_at,
        handlers,
        removed,
        handed_over,
    });
    Ok((event.ok(), row.try_get("id")?))
}

fn prefix_binds(prefix: &str) -> Binds {
    let (firsts, lasts, uuids): (Vec<_>, Vec<_>, Vec<_>) = ranges_of(prefix).into_iter().collect();
    Binds::default()
        .bind("firsts", firsts)
        .bind("lasts", lasts)
        .bind("uuids", uuids)
        .bind("counted", bigint(COUNTED))
}

pub(super) fn encode_cursor(id: &[u8]) -> String {
    format!("e_{}", hex::encode(id))
}

pub(super) fn decode_cursor(cursor: &str) -> Option<Vec<u8>> {
    hex::decode(cursor.strip_prefix("e_")?).ok()
}
