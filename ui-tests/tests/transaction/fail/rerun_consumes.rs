//! Compile error for `#[transaction]`: a transaction that may be retried takes an owned argument that is not `Clone`.

use relaybus::memory::MemoryTransaction;
use relaybus::{Result, transaction};

struct Order;

#[transaction(isolation = "serializable")]
async fn place(_: &mut MemoryTransaction, order: Order) -> Result {
    drop(order);
    Ok(())
}

fn main() {}
