//! Compile error for `#[transaction]`: the body's value does not match the return type.

use relaybus::memory::MemoryTransaction;
use relaybus::{Result, transaction};

#[transaction]
async fn place(_: &mut MemoryTransaction, name: &str) -> Result<u32> {
    let placed: Result<&str> = Ok(name);
    placed
}

fn main() {}
