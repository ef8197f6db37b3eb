//! Compile error for `#[derive(Event)]`: argument values of the wrong type.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = 5 + 5, validate = "check", crate = 7)]
struct OrderPlaced {
    order_id: String,
}

fn main() {}
