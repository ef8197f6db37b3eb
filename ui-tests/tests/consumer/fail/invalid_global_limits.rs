//! Compile error for `#[consumer]`: invalid global limits.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced, global_concurrency = 0)]
async fn no_slots(_: OrderPlaced) {}

#[consumer(OrderPlaced, global_concurrency = 3, concurrency = 2)]
async fn both(_: OrderPlaced) {}

#[consumer(OrderPlaced, global_rate = "0/s")]
async fn no_calls(_: OrderPlaced) {}

#[consumer(OrderPlaced, global_rate = "59/h")]
async fn too_slow(_: OrderPlaced) {}

#[consumer(OrderPlaced, global_rate = "5/0s")]
async fn no_period(_: OrderPlaced) {}

#[consumer(OrderPlaced, global_rate = "100 per minute")]
async fn in_words(_: OrderPlaced) {}

#[consumer(OrderPlaced, global_rate = 100)]
async fn a_number(_: OrderPlaced) {}

fn main() {}
