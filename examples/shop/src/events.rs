//! What the shop tells of its orders. Events are stored: change them as you would change an API.

use relaybus::{Event, catalog};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A customer placed an order. `total` is in cents.
#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = order_id)]
pub struct OrderPlaced {
    pub order_id: Uuid,
    pub email: String,
    pub total: i64,
}

/// The order was paid.
#[derive(Event, Serialize, Deserialize)]
#[event("order.paid.v1", key = order_id)]
pub struct OrderPaid {
    pub order_id: Uuid,
    pub email: String,
    pub total: i64,
}

/// The order was cancelled before it was paid.
#[derive(Event, Serialize, Deserialize)]
#[event("order.cancelled.v1", key = order_id)]
pub struct OrderCancelled {
    pub order_id: Uuid,
    pub email: String,
    pub total: i64,
}

/// All of them, for handlers that must miss none.
#[catalog]
pub enum OrderEvents {
    Placed(OrderPlaced),
    Paid(OrderPaid),
    Cancelled(OrderCancelled),
}

/// A note of the shop to itself, published with a delay: look whether the order was paid.
#[derive(Event, Serialize, Deserialize)]
#[event("shop.payment_due.v1")]
pub struct PaymentDue {
    pub order_id: Uuid,
}

/// The time to pay has run out. It is set as a timer, which a payment or a cancellation cancels.
#[derive(Event, Serialize, Deserialize)]
#[event("shop.payment_overdue.v1")]
pub struct PaymentOverdue {
    pub order_id: Uuid,
}

/// The delayed events and timers that the shop publishes for itself.
#[catalog]
pub enum Reminders {
    PaymentDue(PaymentDue),
    PaymentOverdue(PaymentOverdue),
}
