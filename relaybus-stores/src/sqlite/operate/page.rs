//! Paged admin lists of deliveries. Each page continues an index scan where the previous page ended.

use relaybus::store::operate::{COUNTED, DeadRange, Delivery, Listing, Page};
use relaybus::{Result, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use super::cursor::{PageCursor, page_of, rows_for};
use super::dead::range_binds;
use super::rows::delivery;
use crate::sqlite::encoding::args::{Binds, integer};

pub(super) async fn page(
    store: &Operator,
    listing: &Listing,
    after: Option<&str>,
    limit: usize,
) -> Result<Page<Delivery>> {
    let list = match listing {
        Listing::Unfinished(_) => "u",
        Listing::Key(..) => "k",
        Listing::Failing(_) => "f",
        Listing::Parked(_) => "p",
        Listing::Dead(_) => "d",
        Listing::DeadInOrder(_) => "o",
        Listing::Unannounced(_) => "a",
    };
    let after = PageCursor::read(list, after)?;
    let (due_at, key, seq) = match &after {
        Some(after) => (after.at, after.key.as_str(), after.seq),
        None => (i64::MIN, "", i64::MIN),
    };
    let sql = &store.db.sql.operate;
    let of = |handler: &HandlerId| Binds::default().with("handler", handler.as_str());
    let (statement, binds) = match listing {
        Listing::Unfinished(handler) => (
            &sql.page_unfinished,
            of(handler).with("due_at", due_at).with("key", key),
        ),
        Listing::Key(handler, key) => (&sql.page_key, of(handler).with("key", key.as_str())),
        Listing::Failing(handler) => (&sql.page_failing, of(handler).with("due_at", due_at)),
        Listing::Parked(handler) => (&sql.page_parked, of(handler)),
        Listing::DeadInOrder(range) => (&sql.page_dead_in_order, range_binds(range, i32::MIN)),
        Listing::Unannounced(since) => {
            let (died_at, seq) = (due_at, seq).max((since.as_micros(), i64::MIN));
            let binds = Binds::default()
                .with("died_at", died_at)
                .with("handler", key);
            let binds = binds.with("seq", seq).with("limit", rows_for(limit));
            let mut rows = store
                .fetch(&sql.page_unannounced, binds, with_cursor)
                .await?;
            // Several handlers' dead letters of one event can have the same time.
            for (dead, cursor) in &mut rows {
                cursor.key = dead.id.handler().to_string();
            }
            return Ok(page_of(list, rows, limit));
        }
        Listing::Dead(range) => return page_by_error_group(store, list, range, after, limit).await,
    };
    let binds = binds.with("seq", seq).with("limit", rows_for(limit));
    let rows = store.fetch(statement, binds, with_cursor).await?;
    Ok(page_of(list, rows, limit))
}

/// Reads a page of dead letters with one query per error group. A single query for all groups would also have to scan
/// the dead letters outside the time range.
async fn page_by_error_group(
    store: &Operator,
    list: &str,
    range: &DeadRange,
    after: Option<PageCursor>,
    limit: usize,
) -> Result<Page<Delivery>> {
    let sql = &store.db.sql.operate;
    // Each error group normally adds at least one dead letter, so `limit` groups fill the page. Fetch two more groups.
    // One replaces the cursor's group, which the previous page may have exhausted. The other shows whether another page
    // follows.
    let wanted = limit.saturating_add(2);
    let first_group = after.as_ref().map_or(i32::MIN, |after| after.error_id);
    let binds = range_binds(range, first_group)
        .with("most", integer(COUNTED))
        .with("limit", integer(wanted));
    let read = |row: &SqliteRow| Ok((row.try_get(0)?, row.try_get(1)?));
    let error_groups: Vec<(i32, bool)> = store.fetch(&sql.dead_error_groups, binds, read).await?;
    let end = (range.died.end().as_micros(), i64::MAX);
    let mut rows = Vec::new();
    for &(error_id, _) in &error_groups {
        let begun = after.as_ref().filter(|after| after.error_id == error_id);
        let (died_at, seq) = begun.map_or(end, |after| end.min((after.at, after.seq)));
        let binds = Binds::default()
            .with("handler", range.handler.as_str())
            .with("error_id", error_id)
            .with("since", range.died.start().as_micros())
            .with("died_at", died_at)
            .with("seq", seq)
            .with("limit", rows_for(limit - rows.len()));
        rows.extend(store.fetch(&sql.page_dead, binds, with_cursor).await?);
        if rows.len() > limit {
            return Ok(page_of(list, rows, limit));
        }
    }
    let mut page = page_of(list, rows, limit);
    if let Some(&(error_id, is_cut)) = error_groups.last()
        && (is_cut || error_groups.len() == wanted)
    {
        let after_group = PageCursor {
            error_id,
            at: i64::MIN,
            ..PageCursor::default()
        };
        page.next = Some(after_group.text(list));
    }
    Ok(page)
}

fn with_cursor(row: &SqliteRow) -> sqlx::Result<(Delivery, PageCursor)> {
    let delivery = delivery(row)?;
    let follows: bool = row.try_get("follows")?;
    let cursor = PageCursor {
        error_id: delivery.error_id.map_or(0, |error_id| error_id.0),
        at: delivery.died_at.unwrap_or(delivery.due_at).as_micros(),
        seq: delivery.position,
        key: if follows {
            row.try_get("key")?
        } else {
            String::new()
        },
    };
    Ok((delivery, cursor))
}
