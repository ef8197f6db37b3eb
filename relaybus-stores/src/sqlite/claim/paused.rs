//! Reads the pauses for a session, at its first turn and at each sweep.
//!
//! Claims go by this copy and not by the table. So they cost the same as ever while nothing is
//! paused, and never hand out what the dispatcher was told to be paused.

use relaybus::store::PauseSet;
use relaybus::store::operate::PauseTarget;
use relaybus::{event::OrderingKey, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::args::json_list;
use crate::sqlite::connection::call::{Outcome, last_rows};

/// The paused keys of a handler as JSON, if it has any.
pub(super) type KeyList = Option<String>;

/// From a call that ends with the statement `paused`.
pub(crate) fn read(outcomes: &[Outcome]) -> sqlx::Result<PauseSet> {
    last_rows(outcomes).iter().map(target).collect()
}

pub(super) fn key_list(paused: &PauseSet, handler: &HandlerId) -> KeyList {
    let mut keys = paused.keys_of(handler).map(OrderingKey::as_str).peekable();
    keys.peek().is_some().then(|| json_list(keys))
}

/// What a row of `pauses` is about.
pub(crate) fn target(row: &SqliteRow) -> sqlx::Result<PauseTarget> {
    let key: String = row.try_get("key")?;
    Ok(PauseTarget {
        handler: HandlerId::stored(row.try_get("handler")?),
        key: (!key.is_empty()).then(|| OrderingKey::stored(key)),
    })
}
