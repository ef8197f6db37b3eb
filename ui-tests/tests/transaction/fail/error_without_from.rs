//! Compile error for `#[transaction]`: an error type without `From<relaybus::Error>`.

use relaybus::memory::MemoryTransaction;
use relaybus::transaction;

struct Late;

#[transaction]
async fn place(_: &mut MemoryTransaction) -> Result<(), Late> {
    Ok(())
}

fn main() {}
