//! Decodes an event from the columns of its row.

use relaybus::Envelope;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType, Headers, OrderingKey, RawPayload};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::args::{Time, decode_id};

/// Decodes the event whose columns begin at the index `first`, and returns it with the time at which it was stored.
pub(crate) fn envelope(
    row: &PgRow,
    first: usize,
) -> sqlx::Result<(Envelope<RawPayload>, Timestamp)> {
    let at = |column: usize| first + column;
    let id = id_of(row.try_get_unchecked(at(0))?, "id")?;
    let stored_at = Timestamp::from(row.try_get_unchecked::<Time, _>(at(1))?);
    let occurred_at = row
        .try_get_unchecked::<Option<Time>, _>(at(2))?
        .map_or(stored_at, Timestamp::from);
    let event_type: String = row.try_get_unchecked(at(3))?;
    let source: &str = row.try_get_unchecked(at(4))?;
    let key: Option<String> = row.try_get_unchecked(at(5))?;
    let correlation: Option<&[u8]> = row.try_get_unchecked(at(6))?;
    let causation: Option<&[u8]> = row.try_get_unchecked(at(7))?;
    let headers: Option<String> = row.try_get_unchecked(at(8))?;
    let payload: &str = row.try_get_unchecked(at(9))?;
    let mut envelope = Envelope::new(
        EventId::stored(id),
        EventType::stored(event_type),
        source,
        RawPayload::stored(payload),
        occurred_at,
    );
    envelope.key = key.map(OrderingKey::stored);
    if let Some(headers) = headers {
        envelope.headers = Headers::stored(headers);
    }
    if let Some(bytes) = correlation {
        envelope.correlation_id = id_of(bytes, "correlation_id")?.into();
    }
    if let Some(bytes) = causation {
        envelope.causation_id = Some(id_of(bytes, "causation_id")?.into());
    }
    Ok((envelope, stored_at))
}

/// Decodes a stored id. Fails if the bytes are not in the store's format, as in a row that another program wrote.
fn id_of(bytes: &[u8], column: &str) -> sqlx::Result<String> {
    decode_id(bytes).ok_or_else(|| sqlx::Error::ColumnDecode {
        index: column.to_owned(),
        source: "the stored id is not in a format that this store writes".into(),
    })
}
