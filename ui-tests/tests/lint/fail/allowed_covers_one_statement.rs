//! Compile error for the transaction lint: `#[allow_external_call]` does not cover the following statement.

use relaybus::memory::MemoryTransaction;
use relaybus::{Result, transaction};

#[transaction]
async fn place(_: &mut MemoryTransaction, twice: bool) -> Result {
    #[allow_external_call(reason = "a daemon of this machine")]
    if twice {
        reqwest::get("http://127.0.0.1").await;
    } else {
        reqwest::get("http://127.0.0.1").await;
    }
    reqwest::get("https://a.example").await;
    Ok(())
}

fn main() {}
