//! Compile error for `#[catalog]`: `dyn` with the handler trait instead of its dyn-compatible counterpart.

use relaybus::{Event, catalog};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
pub struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.shipped.v1")]
pub struct OrderShipped {}

#[catalog]
pub enum OrderEvents {
    OrderPlaced(OrderPlaced),
    OrderShipped(OrderShipped),
}

fn shared(handlers: std::sync::Arc<dyn OrderEventsHandlers>) {}

fn main() {}
