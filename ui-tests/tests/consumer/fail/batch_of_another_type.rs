//! Compile error for `#[consumer]`: a batch whose elements are not the consumer's event.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced, batch = 100)]
async fn ship(_: &[String]) {}

fn main() {}
