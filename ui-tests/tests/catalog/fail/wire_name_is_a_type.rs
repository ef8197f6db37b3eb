//! Compile error for `#[catalog]`: a wire name that equals another event's type.

use relaybus::{Event, catalog};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
pub struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.shipped.v1")]
pub struct OrderShipped {}

#[catalog]
enum Orders {
    OrderPlaced(OrderPlaced),
    #[wire("order.placed.v1")]
    OrderShipped(OrderShipped),
}

fn main() {}
