//! Lists deliveries and events.
//!
//! These queries take no write lock and may scan whole tables, which is acceptable because publishing and dispatching
//! never use them. Deliveries are paged by event sequence number and handler, which stay the same in every state.
//! Paging therefore neither skips nor repeats a delivery that exists throughout.

use relaybus::store::operate::largest_body;
use relaybus::store::{
    DeliveryId, DeliveryPage, DeliveryQuery, DeliveryRecord, DeliveryStatus, EventPage, EventQuery,
    LeaseToken, MAX_PAGE, lane_of,
};
use relaybus::{
    Envelope, Result,
    clock::Timestamp,
    event::{EventId, EventType, Headers, OrderingKey, RawPayload},
    registry::HandlerId,
};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use super::rows::event_id;
use crate::sqlite::encoding::args::{Binds, decode_id, encode_id};
use crate::statements::Statement;

impl Operator {
    /// Builds the `list` statement for the status and the filters of `query`.
    fn list_of(&self, query: &DeliveryQuery) -> Statement {
        let wants = |status| query.status.is_none_or(|wanted| wanted == status);
        let parts = [
            ("pending", wants(DeliveryStatus::Pending)),
            ("processing", wants(DeliveryStatus::Processing)),
            ("completed", wants(DeliveryStatus::Completed)),
            ("dead", wants(DeliveryStatus::Dead)),
            ("all", query.status.is_none()),
            ("by_handler", query.handler.is_some()),
            ("by_key", query.key.is_some()),
            ("by_type", query.event_type.is_some()),
        ];
        let parts = parts.map(|(part, is_used)| (part, usize::from(is_used)));
        self.db.sql.variant("list", &parts)
    }

    pub(crate) async fn deliveries_page(&self, query: &DeliveryQuery) -> Result<DeliveryPage> {
        let limit = query.limit.clamp(1, MAX_PAGE);
        let after = query.after.as_ref();
        let mut binds = Binds::default()
            .with("after_seq", after.map_or(-1, |cursor| cursor.position))
            .with(
                "after_handler",
                after.map_or("", |cursor| cursor.handler.as_str()),
            )
            .with("limit", i64::try_from(limit + 1).unwrap_or(i64::MAX));
        if let Some(handler) = &query.handler {
            binds.push("handler", handler.as_str());
        }
        if let Some(key) = &query.key {
            binds.push("key", key.as_str());
        }
        if let Some(event_type) = &query.event_type {
            binds.push("type", event_type.as_str());
        }
        let statement: Statement = self.list_of(query);
        let rows = self.db.connections.read_all(&statement, binds, record);
        Ok(DeliveryPage::of(rows.await?, limit))
    }

    pub(crate) async fn events_page(&self, query: &EventQuery) -> Result<EventPage> {
        let limit = query.limit.clamp(1, MAX_PAGE);
        let after = query.after.as_ref();
        let after = after.map_or_else(Vec::new, |after| encode_id(after.as_str()));
        let event_type = query.event_type.as_ref();
        let binds = Binds::default()
            .with("after", after)
            .with("limit", i64::try_from(limit + 1).unwrap_or(i64::MAX))
            .with("type", event_type.map(|event_type| event_type.as_str()))
            .with("largest_body", i64::from(largest_body(limit)));
        let events = self
            .db
            .connections
            .read_all(&self.db.sql.fixed.events, binds, event)
            .await?;
        Ok(EventPage::of(events, limit))
    }
}

pub(crate) fn event(row: &SqliteRow) -> std::result::Result<Envelope<RawPayload>, sqlx::Error> {
    let id = |column: usize| -> std::result::Result<Option<String>, sqlx::Error> {
        let bytes: Option<&[u8]> = row.try_get_unchecked(column)?;
        let foreign = || {
            sqlx::Error::Decode(
                "a stored event id is not in a format that this store writes".into(),
            )
        };
        bytes
            .map(|bytes| decode_id(bytes).ok_or_else(foreign))
            .transpose()
    };
    let stored_at: i64 = row.try_get_unchecked(1)?;
    let occurred_at: Option<i64> = row.try_get_unchecked(2)?;
    let event_type: String = row.try_get_unchecked(3)?;
    let source: Option<&str> = row.try_get_unchecked(4)?;
    let key: Option<String> = row.try_get_unchecked(5)?;
    let headers: String = row.try_get_unchecked(8)?;
    let payload: &str = row.try_get_unchecked(9)?;
    let mut event = Envelope::new(
        EventId::stored(id(0)?.unwrap_or_default()),
        EventType::stored(event_type),
        source.unwrap_or_default(),
        RawPayload::stored(payload),
        Timestamp::from_micros(occurred_at.unwrap_or(stored_at)),
    );
    event.key = key.map(OrderingKey::stored);
    event.headers = Headers::stored(headers);
    if let Some(correlation) = id(6)? {
        event.correlation_id = correlation.into();
    }
    event.causation_id = id(7)?.map(Into::into);
    Ok(event)
}

fn record(row: &SqliteRow) -> std::result::Result<(i64, DeliveryRecord), sqlx::Error> {
    let position: i64 = row.try_get_unchecked(0)?;
    let handler: String = row.try_get_unchecked(1)?;
    let order_key: Option<String> = row.try_get_unchecked(2)?;
    let attempts: i64 = row.try_get_unchecked(3)?;
    let due_at: i64 = row.try_get_unchecked(4)?;
    let ended_at: Option<i64> = row.try_get_unchecked(5)?;
    let status: i64 = row.try_get_unchecked(6)?;
    let claims: i64 = row.try_get_unchecked(7)?;
    let session: Option<i64> = row.try_get_unchecked(8)?;
    let id: &[u8] = row.try_get_unchecked(10)?;
    let event_type: String = row.try_get_unchecked(11)?;
    let created_at: i64 = row.try_get_unchecked(12)?;
    let event_id: String = event_id(id)?;
    let key: Option<String> = row.try_get_unchecked(13)?;
    let lane = lane_of(order_key.as_deref().unwrap_or(&event_id));
    let id = DeliveryId::new(HandlerId::stored(handler), EventId::stored(event_id));
    let due_at = Timestamp::from_micros(due_at);
    let created_at = Timestamp::from_micros(created_at);
    let mut record = DeliveryRecord::new(id, EventType::stored(event_type), due_at, created_at);
    record.key = key.map(OrderingKey::stored);
    record.status = match status {
        0 => DeliveryStatus::Pending,
        1 => DeliveryStatus::Processing,
        2 => DeliveryStatus::Completed,
        _ => DeliveryStatus::Dead,
    };
    record.attempts = u32::try_from(attempts).unwrap_or(u32::MAX);
    record.ended_at = ended_at.map(Timestamp::from_micros);
    record.token = session.map(|epoch| {
        LeaseToken {
            lane,
            epoch,
            claims,
        }
        .to_string()
    });
    record.is_parked = row.try_get_unchecked(14)?;
    record.last_error = row.try_get_unchecked(9)?;
    Ok((position, record))
}
