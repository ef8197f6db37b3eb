//! Compile error for the transaction lint: external calls in macro arguments, in closures and through function values.

use relaybus::memory::MemoryTransaction;
use relaybus::{Result, transaction};

#[transaction]
async fn place(_: &mut MemoryTransaction) -> Result<usize> {
    println!("{}", reqwest::get("https://a.example").await);
    let later = || async { reqwest::get("https://b.example").await };
    let all = ["https://c.example"].map(reqwest::get);
    drop(all);
    Ok(later().await)
}

fn main() {}
