//! The catalog that `0.1.0/data/catalog.json` describes. Release 0.1.0 wrote the snapshot from this file, and
//! the tests compile the same file with the current code.

use std::collections::BTreeMap;

use relaybus::{Event, catalog};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A customer placed an order.
#[derive(Event, Serialize, Deserialize, JsonSchema)]
#[event("order.placed.v1", key = order_id)]
pub(crate) struct OrderPlaced {
    order_id: String,
    lines: Vec<Line>,
    note: Option<String>,
    labels: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Line {
    product: String,
    quantity: u32,
}

/// An order was cancelled.
#[derive(Event, Serialize, Deserialize, JsonSchema)]
#[event("order.cancelled.v1")]
pub(crate) struct OrderCancelled {
    reason: Reason,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Reason {
    OutOfStock,
    Customer { comment: String },
}

#[catalog(schema)]
pub(crate) enum Orders {
    OrderPlaced(OrderPlaced),
    OrderCancelled(OrderCancelled),
}
