//! `formerly` declares the earlier names of an event type.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = "order.placed.v1", key = id)]
struct One {
    id: u8,
}

#[derive(Event, Serialize, Deserialize)]
#[event(formerly = ["order.shipped.v2", "order.sent"], "order.shipped.v3")]
struct Several {}

#[test]
fn formerly_accepts_one_name_or_a_list() {
    assert_eq!(One::FORMERLY, ["order.placed.v1"]);
    assert_eq!(Several::FORMERLY, ["order.shipped.v2", "order.sent"]);
}
