//! Compile error for `#[consumer]`: taking both a batch and a single event.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced, batch = 100)]
async fn ship(_: &[OrderPlaced], _: &OrderPlaced) {}

fn main() {}
