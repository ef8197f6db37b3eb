//! Compile error for `#[derive(Event)]`: an event type name that is not a string.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event(OrderPlaced)]
struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event(42)]
struct OrderShipped {}

fn main() {}
