//! Lists deliveries and events.
//!
//! Lists are ordered by delivery number, which increases as deliveries are stored. Paging therefore never skips or
//! repeats a delivery that exists for the whole time.

use relaybus::store::operate::largest_body;
use relaybus::store::{
    DeliveryPage, DeliveryQuery, DeliveryRecord, DeliveryStatus, EventPage, EventQuery, MAX_PAGE,
};
use relaybus::{Result, clock::Timestamp, event::EventType};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::{Operator, rows};
use crate::postgres::encoding::args::{Binds, Time, bigint, encode_id, key_hash};
use crate::postgres::encoding::decode::{self, each_row};
use crate::postgres::encoding::event_columns::envelope;

const LISTING: &str = "list deliveries";
const LISTING_EVENTS: &str = "list events";

impl Operator {
    pub(crate) async fn deliveries_page(&self, query: &DeliveryQuery) -> Result<DeliveryPage> {
        let handler = match &query.handler {
            Some(name) => match self.db.schema.known_handler(name).await? {
                Some(number) => Some(number),
                None => return Ok(DeliveryPage::default()),
            },
            None => None,
        };
        let wants = |status: DeliveryStatus| query.status.is_none_or(|wanted| wanted == status);
        let dead_only = query.status == Some(DeliveryStatus::Dead);
        let text = if dead_only {
            &self.db.sql.list_dead
        } else {
            &self.db.sql.list
        };
        let key = query.key.as_ref().map(|key| key.as_str());
        let limit = query.limit.clamp(1, MAX_PAGE);
        let mut binds = Binds::default()
            .bind(
                "after",
                query
                    .after
                    .as_ref()
                    .map_or(i64::MIN, |cursor| cursor.position),
            )
            .bind("limit", bigint(limit + 1))
            .bind("handler", handler)
            .bind("type", query.event_type.as_ref().map(|name| name.as_str()))
            .bind("key_number", key.map(key_hash))
            .bind("key", key);
        if !dead_only {
            let statuses = [
                ("pending", DeliveryStatus::Pending),
                ("processing", DeliveryStatus::Processing),
                ("completed", DeliveryStatus::Completed),
                ("dead", DeliveryStatus::Dead),
            ];
            for (name, status) in statuses {
                binds = binds.bind(name, wants(status));
            }
        }
        let rows = self.db.connections.fetch(LISTING, text, binds).await?;
        Ok(DeliveryPage::of(each_row(LISTING, &rows, record)?, limit))
    }

    pub(crate) async fn events_page(&self, query: &EventQuery) -> Result<EventPage> {
        let limit = query.limit.clamp(1, MAX_PAGE);
        let binds = Binds::default()
            .bind(
                "after",
                query
                    .after
                    .as_ref()
                    .map_or_else(Vec::new, |after| encode_id(after.as_str())),
            )
            .bind("limit", bigint(limit + 1))
            .bind("type", query.event_type.as_ref().map(|name| name.as_str()))
            .bind("largest_body", largest_body(limit));
        let rows = self
            .db
            .connections
            .fetch(LISTING_EVENTS, &self.db.sql.events_listed, binds)
            .await?;
        let events = each_row(LISTING_EVENTS, &rows, |row| Ok(envelope(row, 0)?.0))?;
        Ok(EventPage::of(events, limit))
    }
}

/// Decodes a row of the statement `list` or `list_dead` into the delivery's id, for the page's cursor, and its record.
fn record(row: &PgRow) -> sqlx::Result<(i64, DeliveryRecord)> {
    let mut record = DeliveryRecord::new(
        rows::delivery_id(row, "name")?,
        EventType::stored(row.try_get_unchecked::<String, _>("type")?),
        decode::time(row, "available_at")?,
        decode::time(row, "created_at")?,
    );
    let (dead, completed): (bool, bool) = (
        row.try_get_unchecked("dead")?,
        row.try_get_unchecked("completed")?,
    );
    let epoch: Option<i64> = row.try_get_unchecked("epoch")?;
    let ended: Option<Time> = row.try_get_unchecked("ended")?;
    let lane: i16 = row.try_get_unchecked("lane")?;
    let claims: i32 = row.try_get_unchecked("claims")?;
    record.key = decode::key(row)?;
    record.attempts = u32::try_from(row.try_get_unchecked::<i32, _>("attempts")?).unwrap_or(0);
    record.is_parked = row.try_get_unchecked("is_parked")?;
    record.last_error = row.try_get_unchecked("last_error")?;
    record.status = match (completed, dead, epoch) {
        (true, _, _) => DeliveryStatus::Completed,
        (false, true, _) => DeliveryStatus::Dead,
        (false, false, Some(_)) => DeliveryStatus::Processing,
        (false, false, None) => DeliveryStatus::Pending,
    };
    if completed || dead {
        record.ended_at = ended.map(Timestamp::from);
    }
    if let (DeliveryStatus::Processing, Some(epoch)) = (record.status, epoch) {
        record.token = Some(format!("{lane}:{epoch}:{claims}"));
    }
    Ok((row.try_get("id")?, record))
}
