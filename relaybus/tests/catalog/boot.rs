//! The startup check of catalogs and modules. It reports all missing handlers and routes in one error, before
//! any I/O.

use relaybus::memory::MemoryTransaction;
use relaybus::{Handler, Route, catalog, consume, consumer, produce};

use super::*;

const GIVEN: &str = "\nThis bus has only the handlers that were registered explicitly: add more with `.handlers(handlers![..])`, or call `.discover_handlers()`";

fn handle<E: Event>(
    builder: RelayBusBuilder<MemoryStore>,
    id: &str,
) -> RelayBusBuilder<MemoryStore> {
    builder.handler(Handler::new(id, |_: Envelope<E>, _| async {}))
}

fn send<E: Event>(
    builder: RelayBusBuilder<MemoryStore>,
    destination: &str,
) -> RelayBusBuilder<MemoryStore> {
    builder
        .source("shop")
        .route(Route::to("wire", destination).event::<E>())
}

fn with_wire() -> RelayBusBuilder<MemoryStore> {
    builder().transport(Arc::new(Wire::default()))
}

async fn starts(builder: RelayBusBuilder<MemoryStore>) {
    let bus = builder.build().unwrap();
    bus.start().await.unwrap();
    bus.stop().await.unwrap();
}

#[tokio::test]
async fn each_event_of_a_registered_catalog_needs_a_handler_or_a_route() {
    starts(handle::<UserRegistered>(with_wire(), "users").catalog(catalog::<UserEvents>())).await;
    starts(send::<UserRegistered>(with_wire(), "users").catalog(catalog::<UserEvents>())).await;
    let bus = handle::<OrderPlaced>(builder(), "placed")
        .catalog(catalog::<OrderEvents>())
        .build()
        .unwrap();
    assert_eq!(
        refused(&bus).await,
        format!(
            "Catalog events without a handler or route:
  - OrderEvents.OrderCancelled (order.cancelled.v1): expected handler method on_order_cancelled
  - OrderEvents.OrderShipped (order.shipped.v1): expected handler method on_order_shipped{GIVEN}"
        )
    );
}

#[tokio::test]
async fn a_consumed_event_needs_a_handler_even_if_it_has_a_route() {
    starts(handle::<UserRegistered>(with_wire(), "users").catalog(consume::<UserEvents>())).await;
    let bus = send::<UserRegistered>(with_wire(), "users")
        .catalog(consume::<UserEvents>())
        .build()
        .unwrap();
    assert_eq!(
        refused(&bus).await,
        format!(
            "Catalog events this service does not cover:
  - users.UserRegistered (user.registered.v1): consumed here, needs handler method on_user_registered{GIVEN}"
        )
    );
}

#[tokio::test]
async fn a_produced_event_needs_a_route_even_if_it_has_a_handler() {
    starts(send::<UserRegistered>(with_wire(), "users").catalog(produce::<UserEvents>())).await;
    let bus = handle::<UserRegistered>(with_wire(), "users")
        .catalog(produce::<UserEvents>())
        .build()
        .unwrap();
    assert_eq!(
        refused(&bus).await,
        "Catalog events this service does not cover:
  - users.UserRegistered (user.registered.v1): this service produces the event, but has no route that sends it to a transport (a local handler does not deliver it to other services)"
    );
}

#[tokio::test]
async fn one_catalog_can_have_produced_and_consumed_subsets() {
    let covered = |builder| {
        send::<OrderCancelled>(
            send::<OrderPlaced>(handle::<OrderShipped>(builder, "shipped"), "orders"),
            "orders",
        )
    };
    let roles = |builder: RelayBusBuilder<MemoryStore>| {
        builder
            .catalog(produce::<OrderEvents>().only::<(OrderPlaced, OrderCancelled)>())
            .catalog(consume::<OrderEvents>().only::<(OrderShipped,)>())
    };
    starts(roles(covered(with_wire()))).await;
    starts(covered(with_wire()).catalog(catalog::<OrderEvents>().only::<Fulfilment>())).await;
    // Each missing handler or route is reported once, even if its event is both produced and consumed, or
    // listed twice.
    let bus = roles(handle::<OrderPlaced>(with_wire(), "placed"))
        .catalog(consume::<OrderEvents>().only::<Fulfilment>())
        .catalog(catalog::<UserEvents>())
        .build()
        .unwrap();
    assert_eq!(
        refused(&bus).await,
        format!(
            "Catalog events this service does not cover:
  - OrderEvents.OrderPlaced (order.placed.v1): this service produces the event, but has no route that sends it to a transport (a local handler does not deliver it to other services)
  - OrderEvents.OrderCancelled (order.cancelled.v1): this service produces the event, but has no route that sends it to a transport
  - OrderEvents.OrderShipped (order.shipped.v1): consumed here, needs handler method on_order_shipped
  - users.UserRegistered (user.registered.v1): expected handler method on_user_registered{GIVEN}"
        )
    );
}

#[tokio::test]
async fn a_failed_startup_check_leaves_the_store_and_transport_unused() {
    let wire = Arc::new(Wire::mapping_names());
    let bus = builder()
        .transport(wire.clone())
        .receive_from("wire", ["orders"])
        .catalog(consume::<OrderEvents>())
        .build()
        .unwrap();
    refused(&bus).await;
    assert_eq!(wire.subscribed.all(), Vec::<String>::new());
    assert!(bus.stop().await.unwrap().graceful, "the bus was left idle");

    // A second bus with the missing handlers can use the same store and transport.
    let again = RelayBus::builder(bus.store().clone())
        .transport(wire.clone())
        .receive_from("wire", ["orders"]);
    let again = handle::<OrderShipped>(handle::<OrderCancelled>(again, "cancelled"), "shipped");
    starts(handle::<OrderPlaced>(again, "placed").catalog(consume::<OrderEvents>())).await;
    assert_eq!(wire.subscribed.all(), ["orders"]);
}

#[consumer(OrderPlaced, id = "shipping.ship")]
async fn ship(_: OrderPlaced) {}

#[consumer(OrderCancelled, id = "shipping.cancel", transactional)]
async fn cancel(_: OrderCancelled, _: &mut MemoryTransaction) {}

relaybus::module! {
    name: shipping,
    consumes: [OrderEvents::{OrderPlaced, OrderCancelled}],
    produces: [OrderEvents::{OrderShipped}],
    handlers: [ship, cancel],
}

#[tokio::test]
async fn startup_checks_the_catalogs_of_a_registered_module() {
    let bus = send::<OrderShipped>(with_wire(), "shipments")
        .module::<shipping>()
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
            "relaybus.transport:wire:shipments",
            "shipping.cancel",
            "shipping.ship"
        ]
    );
    bus.start().await.unwrap();
    bus.stop().await.unwrap();
    let bus = builder()
        .module::<shipping>()
        .module::<shipping>()
        .catalog(consume::<UserEvents>())
        .build()
        .unwrap();
    assert_eq!(
        refused(&bus).await,
        format!(
            "Catalog events this service does not cover:
  - users.UserRegistered (user.registered.v1): consumed here, needs handler method on_user_registered
  - shipping: OrderEvents.OrderShipped (order.shipped.v1) has no route to a transport{GIVEN}"
        )
    );
}
