//! Compile error for `#[catalog]`: an event's former name is the current or former name of another event.

use relaybus::{Event, catalog};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = ["order.placed.v1", "order.accepted.v1"])]
pub struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
pub struct OrderPlacedBefore {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.accepted.v2", formerly = "order.accepted.v1")]
struct OrderAccepted {}

#[catalog]
enum Orders {
    OrderPlaced(OrderPlaced),
    OrderPlacedBefore(OrderPlacedBefore),
    OrderAccepted(OrderAccepted),
}

fn main() {}
