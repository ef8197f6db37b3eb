//! Compile error for `#[transaction]`: several mistakes in one item are all reported.

use relaybus::memory::MemoryTransaction;
use relaybus::transaction;

#[transaction(isolation = "strict", retries = 2)]
fn place(order: u64, _: &mut MemoryTransaction) {
    let _ = std::process::Command::new("ls").arg(order.to_string());
}

fn main() {}
