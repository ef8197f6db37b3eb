//! Compile error for `handlers!`: listing a method instead of its type.

use relaybus::memory::Memory;
use relaybus::registry::HandlerList;
use relaybus::{Event, consumers, handlers};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

struct Shipping;

#[consumers]
impl Shipping {
    #[consumer(OrderPlaced)]
    async fn pack(&self, _: OrderPlaced) {}
}

fn list() -> HandlerList<Memory> {
    handlers![Shipping::pack]
}

fn main() {}
