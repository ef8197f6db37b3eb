//! Compile error for `#[transaction]`: a call with a bus whose store has a different transaction handle.

use relaybus::{MemoryStore, RelayBus, Result, transaction};

struct PgConnection;

#[transaction]
async fn place(_: &mut PgConnection) -> Result {
    Ok(())
}

async fn open(bus: &RelayBus<MemoryStore>) -> Result {
    place(bus).await
}

fn main() {}
