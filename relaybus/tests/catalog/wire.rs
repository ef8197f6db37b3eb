//! Wire names, which replace event type names on the broker: how catalogs and routes set them, and which
//! conflicts are rejected.

use relaybus::{Handler, Route, produce};

use super::*;

fn route() -> relaybus::catalog::CatalogRoute<OrderEvents> {
    Route::catalog(produce::<OrderEvents>(), "wire").destination("orders")
}

fn pair(event: &str, name: &str) -> (String, String) {
    (event.to_owned(), name.to_owned())
}

#[test]
fn wire_names_set_on_a_route_override_those_of_the_catalog() {
    let wire = Arc::new(Wire::mapping_names());
    builder()
        .transport(wire.clone())
        .route(route().wire_type::<OrderPlaced>("Order Placed"))
        .build()
        .unwrap();
    assert_eq!(
        wire.names(),
        [
            pair("order.placed.v1", "Order Placed"),
            pair("order.shipped.v1", "Order Shipped")
        ]
    );
    let wire = Arc::new(Wire::mapping_names());
    builder()
        .transport(wire.clone())
        .route(route().wire_type::<OrderShipped>("Sent"))
        .build()
        .unwrap();
    assert_eq!(wire.names(), [pair("order.shipped.v1", "Sent")]);
}

#[test]
fn a_transport_gets_no_wire_names_for_unrouted_events() {
    let wire = Arc::new(Wire::default());
    let placed = Route::catalog(produce::<OrderEvents>().only::<(OrderPlaced,)>(), "wire");
    builder()
        .transport(wire.clone())
        .route(placed)
        .build()
        .unwrap();
    assert_eq!(wire.names(), []);
    let names = relaybus::catalog::wire_types::<OrderEvents>();
    assert_eq!(names.len(), 1);
    assert_eq!(
        (names[0].event_type.as_str(), names[0].name.as_str()),
        ("order.shipped.v1", "Order Shipped")
    );
}

/// Returns the code and message of the `build` error, and checks that the transport got no wire
/// names.
fn refusal(builder: RelayBusBuilder<MemoryStore>, wire: Wire) -> (&'static str, String) {
    let wire = Arc::new(wire);
    let error = builder.transport(wire.clone()).build().unwrap_err();
    assert_eq!(wire.names(), []);
    (error.code(), error.to_string())
}

#[test]
fn wire_names_are_rejected_if_the_transport_does_not_support_them() {
    let (code, _) = refusal(builder().route(route()), Wire::default());
    assert_eq!(code, "RELAYBUS_WIRE_TYPES_UNSUPPORTED");
}

#[test]
fn a_wire_name_for_an_event_outside_the_route_is_rejected() {
    let role = produce::<OrderEvents>().only::<(OrderPlaced,)>();
    let named = Route::catalog(role, "wire").wire_type::<OrderCancelled>("Order Cancelled");
    assert_eq!(
        refusal(builder().route(named), Wire::mapping_names()),
        (
            "RELAYBUS_CATALOG_UNKNOWN_EVENT",
            "a route of the catalog `OrderEvents` calls `.wire_type(..)` for these events, but does not include them:\n  - order.cancelled.v1 (wire name `Order Cancelled`)".to_owned()
        )
    );
}

#[test]
fn colliding_wire_names_are_rejected() {
    let placed = || Route::catalog(produce::<OrderEvents>().only::<(OrderPlaced,)>(), "wire");
    let two_names = builder()
        .route(placed().destination("a").wire_type::<OrderPlaced>("A"))
        .route(placed().destination("b").wire_type::<OrderPlaced>("B"));
    let one_name = builder().route(route().wire_type::<OrderPlaced>("Order Shipped"));
    let of_a_type = builder().route(route().wire_type::<OrderPlaced>("order.cancelled.v1"));
    let of_a_plain_route = builder()
        .route(route().wire_type::<OrderPlaced>("user.registered.v1"))
        .route(Route::to("wire", "users").event::<UserRegistered>());
    for (clashing, message) in [
        (two_names, "order.placed.v1 has two wire names, `A` and `B`"),
        (
            one_name,
            "order.placed.v1 and order.shipped.v1 would both be sent under the name `Order Shipped`",
        ),
        (
            of_a_type,
            "order.placed.v1 and order.cancelled.v1 would both be sent under the name `order.cancelled.v1`",
        ),
        (
            of_a_plain_route,
            "order.placed.v1 and user.registered.v1 would both be sent under the name `user.registered.v1`",
        ),
    ] {
        assert_eq!(
            refusal(clashing, Wire::mapping_names()),
            (
                "RELAYBUS_WIRE_TYPE_COLLISION",
                format!("wire names of the transport `wire` clash:\n  - {message}")
            )
        );
    }
}

#[test]
fn two_routes_may_give_an_event_the_same_wire_name() {
    let wire = Arc::new(Wire::mapping_names());
    let placed = || {
        Route::catalog(produce::<OrderEvents>().only::<(OrderPlaced,)>(), "wire")
            .wire_type::<OrderPlaced>("A")
    };
    builder()
        .transport(wire.clone())
        .route(placed().destination("a"))
        .route(placed().destination("b"))
        .build()
        .unwrap();
    assert_eq!(wire.names(), [pair("order.placed.v1", "A")]);
}

fn receiving(builder: RelayBusBuilder<MemoryStore>) -> RelayBusBuilder<MemoryStore> {
    let handler = Handler::new("h", |_: Envelope<OrderShipped>, _| async {});
    builder.receive_from("wire", ["orders"]).handler(handler)
}

#[test]
fn a_receiving_transport_gets_wire_names_unless_they_would_rename_outgoing_events() {
    let shipped = vec![pair("order.shipped.v1", "Order Shipped")];
    for builder in [builder(), builder().route(route())] {
        let wire = Arc::new(Wire::mapping_names());
        receiving(builder).transport(wire.clone()).build().unwrap();
        assert_eq!(wire.names(), shipped);
    }
    let (wire, other) = (
        Arc::new(Wire::mapping_names()),
        Handler::raw("other", ["a"], |_, _| async {}),
    );
    let for_others = builder().transport(wire.clone()).handler(other);
    for_others.receive_from("wire", ["orders"]).build().unwrap();
    assert_eq!(wire.names(), shipped);
    let plain = builder().route(Route::to("wire", "copies").event::<OrderShipped>());
    for (builder, wire, cause) in [
        (plain, Wire::mapping_names(), "would change what a route"),
        (builder(), Wire::default(), "no names here"),
    ] {
        let (code, message) = refusal(receiving(builder), wire);
        assert_eq!(code, "RELAYBUS_WIRE_TYPES_UNSUPPORTED");
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn routing_a_catalog_subset_warns_that_the_parent_catalogs_wire_name_is_unused() {
    let (wire, log) = (Arc::new(Wire::mapping_names()), log::Logged::capture());
    let subset = Route::catalog(produce::<Fulfilment>(), "wire").destination("orders");
    builder()
        .transport(wire.clone())
        .route(subset)
        .build()
        .unwrap();
    assert_eq!(wire.names(), []);
    assert_eq!(log.with(r#"wire_name="Order Shipped""#).len(), 1);
}
