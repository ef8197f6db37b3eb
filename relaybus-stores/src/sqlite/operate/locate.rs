//! Admin queries that find an event's deliveries, and a delivery's position among those of its key.
//!
//! No index maps an event to all its deliveries, because every publish would have to update it. A delivery with a key
//! is found by that key. A delivery without one normally still has its event's due time, and is found by that. The rest
//! are in the partial index `ready_moved`, which covers rows with `claims > 0` or `moved = 1`. Any statement that
//! changes the due time of a delivery without a key must therefore raise its `claims` or set `moved`.

use relaybus::Result;
use relaybus::store::DeliveryId;
use relaybus::store::operate::{COUNTED, Chain, Count, Delivery, DeliveryFacts, Sought};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use super::rows::delivery;
use crate::sqlite::encoding::args::{Binds, JsonText, encode_id, id_list, integer, json_array};

pub(super) async fn deliveries(store: &Operator, ids: &[DeliveryId]) -> Result<Vec<Delivery>> {
    let binds = Binds::default().with("ids", id_list(ids.iter().map(DeliveryId::event_id)));
    store
        .fetch(&store.db.sql.operate.locate_deliveries, binds, delivery)
        .await
}

pub(super) async fn facts(store: &Operator, sought: &[Sought]) -> Result<Vec<DeliveryFacts>> {
    let rows = sought.iter().map(|(id, _)| {
        let event: String = hex::encode(encode_id(id.event_id().as_str()));
        format!("[\"{event}\",{}]", JsonText(id.handler().as_str()))
    });
    let read = |row: &SqliteRow| {
        Ok(DeliveryFacts {
            is_dead: row.try_get(0)?,
            is_listed: row.try_get(1)?,
            is_removed: row.try_get(2)?,
            is_handed_over: row.try_get(3)?,
        })
    };
    let binds = Binds::default().with("rows", json_array(rows));
    (store.fetch(&store.db.sql.operate.delivery_facts, binds, read)).await
}

pub(super) async fn chain(store: &Operator, of: &Delivery) -> Result<Option<Chain>> {
    let Some(key) = &of.key else {
        return Ok(None);
    };
    let binds = Binds::default()
        .with("handler", of.id.handler().as_str())
        .with("key", key.as_str())
        .with("seq", of.position)
        .with("most", integer(COUNTED));
    let read = |row: &SqliteRow| {
        Ok(Chain {
            first: delivery(row)?,
            ahead: Count::up_to(row.try_get("ahead")?, COUNTED),
            behind: Count::up_to(row.try_get("behind")?, COUNTED),
        })
    };
    let mut chains = store
        .fetch(&store.db.sql.operate.chain, binds, read)
        .await?;
    Ok(chains.pop())
}
