//! Finds events by id or by id prefix, and lists the newest events. That list is sorted by id, because the ids that a
//! bus generates increase over time.

use relaybus::Result;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::operate::{
    COUNTED, EventSearch, KEY_WINDOW, Page, StoredEvent, invalid_cursor, largest_body,
};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::{Operator, rows};
use crate::ids::uuid_bytes;
use crate::postgres::connection::admin_query::AdminQuery;
use crate::postgres::encoding::args::{Binds, decode_id, encode_id};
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
            let ids: Vec<_> = ids.iter().map(|id| encode_id(id.as_str())).collect();
            (
                &store.db.sql.events_by_id,
                Binds::default().bind("ids", ids),
            )
        }
        EventSearch::Prefix(prefix) => (&store.db.sql.events_between, ranges_of(prefix)),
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
        .bind(
            "limit",
            rows::bigint(limit.saturating_add(usize::from(is_paged))),
        )
        .bind("largest_body", largest_body(limit));
    let found = AdminQuery::new("read events", statement, binds)
        .fetch(&store.db.connections, read)
        .await?;
    let has_more = found.len() > limit;
    let last = found.get(limit - 1).filter(|_| has_more);
    Ok(Page {
        next: last.map(|(id, _)| encode_cursor(id)),
        items: found
            .into_iter()
            .take(limit)
            .filter_map(|row| row.1)
            .collect(),
    })
}

pub(super) async fn ids_of_key(
    store: &Operator,
    key: &OrderingKey,
    after: Option<&str>,
) -> Result<Page<EventId>> {
    let binds = Binds::default()
        .bind("before", upper_bound(after)?)
        .bind("window", rows::bigint(KEY_WINDOW))
        .bind("key", key.as_str());
    let read = |row: &PgRow| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
    let query = AdminQuery::new("scan the events of a key", &store.db.sql.ids_of_key, binds);
    let found: Vec<(Vec<u8>, bool, bool)> = query.fetch(&store.db.connections, read).await?;
    let of_key = found.iter().filter(|(_, has_key, _)| *has_key);
    Ok(Page {
        items: of_key
            .filter_map(|(id, ..)| decode_id(id))
            .map(EventId::stored)
            .collect(),
        next: found
            .last()
            .filter(|(.., is_last)| *is_last)
            .map(|(id, ..)| encode_cursor(id)),
    })
}

fn upper_bound(cursor: Option<&str>) -> Result<Vec<u8>> {
    match cursor {
        Some(text) => decode_cursor(text).ok_or_else(|| invalid_cursor(text)),
        None => Ok(END.to_vec()),
    }
}

/// Decodes a row into the stored id and the event. The event is `None` if another program wrote a row that cannot be
/// decoded.
fn read(row: &PgRow) -> sqlx::Result<(Vec<u8>, Option<StoredEvent>)> {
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
    Ok((row.try_get("id")?, event.ok()))
}

/// Binds the ranges of stored ids that can start with `prefix`. There is one range for each encoding in `crate::ids`: a
/// UUID, text after one zero byte, and text after two zero bytes.
fn ranges_of(prefix: &str) -> Binds {
    let filled = |rest: &str| uuid_bytes(&format!("{prefix}{}", rest.get(prefix.len()..)?));
    let first = filled("00000000-0000-0000-0000-000000000000");
    let uuids = first.zip(filled("ffffffff-ffff-ffff-ffff-ffffffffffff"));
    let uuids = uuids.map(|(first, last)| (first.to_vec(), last.to_vec(), true));
    let texts = |zeros: &[u8]| {
        let first = [zeros, prefix.as_bytes()].concat();
        let last = [&first[..], &[0xff]].concat();
        (first, last, false)
    };
    let padded = (!prefix.is_empty()).then(|| texts(&[0, 0]));
    // Skip this range if the prefix starts with a NUL character, which no id contains. The range would begin with two
    // zero bytes, and would wrongly match the ids that are stored in the padded encoding.
    let plain = (!prefix.starts_with('\0')).then(|| texts(&[0]));
    let (firsts, lasts, uuids): (Vec<_>, Vec<_>, Vec<_>) =
        [uuids, plain, padded].into_iter().flatten().collect();
    Binds::default()
        .bind("firsts", firsts)
        .bind("lasts", lasts)
        .bind("uuids", uuids)
        .bind("counted", rows::bigint(COUNTED))
}

pub(super) fn encode_cursor(id: &[u8]) -> String {
    format!("e_{}", hex::encode(id))
}

pub(super) fn decode_cursor(cursor: &str) -> Option<Vec<u8>> {
    hex::decode(cursor.strip_prefix("e_")?).ok()
}
