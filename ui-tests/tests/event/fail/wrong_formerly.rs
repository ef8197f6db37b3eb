//! Compile error for `#[derive(Event)]`: invalid values of `formerly`.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = 1)]
struct NoText {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = [])]
struct Nothing {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = OrderPlaced)]
struct AType {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = "order placed")]
struct Malformed {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = "order.placed.v2")]
struct ItsOwn {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = ["order.placed.v1", "order.placed.v1"])]
struct Twice {}

fn main() {}
