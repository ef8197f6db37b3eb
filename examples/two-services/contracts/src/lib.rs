//! The order events that the two services exchange. Both services depend on this crate.

use relaybus::{Event, catalog};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A customer placed an order.
#[derive(Clone, Debug, PartialEq, Eq, Event, Serialize, Deserialize, JsonSchema)]
#[event("order.placed.v1", key = order_id)]
pub struct OrderPlaced {
    /// The id of the order.
    pub order_id: String,
    /// The product that was ordered.
    pub product: String,
}

/// A customer cancelled an order.
#[derive(Clone, Debug, PartialEq, Eq, Event, Serialize, Deserialize, JsonSchema)]
#[event("order.cancelled.v1", key = order_id)]
pub struct OrderCancelled {
    /// The id of the order.
    pub order_id: String,
}

/// An order was shipped.
#[derive(Clone, Debug, PartialEq, Eq, Event, Serialize, Deserialize, JsonSchema)]
#[event("order.shipped.v1", key = order_id)]
pub struct OrderShipped {
    /// The id of the order.
    pub order_id: String,
    /// The company that delivers the parcel.
    pub carrier: String,
}

/// All order events. A test compares their schemas with the snapshot in `schemas/orders.json`.
#[catalog(schema)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderEvents {
    /// A customer placed an order.
    OrderPlaced(OrderPlaced),
    /// A customer cancelled an order.
    OrderCancelled(OrderCancelled),
    /// An order was shipped.
    OrderShipped(OrderShipped),
}
