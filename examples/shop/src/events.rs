//! The events that the shop publishes. Stored events outlive a deployment, so keep changes backward compatible.

use relaybus::{DeadLettered, Event, catalog};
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

/// All order events. A handler that matches on this enum fails to compile if it misses one.
#[catalog]
pub enum OrderEvents {
    Placed(OrderPlaced),
    Paid(OrderPaid),
    Cancelled(OrderCancelled),
}

/// A delayed event that triggers a payment reminder if the order is still unpaid.
#[derive(Event, Serialize, Deserialize)]
#[event("shop.payment_due.v1")]
pub struct PaymentDue {
    pub order_id: Uuid,
}

/// The payment deadline has passed. A timer publishes this event, unless the order is paid or cancelled first.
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

/// What the bus itself publishes when a delivery fails permanently.
#[catalog]
pub enum Failures {
    DeadLettered(DeadLettered),
}
