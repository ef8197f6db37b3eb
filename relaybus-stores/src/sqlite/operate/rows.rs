//! Runs admin queries on their own connection pool, and decodes the row formats that several queries share.

use relaybus::event::{EventId, EventType, OrderingKey};
use relaybus::store::operate::{Delivery, ErrorId, Failure, StoredEvent};
use relaybus::store::{DeliveryId, DeliveryStatus};
use relaybus::{Result, clock::Timestamp, observe::ErrorInfo, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use super::listing::event;
use crate::sqlite::connection::call::rows;
use crate::sqlite::encoding::args::{Binds, JsonText, decode_id, json_array};
use crate::statements::Statement;

impl Operator {
    /// Runs an admin query that consists of one statement, and decodes each row with `read`.
    pub(in crate::sqlite) async fn fetch<T>(
        &self,
        statement: &Statement,
        binds: Binds,
        read: impl Fn(&SqliteRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>> {
        let connections = &self.db.connections;
        connections.recheck_file()?;
        let outcomes = connections
            .read_on(&self.admin_pool, statement, binds)
            .await?;
        connections.await_sync("read").await?;
        connections.column(rows(&outcomes).iter().map(read).collect())
    }
}

/// Decodes a row with the columns of the fragment `delivery` in `queries.sql`.
pub(super) fn delivery(row: &SqliteRow) -> sqlx::Result<Delivery> {
    let text = |name: &str| row.try_get::<Option<&str>, _>(name);
    let number = |name: &str| row.try_get::<Option<i64>, _>(name);
    let event_id: String = event_id(row.try_get("id")?)?;
    let handler = HandlerId::stored(row.try_get("handler")?);
    let mut delivery = Delivery::new(
        DeliveryId::new(handler, EventId::stored(event_id)),
        EventType::stored(row.try_get::<String, _>("type")?),
        Timestamp::from_micros(row.try_get("due_at")?),
        Timestamp::from_micros(row.try_get("created_at")?),
    );
    delivery.key = text("key")?.map(|key| OrderingKey::stored(key.to_owned()));
    delivery.died_at = number("died_at")?.map(Timestamp::from_micros);
    if delivery.died_at.is_some() {
        delivery.status = DeliveryStatus::Dead;
    } else if number("session")?.is_some() {
        delivery.status = DeliveryStatus::Processing;
    }
    delivery.is_parked = row.try_get("is_parked")?;
    delivery.attempts = row.try_get("attempts")?;
    delivery.session = text("owner")?.map(owner);
    delivery.error = text("last_error")?.and_then(ErrorInfo::from_json);
    delivery.error_id = row.try_get::<Option<i32>, _>("error_id")?.map(ErrorId);
    let failures = text("failures")?.unwrap_or_default().lines();
    delivery.failures = failures.filter_map(Failure::from_line).collect();
    delivery.position = row.try_get("seq")?;
    delivery.claims = row.try_get("claims")?;
    Ok(delivery)
}

/// Decodes the id of a delivery's event.
pub(super) fn event_id(stored: &[u8]) -> sqlx::Result<String> {
    let foreign = "the stored event id is not in a format that this store writes";
    decode_id(stored).ok_or_else(|| sqlx::Error::Decode(foreign.into()))
}

/// Returns a session's original name. A session without a liveness lock stores its name with a trailing space, which
/// tells other workers not to look for a lock file.
pub(super) fn owner(stored: &str) -> String {
    stored.strip_suffix(' ').unwrap_or(stored).to_owned()
}

/// Decodes a row with the columns of the fragment `event` in `queries.sql`.
pub(super) fn stored_event(row: &SqliteRow) -> sqlx::Result<StoredEvent> {
    Ok(StoredEvent {
        envelope: event(row)?,
        stored_at: Timestamp::from_micros(row.try_get("created_at")?),
        handlers: handlers(row, "handlers")?,
        removed: handlers(row, "removed")?,
        handed_over: handlers(row, "handed_over")?,
    })
}

/// Decodes a column that has one handler id per line. Handler ids cannot contain control characters.
pub(super) fn handlers(row: &SqliteRow, column: &str) -> sqlx::Result<Vec<HandlerId>> {
    let list: Option<&str> = row.try_get(column)?;
    let ids = list.unwrap_or_default().lines();
    Ok(ids.map(|id| HandlerId::stored(id.to_owned())).collect())
}

/// Encodes dead letters as the JSON parameter `rows` of the statements that requeue or discard them. Each entry is
/// `[seq, handler, claims, due_at]`, where `due_at` is the due time after a requeue.
pub(super) fn dead_binds<'d>(rows: impl Iterator<Item = (&'d Delivery, Timestamp)>) -> Binds {
    let rows = rows.map(|(dead, due_at)| {
        let (seq, handler) = (dead.position, JsonText(dead.id.handler().as_str()));
        format!("[{seq},{handler},{},{}]", dead.claims, due_at.as_micros())
    });
    Binds::default().with("rows", json_array(rows))
}
