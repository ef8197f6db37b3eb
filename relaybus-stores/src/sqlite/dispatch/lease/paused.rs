//! Loads a session's copy of the paused handlers and keys, at its first dispatch cycle and at each sweep.
//!
//! Claims use this copy instead of the table `pauses`. A claim therefore does no extra work while nothing is paused,
//! and a claim never returns a delivery that the store has reported to the dispatcher as paused.

use relaybus::store::PauseSet;
use relaybus::store::operate::PauseTarget;
use relaybus::{event::OrderingKey, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::connection::call::{Outcome, last_rows};
use crate::sqlite::encoding::args::json_list;

/// The paused keys of a handler as JSON, if it has any.
pub(crate) type KeyList = Option<String>;

/// Decodes the paused handlers and keys from the results of a SQL script that ends with the query `paused`.
pub(crate) fn read(outcomes: &[Outcome]) -> sqlx::Result<PauseSet> {
    last_rows(outcomes).iter().map(target).collect()
}

pub(crate) fn key_list(paused: &PauseSet, handler: &HandlerId) -> KeyList {
    let mut keys = paused.keys_of(handler).map(OrderingKey::as_str).peekable();
    keys.peek().is_some().then(|| json_list(keys))
}

/// Decodes which handler or key a row of `pauses` applies to. An empty key means the whole handler.
pub(crate) fn target(row: &SqliteRow) -> sqlx::Result<PauseTarget> {
    let key: String = row.try_get("key")?;
    Ok(PauseTarget {
        handler: HandlerId::stored(row.try_get("handler")?),
        key: (!key.is_empty()).then(|| OrderingKey::stored(key)),
    })
}
