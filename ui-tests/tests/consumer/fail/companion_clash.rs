//! Compile error for `#[consumer]`: the generated companion type clashes with a type named like the function.

use relaybus::{Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[allow(non_camel_case_types)]
struct ship {}

#[consumer(OrderPlaced)]
async fn ship(_: OrderPlaced) {}

fn main() {}
