//! Compile error for `#[consumer]`: an invalid batch size, or `batch` combined with `order`.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced, batch = 0)]
async fn ship(_: &[OrderPlaced]) {}

#[consumer(OrderPlaced, batch)]
async fn bill(_: &[OrderPlaced]) {}

#[consumer(OrderPlaced, batch = 100, order = "strict")]
async fn record(_: &[OrderPlaced]) {}

fn main() {}
