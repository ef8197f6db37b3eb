//! Compile error for `#[consumer]`: an unknown value of `order`.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced, order = "loose")]
async fn ship(_: OrderPlaced) {}

fn main() {}
