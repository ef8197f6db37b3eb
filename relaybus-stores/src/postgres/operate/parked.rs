//! Lists the dead letters that park their keys. A page's cursor identifies the last dead letter on the page, by its
//! key's hash and its sequence number.

use relaybus::store::operate::{Delivery, Page, invalid_cursor};
use relaybus::{Result, registry::HandlerId};
use sqlx::Row;

use super::{Operator, rows};
use crate::postgres::connection::admin_query::AdminQuery;
use crate::postgres::encoding::args::Binds;

pub(super) async fn page(
    store: &Operator,
    handler: &HandlerId,
    after: Option<&str>,
    limit: usize,
) -> Result<Page<Delivery>> {
    let (key, sequence) = match after {
        Some(text) => parse(text).ok_or_else(|| invalid_cursor(text))?,
        None => (i64::MIN, i64::MIN),
    };
    let limit = limit.max(1);
    let binds = Binds::default()
        .bind("handler", handler.as_str())
        .bind("key", key)
        .bind("sequence", sequence)
        .bind("limit", rows::bigint(limit.saturating_add(1)));
    let query = AdminQuery::new("list deliveries", &store.db.sql.page_parked, binds);
    let found = query.fetch(&store.db.connections, |row| {
        Ok((
            rows::delivery(row)?,
            row.try_get("key_number")?,
            row.try_get("sequence")?,
        ))
    });
    let found: Vec<(Delivery, i64, i64)> = found.await?;
    let last = found.get(limit - 1).filter(|_| found.len() > limit);
    Ok(Page {
        next: last.map(|(_, key, sequence)| format!("{key}_{sequence}")),
        items: found.into_iter().take(limit).map(|row| row.0).collect(),
    })
}

fn parse(cursor: &str) -> Option<(i64, i64)> {
    let (key, sequence) = cursor.split_once('_')?;
    Some((key.parse().ok()?, sequence.parse().ok()?))
}
