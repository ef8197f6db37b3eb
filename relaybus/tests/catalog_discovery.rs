//! `discover_handlers` also finds catalog handlers and module contracts. This test is a separate
//! program, because discovery finds every linked handler.

use relaybus::{
    Envelope, Event, HandlerContext, MemoryStore, RelayBus, bus::RelayBusBuilder, catalog,
    catalog::HandlerResult, consume, consumer, consumers,
};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.shipped.v1")]
struct OrderShipped {}

#[derive(Event, Serialize, Deserialize)]
#[event("user.registered.v1")]
struct UserRegistered {}

#[catalog]
enum OrderEvents {
    OrderPlaced(OrderPlaced),
    OrderShipped(OrderShipped),
}

#[catalog]
enum UserEvents {
    UserRegistered(UserRegistered),
}

struct Shipping;

#[consumers(OrderEvents)]
impl OrderEventsHandlers for Shipping {
    async fn on_order_placed(
        &self,
        _: &Envelope<OrderPlaced>,
        _: &HandlerContext,
    ) -> HandlerResult {
        Ok(())
    }
    async fn on_order_shipped(
        &self,
        _: &Envelope<OrderShipped>,
        _: &HandlerContext,
    ) -> HandlerResult {
        Ok(())
    }
}

#[consumer(OrderPlaced, id = "shipping.log")]
async fn log(_: OrderPlaced) {}

relaybus::module! {
    name: shipping,
    consumes: [OrderEvents],
    produces: [OrderEvents::{OrderShipped}],
    handlers: [Shipping, log],
}

fn builder() -> RelayBusBuilder<MemoryStore> {
    RelayBus::builder(MemoryStore::new()).provide(Shipping)
}

#[tokio::test]
async fn discovery_does_not_duplicate_an_explicitly_registered_handler() {
    // Adding the module explicitly as well does not register its handlers twice.
    let bus = builder()
        .discover_handlers()
        .module::<shipping>()
        .catalog(consume::<UserEvents>())
        .build()
        .unwrap();
    let ids: Vec<_> = bus
        .handlers()
        .iter()
        .map(|handler| handler.id.to_string())
        .collect();
    assert_eq!(
        ids,
        [
            "Shipping.on_order_placed",
            "Shipping.on_order_shipped",
            "shipping.log"
        ]
    );
    assert_eq!(
        bus.start().await.unwrap_err().to_string(),
        "Catalog events this service does not cover:
  - UserEvents.UserRegistered (user.registered.v1): consumed here, needs handler method on_user_registered
  - shipping: OrderEvents.OrderShipped (order.shipped.v1) has no route to a transport
A crate that is never referenced is not linked, so its handlers are not discovered: add `use the_crate as _;` where you build the bus"
    );
}
