//! The events of an order. Their ordering key is the order's id.

use relaybus::Event;
use serde::{Deserialize, Serialize};

/// A customer has placed an order.
#[derive(Event, Serialize, Deserialize, Clone, Debug)]
#[event("OrderPlaced", key = order_id)]
pub struct OrderPlaced {
    /// The order's id.
    pub order_id: String,
    /// The customer's name.
    pub customer: String,
    /// The price, in cents.
    pub total: i64,
}

impl OrderPlaced {
    /// Creates the event.
    #[must_use]
    pub fn new(order_id: &str, customer: &str, total: i64) -> Self {
        Self {
            order_id: order_id.to_owned(),
            customer: customer.to_owned(),
            total,
        }
    }
}

#[derive(Event, Serialize, Deserialize)]
#[event("OrderPaid", key = order_id)]
pub(crate) struct OrderPaid {
    pub(crate) order_id: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("OrderShipped", key = order_id)]
pub(crate) struct OrderShipped {
    pub(crate) order_id: String,
}
