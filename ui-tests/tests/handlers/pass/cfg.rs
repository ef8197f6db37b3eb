//! Entries of `handlers![..]` and `module!` can be disabled with `cfg`.

#![deny(warnings, clippy::all, clippy::pedantic)]

use relaybus::memory::{Memory, MemoryTransaction};
use relaybus::registry::HandlerList;
use relaybus::{Event, MemoryStore, RelayBus, catalog, consumer, handlers};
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

#[consumer(OrderPlaced, transactional)]
async fn record(_: &mut MemoryTransaction) {}

#[consumer(OrderPlaced)]
async fn ship(_: OrderPlaced) {}

#[consumer(OrderShipped)]
async fn notify(_: OrderShipped) {}

relaybus::module! {
    name: shipping,
    consumes: [#[cfg(not(test))] Missing::{Gone}, Orders::{Placed, #[cfg(not(test))] Shipped}],
    produces: [#[cfg(not(test))] Missing],
    handlers: [#[cfg(not(test))] missing, #[cfg(test)] record, #[cfg(test)] #[cfg(false)] notify, ship],
}

fn count(list: &HandlerList<Memory>) -> usize {
    list.entries().len()
}

#[test]
fn only_enabled_entries_are_listed() {
    assert_eq!(count(&handlers![ship, #[cfg(not(test))] missing, #[cfg(test)] record, #[cfg(not(test))] Missing]), 2);
    assert_eq!(count(&handlers![#[cfg(not(test))] notify, #[cfg(test)] notify]), 1);
    assert_eq!(count(&handlers![#[cfg(test)] #[cfg(false)] ship]), 0);
    let bus = RelayBus::builder(MemoryStore::new()).module::<shipping>().build().unwrap();
    assert_eq!(bus.handlers().len(), 2);
}
