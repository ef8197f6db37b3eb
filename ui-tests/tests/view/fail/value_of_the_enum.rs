//! Compile error for catalog views: a value of the catalog's enum in place of an event.

use relaybus::memory::MemoryTransaction;
use relaybus::{Event, MemoryStore, RelayBus, catalog};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[catalog]
enum Orders {
    Placed(OrderPlaced),
}

fn publish(bus: &RelayBus<MemoryStore>, tx: &mut MemoryTransaction) {
    let _ = bus.for_catalog::<Orders>().publish(tx, Orders::Placed(OrderPlaced {}));
    let _ = bus.publish(tx, Orders::Placed(OrderPlaced {}));
}

fn main() {}
