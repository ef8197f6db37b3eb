//! Compile error for `#[derive(Event)]`: a key function that does not exist, or takes the wrong argument.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = Self::key)]
struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.shipped.v1", key = keys::of_shipped)]
struct OrderShipped {}

mod keys {
    pub fn of_shipped(_: &str) -> String {
        String::new()
    }
}

fn main() {}
