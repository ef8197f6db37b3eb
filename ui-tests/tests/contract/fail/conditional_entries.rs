//! Compile error for `module!`: entries that `cfg` enables are still checked.

use relaybus::{Event, catalog, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.shipped.v1")]
struct OrderShipped {}

#[catalog]
enum Orders {
    Placed(OrderPlaced),
    Shipped(OrderShipped),
}

#[consumer(OrderPlaced)]
async fn ship(_: OrderPlaced) {}

#[consumer(OrderShipped)]
async fn notify(_: OrderShipped) {}

relaybus::module! {
    name: without_handler,
    consumes: [#[cfg(false)] Missing, Orders],
    handlers: [ship, #[cfg(false)] notify],
}

relaybus::module! {
    name: without_event,
    consumes: [Orders::{Placed, #[cfg(false)] Shipped}],
    handlers: [#[cfg(false)] missing, #[cfg(true)] ship, #[cfg(true)] notify],
}

fn main() {}
