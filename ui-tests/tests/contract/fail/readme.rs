//! The README's catalog with one more event. The handler uses the in-memory store, so that these cases need no sqlx.

use relaybus::memory::MemoryTransaction;
use relaybus::{Event, catalog, consumer};

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("order.placed.v1", key = id)]
struct OrderPlaced {
    id: String,
}

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("order.cancelled.v1", key = id)]
struct OrderCancelled {
    id: String,
}

#[catalog]
enum OrderEvents {
    OrderPlaced(OrderPlaced),
    OrderCancelled(OrderCancelled),
}

#[consumer(OrderPlaced, id = "billing.invoice", transactional)]
async fn invoice(_order: OrderPlaced, _tx: &mut MemoryTransaction) {}

relaybus::module! { name: billing, consumes: [OrderEvents], handlers: [invoice] }

fn main() {}
