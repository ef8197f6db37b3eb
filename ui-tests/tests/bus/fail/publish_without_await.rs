//! Compile error for the bus API: a publish without `.await`.

use relaybus::memory::{MemoryStore, MemoryTransaction};
use relaybus::{Event, RelayBus, Result};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

async fn place(bus: RelayBus<MemoryStore>, tx: &mut MemoryTransaction) -> Result {
    bus.publish(tx, OrderPlaced {})?;
    bus.publish_detached(OrderPlaced {})?;
    Ok(())
}

fn main() {}
