//! Keyset pagination of deliveries: each page continues in its index after the last row of the previous page.

use relaybus::store::operate::{Counting, Delivery, Listing, Page, invalid_cursor};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;

use super::dead::range_binds;
use super::{Operator, rows};
use crate::postgres::encoding::args::{Binds, Time, bigint, key_hash};
use crate::postgres::sql::Sql;
use crate::statements::Statement;

pub(super) async fn read(
    store: &Operator,
    listing: &Listing,
    after: Option<&str>,
    limit: usize,
) -> Result<Page<Delivery>> {
    let after = after.map(|text| PageCursor::parse(text).ok_or_else(|| invalid_cursor(text)));
    let (statement, binds) = statement(&store.db.sql, listing, after.transpose()?);
    let limit = limit.max(1);
    let binds = binds.bind("limit", bigint(limit.saturating_add(1)));
    let mut query = store.query("list deliveries", statement, binds);
    if matches!(listing, Listing::DeadInOrder(_)) {
        query = query.timeout_for(Counting::Exact);
    }
    let found = query.fetch(|row| {
        let delivery: Delivery = rows::delivery(row)?;
        let cursor = PageCursor {
            error_id: delivery.error_id.map_or(0, |id| id.0),
            at: delivery.died_at.unwrap_or(delivery.due_at),
            sequence: row.try_get("sequence")?,
            id: match listing {
                Listing::Parked(_) => row.try_get("key_number")?,
                _ => delivery.position,
            },
        };
        Ok((delivery, cursor))
    });
    Ok(Page::of(found.await?, limit, PageCursor::text))
}

fn statement<'s>(
    sql: &'s Sql,
    listing: &Listing,
    after: Option<PageCursor>,
) -> (&'s Statement, Binds) {
    let cursor = after.unwrap_or(PageCursor::START);
    let of = |handler: &HandlerId| Binds::default().bind("handler", handler.as_str());
    let bind_after =
        |binds: Binds, (at, id): (Timestamp, i64)| binds.bind("at", Time::from(at)).bind("id", id);
    let last = (cursor.at, cursor.id);
    match listing {
        Listing::Unfinished(handler) => (&sql.page_unfinished, bind_after(of(handler), last)),
        Listing::Failing(handler) => (&sql.page_failing, bind_after(of(handler), last)),
        Listing::Key(handler, key) => {
            let binds = of(handler).bind("key", key_hash(key.as_str()));
            (&sql.page_key, binds.bind("sequence", cursor.sequence))
        }
        Listing::Parked(handler) => {
            let binds = of(handler).bind("key", cursor.id);
            (&sql.page_parked, binds.bind("sequence", cursor.sequence))
        }
        Listing::Dead(range) => {
            let end = (*range.died.end(), i64::MAX);
            let last = after.map_or(end, |_| last.min(end));
            let binds = range_binds(range, cursor.error_id);
            (&sql.page_dead, bind_after(binds, last))
        }
        Listing::Unannounced(since) => {
            let last = last.max((*since, i64::MIN));
            (&sql.page_unannounced, bind_after(Binds::default(), last))
        }
        Listing::DeadInOrder(range) => {
            let binds = range_binds(range, i32::MIN).bind("sequence", cursor.sequence);
            (&sql.page_dead_in_order, binds.bind("id", cursor.id))
        }
    }
}

/// A pagination cursor: the sort values of the last delivery on a page. Each kind of listing sorts by some of these
/// columns. `error_id` is a dead letter's error fingerprint.
#[derive(Clone, Copy)]
struct PageCursor {
    error_id: i32,
    /// When the delivery was dead-lettered, or its due time if it is not a dead letter.
    at: Timestamp,
    sequence: i64,
    /// The id of the delivery, or the hash of its key among parked dead letters.
    id: i64,
}

impl PageCursor {
    const START: Self = Self {
        error_id: i32::MIN,
        at: Timestamp::from_micros(i64::MIN),
        sequence: i64::MIN,
        id: i64::MIN,
    };

    fn text(&self) -> String {
        let at: i64 = self.at.as_micros();
        format!("{}_{at}_{}_{}", self.error_id, self.sequence, self.id)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, '_');
        let mut next = || parts.next()?.parse::<i64>().ok();
        Some(Self {
            error_id: next()?.try_into().ok()?,
            at: Timestamp::from_micros(next()?),
            sequence: next()?,
            id: next()?,
        })
    }
}
