//! Column decoding and bind parameters that several admin queries and actions share.

use relaybus::event::{EventId, EventType};
use relaybus::store::operate::{Count, Delivery, ErrorId, Failure};
use relaybus::store::{DeliveryId, DeliveryStatus};
use relaybus::{observe::ErrorInfo, registry::HandlerId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::postgres::dispatch::lease::rename::session_name;
use crate::postgres::encoding::args::decode_id;
use crate::postgres::encoding::decode::{handler, key, time};

/// Decodes a delivery from a row with the columns of the SQL fragment `delivery_columns` in `queries.sql`.
pub(super) fn delivery(row: &PgRow) -> sqlx::Result<Delivery> {
    let mut delivery = Delivery::new(
        delivery_id(row, "handler")?,
        EventType::stored(row.try_get::<String, _>("type")?),
        time(row, "available_at")?,
        time(row, "created_at")?,
    );
    delivery.key = key(row)?;
    delivery.position = row.try_get("id")?;
    delivery.claims = row.try_get::<i32, _>("claims")?.into();
    delivery.attempts = u32::try_from(row.try_get::<i32, _>("attempts")?).unwrap_or(0);
    let owner: Option<&str> = row.try_get("session")?;
    delivery.session = owner.map(|owner| session_name(owner).to_owned());
    let error: Option<&str> = row.try_get_unchecked("last_error")?;
    delivery.error = error.and_then(ErrorInfo::from_json);
    let lines: Option<Vec<String>> = row.try_get("failures")?;
    let lines = lines.iter().flatten();
    delivery.failures = lines.filter_map(|line| Failure::from_line(line)).collect();
    if row.try_get("dead")? {
        delivery.status = DeliveryStatus::Dead;
        delivery.is_parked = row.try_get("is_parked")?;
        delivery.died_at = Some(time(row, "updated_at")?);
        delivery.error_id = Some(ErrorId(row.try_get("error_id")?));
    } else if delivery.session.is_some() {
        delivery.status = DeliveryStatus::Processing;
    }
    Ok(delivery)
}

pub(super) fn delivery_id(row: &PgRow, handler_column: &str) -> sqlx::Result<DeliveryId> {
    let event: &[u8] = row.try_get("event_id")?;
    // An id that another program wrote may not be decodable. Show its raw bytes in that case.
    let event = decode_id(event).unwrap_or_else(|| format!("{event:02x?}"));
    Ok(DeliveryId::new(
        handler(row, handler_column)?,
        EventId::stored(event),
    ))
}

pub(super) fn handlers(row: &PgRow, column: &str) -> sqlx::Result<Vec<HandlerId>> {
    let names: Vec<String> = row.try_get(column)?;
    Ok(names.into_iter().map(HandlerId::stored).collect())
}

pub(super) fn number(row: &PgRow, column: &str) -> sqlx::Result<u64> {
    row.try_get(column).map(i64::unsigned_abs)
}

/// Decodes a count that the query capped at `counted`. A count that reaches the cap is only a lower bound.
pub(super) fn count(row: &PgRow, column: &str, counted: u64) -> sqlx::Result<Count> {
    Ok(Count::up_to(number(row, column)?, counted))
}

/// Replaces NUL characters in user input, because PostgreSQL rejects them in `text` values.
pub(super) fn replace_nul(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}
