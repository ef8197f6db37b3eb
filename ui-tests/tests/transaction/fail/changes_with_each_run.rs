//! Compile error for `#[transaction]`: a transaction that may be retried takes other `&mut` arguments.

use relaybus::memory::MemoryTransaction;
use relaybus::{Result, transaction};

struct Orders;

impl Orders {
    #[transaction(isolation = "serializable")]
    async fn place(&mut self, _: &mut MemoryTransaction, count: &mut u32) -> Result {
        *count += 1;
        Ok(())
    }
}

fn main() {}
