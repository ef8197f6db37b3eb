//! The elements of a batch are the consumer's event.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced, batch = 100)]
async fn ship(_: &[String]) {}

fn main() {}
