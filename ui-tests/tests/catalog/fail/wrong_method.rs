//! Compile error for `#[catalog]`: handler methods with the wrong signature.

use relaybus::{catalog, catalog::HandlerResult, Envelope, Event, HandlerContext};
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

struct Shipping;
impl OrderEventsHandlers for Shipping {
    async fn on_order_placed(&self, _: &Envelope<OrderShipped>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
    async fn on_order_shipped(&self, _: &Envelope<OrderShipped>) -> HandlerResult {
        Ok(())
    }
}

struct Ledger;
impl OrderEventsHandlers for Ledger {
    async fn on_order_placed(&self, _: &Envelope<OrderPlaced>, _: &HandlerContext) {}
    fn on_order_shipped(&self, _: &Envelope<OrderShipped>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
}

fn main() {}
