//! Parked keys: lists the dead letters that block their keys, and releases those keys.
//!
//! # Invariant
//!
//! A parked dead letter has a row in `dead`, and a *marker* that keeps its place in the order of its key. The marker is
//! the delivery's former row in `ready`, with `due_at = i64::MAX` and `claims = -1`. Both rows are written, moved and
//! deleted in one transaction.
//!
//! The schema's triggers need no special case: they treat a marker as a head that is never due. Later deliveries queue
//! behind it in `waiting`, and a claim does not read it. If an earlier delivery of the key arrives, the marker waits
//! behind it like any follower. The repair of due times after a clock jump skips rows with negative `claims`.
//! Counts and listings scan past markers, so they read one more row for each parked key.
//!
//! Release 0.2.0 left the marker behind when it deleted a dead letter. Such a marker is
//! shown as a pending delivery that is never due, so that an operator can find it and use the admin action `run-now` or
//! `give-up`.

use relaybus::clock::Timestamp;
use relaybus::store::operate::Delivery;
use sqlx::sqlite::SqliteConnection;

use super::Operator;
use super::rows::dead_binds;
use crate::sqlite::connection::call::{Call, run};

/// Unblocks the keys that these dead letters park, before they are requeued or discarded. It deletes each one's marker,
/// the never-due row that blocks the key, and makes the key's earliest pending delivery its head.
pub(super) async fn release(
    store: &Operator,
    connection: &mut SqliteConnection,
    mut letters: Vec<&Delivery>,
) -> sqlx::Result<()> {
    letters.retain(|letter| letter.is_parked);
    if letters.is_empty() {
        return Ok(());
    }
    let binds = dead_binds(letters.iter().map(|letter| (*letter, Timestamp::EPOCH)));
    run(connection, Call::new(&store.db.sql.operate.unpark, binds)).await?;
    let keys: Vec<(&str, &str)> = letters
        .iter()
        .filter_map(|letter| Some((letter.id.handler().as_str(), letter.key.as_ref()?.as_str())))
        .collect();
    for promotion in store.sessions.reorder_calls(&keys) {
        run(connection, promotion).await?;
    }
    Ok(())
}
