//! Compile error for `#[derive(Event)]`: a key names a nested field that does not exist.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = customer.identifier)]
struct OrderPlaced {
    customer: Customer,
}

#[derive(Serialize, Deserialize)]
struct Customer {
    id: String,
}

fn main() {}
