//! Clippy does not object to the forms that the macros require. This case fails only under clippy.

#![deny(clippy::all, clippy::pedantic)]

use relaybus::catalog::HandlerResult;
use relaybus::{Envelope, Event, HandlerContext, catalog, consumer, consumers};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {
    lines: [String; 10],
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.paid.v1")]
struct OrderPaid {
    amount: u8,
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.shipped.v1")]
struct OrderShipped {}

/// One variant is much larger than the others, and all have the same prefix.
#[catalog]
enum Events {
    OrderPlaced(OrderPlaced),
    OrderPaid(OrderPaid),
    OrderShipped(OrderShipped),
}

#[consumer(Events)]
async fn without_await(_: Events) {}

#[expect(clippy::unused_async, reason = "the user's own lint level takes precedence")]
#[consumer(OrderPaid)]
async fn expected(_: OrderPaid) {}

struct Mail;

#[consumers]
impl Mail {
    #[consumer(OrderPaid)]
    async fn without_await_or_self(&self, _: OrderPaid) {}
}

#[consumers(Events, prefix = "clippy", companion = AllMail)]
impl EventsHandlers for Mail {
    async fn on_order_placed(&self, _: &Envelope<OrderPlaced>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
    async fn on_order_paid(&self, _: &Envelope<OrderPaid>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
    async fn on_order_shipped(&self, _: &Envelope<OrderShipped>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
}
