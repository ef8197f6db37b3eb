//! Compile error for `#[derive(Event)]`: invalid syntax for `key`.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = self.order_id)]
struct OrderPlaced {
    order_id: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.shipped.v1", key = "order_id")]
struct OrderShipped {
    order_id: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.cancelled.v1", key = order_id.clone())]
struct OrderCancelled {
    order_id: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.returned.v1", key = |a, b| a)]
struct OrderReturned {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.paid.v1", key = order().id)]
struct OrderPaid {}

fn main() {}
