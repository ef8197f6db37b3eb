//! Compile error for `#[consumer]`: a slice of events needs `batch`.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced)]
async fn ship(_: &[OrderPlaced]) {}

fn main() {}
