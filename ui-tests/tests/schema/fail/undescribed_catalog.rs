//! Compile error for schemas: a snapshot or AsyncAPI document of a catalog without `schema`.

use relaybus::catalog::schema::{AsyncApi, CatalogSnapshot};
use relaybus::{catalog, produce, Event};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
pub struct OrderPlaced {}

#[catalog]
pub enum OrderEvents {
    OrderPlaced(OrderPlaced),
}

fn main() {
    let _ = CatalogSnapshot::of::<OrderEvents>();
    let _ = AsyncApi::new("Orders", "1.0.0").sends(produce::<OrderEvents>(), "orders");
}
