//! Admin queries that find events by id, by id prefix, or newest first.

use relaybus::store::operate::{
    COUNTED, EventSearch, KEY_MATCHES, KEY_WINDOW, Page, StoredEvent, largest_body,
};
use relaybus::{Result, event::EventId, event::OrderingKey};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use super::cursor::{PageCursor, page_of, rows_for};
use super::rows::stored_event;
use crate::ids::ranges_of;
use crate::sqlite::encoding::args::{Binds, decode_id, id_list, integer};

/// The prefix of the pagination cursors of the newest-first event list. It lets the list reject another list's cursor.
const NEWEST: &str = "e";

pub(super) async fn events(
    store: &Operator,
    search: EventSearch<'_>,
    limit: usize,
) -> Result<Page<StoredEvent>> {
    let items = match search {
        EventSearch::Ids(ids) => by_id(store, ids, limit).await?,
        EventSearch::Prefix(prefix) => by_prefix(store, prefix, limit).await?,
        EventSearch::Newest(after) => return newest(store, after, limit).await,
    };
    Ok(Page { items, next: None })
}

async fn by_id(store: &Operator, ids: &[EventId], limit: usize) -> Result<Vec<StoredEvent>> {
    let binds = Binds::default()
        .with("largest_body", i64::from(largest_body(limit)))
        .with("ids", id_list(ids.iter()))
        .with("limit", integer(limit));
    store
        .fetch(&store.db.sql.operate.events_by_id, binds, stored_event)
        .await
}

async fn by_prefix(store: &Operator, prefix: &str, limit: usize) -> Result<Vec<StoredEvent>> {
    let statement = &store.db.sql.operate.events_between;
    let mut events = Vec::new();
    for (low, high, uuids) in ranges_of(prefix) {
        let binds = Binds::default()
            .with("largest_body", i64::from(largest_body(limit)))
            .with("low", low)
            .with("high", high)
            .with("most", integer(limit).max(integer(COUNTED)))
            .with("uuids", uuids)
            .with("limit", integer(limit - events.len()));
        events.extend(store.fetch(statement, binds, stored_event).await?);
    }
    events.retain(|event| event.envelope.id.as_str().starts_with(prefix));
    Ok(events)
}

async fn newest(store: &Operator, after: Option<&str>, limit: usize) -> Result<Page<StoredEvent>> {
    let before = PageCursor::read(NEWEST, after)?.map_or(i64::MAX, |after| after.seq);
    let binds = Binds::default()
        .with("largest_body", i64::from(largest_body(limit)))
        .with("seq", before)
        .with("limit", rows_for(limit));
    let read = |row: &SqliteRow| {
        Ok((
            stored_event(row)?,
            PageCursor::of_event(row.try_get("seq")?),
        ))
    };
    let rows = store.fetch(&store.db.sql.operate.events_newest, binds, read);
    Ok(page_of(NEWEST, rows.await?, limit))
}

pub(super) async fn ids_of_key(
    store: &Operator,
    key: &OrderingKey,
    after: Option<&str>,
) -> Result<Page<EventId>> {
    let before = PageCursor::read(NEWEST, after)?.map_or(i64::MAX, |after| after.seq);
    let binds = Binds::default()
        .with("seq", before)
        .with("window", integer(KEY_WINDOW))
        .with("key", key.as_str())
        .with("limit", integer(KEY_MATCHES));
    let read = |row: &SqliteRow| Ok((decode_id(row.try_get(0)?), row.try_get(1)?, row.try_get(2)?));
    let found: Vec<(Option<String>, i64, bool)> = store
        .fetch(&store.db.sql.operate.ids_of_key, binds, read)
        .await?;
    Ok(Page {
        next: found
            .last()
            .filter(|(.., has_key)| !has_key || found.len() == KEY_MATCHES)
            .map(|(_, seq, _)| PageCursor::of_event(*seq).text(NEWEST)),
        items: found
            .into_iter()
            .filter_map(|(id, _, has_key)| id.filter(|_| has_key))
            .map(EventId::stored)
            .collect(),
    })
}
