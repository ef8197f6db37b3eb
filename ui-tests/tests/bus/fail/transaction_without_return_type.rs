//! Compile error for the bus API: a transaction's closure has no return type.

use relaybus::memory::MemoryStore;
use relaybus::{Event, RelayBus, Result};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

async fn place(bus: RelayBus<MemoryStore>) -> Result {
    bus.transaction(async |tx| {
        bus.publish(tx, OrderPlaced {}).await?;
        Ok(())
    })
    .await?;
    Ok(())
}

fn main() {}
