//! Compile error for `#[consumer]`: `batch` needs a transaction or a slice of events.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced, batch = 100)]
async fn ship(_: OrderPlaced) {}

fn main() {}
