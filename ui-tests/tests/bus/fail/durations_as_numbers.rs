//! Compile error for the bus API: durations without a unit.

use relaybus::memory::MemoryStore;
use relaybus::{Event, RelayBus, Result};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

async fn place(bus: RelayBus<MemoryStore>) -> Result {
    RelayBus::builder(MemoryStore::new()).handler_timeout(30).build()?;
    bus.publish_detached(OrderPlaced {}).delay(5).await?;
    Ok(())
}

fn main() {}
