//! Compile error for `#[consumer]`: a boxed error that is neither `Send` nor `Sync`.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced)]
async fn ship(_: OrderPlaced) -> Result<(), Box<dyn std::error::Error>> {
    Ok(())
}

fn main() {}
