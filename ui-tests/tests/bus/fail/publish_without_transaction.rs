//! Compile error for the bus API: publishing with a store, or no argument, in place of a transaction.

use relaybus::memory::MemoryStore;
use relaybus::{Event, RelayBus, Result};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

async fn place(bus: RelayBus<MemoryStore>, mut store: MemoryStore) -> Result {
    bus.publish(&store, OrderPlaced {}).await?;
    bus.publish(&mut store, OrderPlaced {}).await?;
    bus.publish(OrderPlaced {}).await?;
    Ok(())
}

fn main() {}
