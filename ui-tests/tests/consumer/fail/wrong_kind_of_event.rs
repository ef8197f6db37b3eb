//! Compile error for `#[consumer]`: a string or a value in place of the event's Rust type.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer("order.placed.v1")]
async fn ship(_: OrderPlaced) {}

#[consumer(OrderPlaced {})]
async fn record(_: OrderPlaced) {}

fn main() {}
