//! Reads what has become of deliveries, and adds a new delivery in place of a handled one.
//!
//! **Invariant:** an event has at most one delivery for a handler. The step locks the events, and then looks for their
//! deliveries in a new snapshot.
//!
//! - *A completion or a removal has not committed.* Its delivery is still visible, so the step skips the event.
//! - *Another step or a publish adds a delivery.* It locks the event too, so the later one sees that delivery.
//! - *A purge or an erasure has found the event finished.* The step updates the event's row, so the purge skips it. An erasure
//!   locks the row before it looks for deliveries.
//! - *A worker repeats the first delivery's completion.* The new delivery has another id.

use relaybus::store::operate::{DeliveryFacts, DeliveryOutcome, Sought};
use relaybus::store::{DeliveryId, RERUN_CLAIMS};
use relaybus::{Result, clock::Timestamp, event::EventId, registry::HandlerId};
use sqlx::{Row, postgres::PgRow};

use super::Operator;
use super::deliver::{add, lock_intact};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::encoding::args::{Binds, decode_id, encode_ids, key_hash};
use crate::postgres::encoding::decode::key;
use crate::postgres::sql::Sql;

pub(super) async fn read(store: &Operator, sought: &[Sought]) -> Result<Vec<DeliveryFacts>> {
    let statement = &store.db.sql.delivery_facts;
    let query = store.query("look up deliveries", statement, binds(sought));
    query.prepared().fetch(facts).await
}

/// Returns the number of added deliveries. `number` stands for `handler` in the tables.
pub(super) async fn deliver_again(
    sql: &Sql,
    connection: &mut SessionConnection,
    events: &[EventId],
    (handler, number): (&HandlerId, i16),
    now: Timestamp,
) -> sqlx::Result<usize> {
    let (mut sought, mut locked): (Vec<Sought>, Vec<PgRow>) = Default::default();
    for row in lock_intact(sql, connection, events).await? {
        if let Some(id) = decode_id(row.try_get("id")?) {
            let id = DeliveryId::new(handler.clone(), EventId::stored(id));
            sought.push((id, key(&row)?));
            locked.push(row);
        }
    }
    let found: Vec<PgRow> = connection.rows(&sql.delivery_facts, binds(&sought)).await?;
    let mut handled: Vec<PgRow> = Vec::new();
    for (row, event) in found.iter().zip(locked) {
        if facts(row)?.outcome() == DeliveryOutcome::Done {
            handled.push(event);
        }
    }
    add(
        &sql.add_handlers_again,
        connection,
        &handled,
        number,
        RERUN_CLAIMS,
        now,
    )
    .await
}

fn binds(sought: &[Sought]) -> Binds {
    let handlers = Vec::from_iter(sought.iter().map(|(id, _)| id.handler().as_str()));
    let keys = Vec::from_iter(sought.iter().map(|(_, key)| Some(key.as_ref()?.as_str())));
    let numbers = Vec::from_iter(keys.iter().map(|key| key.map(key_hash)));
    Binds::default()
        .bind(
            "events",
            encode_ids(sought.iter().map(|(id, _)| id.event_id())),
        )
        .bind("handlers", handlers)
        .bind("keys", keys)
        .bind("key_numbers", numbers)
}

fn facts(row: &PgRow) -> sqlx::Result<DeliveryFacts> {
    Ok(DeliveryFacts {
        is_dead: row.try_get(0)?,
        is_listed: row.try_get(1)?,
        is_removed: row.try_get(2)?,
        is_handed_over: row.try_get(3)?,
    })
}
