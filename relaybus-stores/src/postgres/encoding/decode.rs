//! Decodes the rows that a statement has returned.

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use sqlx::postgres::PgRow;
use sqlx::{Decode, Postgres, Row};

use super::args::Time;
use crate::postgres::error::store_error;

/// Decodes each row with `read`. `what` names the operation in the error's message.
pub(crate) fn each_row<T, C: FromIterator<T>>(
    what: &str,
    rows: &[PgRow],
    read: impl Fn(&PgRow) -> sqlx::Result<T>,
) -> Result<C> {
    let all: sqlx::Result<C> = rows.iter().map(read).collect();
    all.map_err(|error| store_error(what, error))
}

/// Decodes a column of the first row, or returns the default value if there is no row.
pub(crate) fn first_or_default<T: Default + for<'r> Decode<'r, Postgres>>(
    what: &str,
    rows: &[PgRow],
    column: usize,
) -> Result<T> {
    let value = rows.first().map(|row| row.try_get_unchecked(column));
    value
        .unwrap_or_else(|| Ok(T::default()))
        .map_err(|error| store_error(what, error))
}

pub(crate) fn handler(row: &PgRow, column: &str) -> sqlx::Result<HandlerId> {
    row.try_get::<String, _>(column).map(HandlerId::stored)
}

pub(crate) fn time(row: &PgRow, column: &str) -> sqlx::Result<Timestamp> {
    row.try_get_unchecked::<Time, _>(column)
        .map(Timestamp::from)
}

pub(crate) fn key(row: &PgRow) -> sqlx::Result<Option<OrderingKey>> {
    let key: Option<String> = row.try_get("key")?;
    Ok(key.map(OrderingKey::stored))
}
