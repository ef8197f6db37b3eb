//! Compile error for `#[transaction]`: no return type, or `impl Trait` as the return type.

use relaybus::memory::MemoryTransaction;
use relaybus::transaction;

#[transaction]
async fn nothing(_: &mut MemoryTransaction) {}

#[transaction]
async fn unnamed(_: &mut MemoryTransaction) -> impl Sized {}

fn main() {}
