//! Compile error for the bus API: a transaction's closure returns a future instead of being async.

use relaybus::memory::MemoryStore;
use relaybus::{Event, RelayBus, Result};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

async fn place(bus: RelayBus<MemoryStore>) -> Result {
    bus.transaction(|tx| async move {
        bus.publish(tx, OrderPlaced {}).await?;
        Result::Ok(())
    })
    .await
}

fn main() {}
