//! Compile error for the bus API: publishing a reference to an event, or a string.

use relaybus::memory::MemoryStore;
use relaybus::{Event, RelayBus, Result};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

async fn place(bus: RelayBus<MemoryStore>, event: OrderPlaced) -> Result {
    bus.publish_detached(&event).await?;
    bus.publish_detached("order.placed.v1").await?;
    Ok(())
}

fn main() {}
