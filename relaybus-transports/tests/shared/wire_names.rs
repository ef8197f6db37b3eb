//! A catalog's wire names between two buses, on any broker.

use std::sync::Arc;
use std::time::Duration;

use relaybus::catalog::wire_types;
use relaybus::codec::{JsonEnvelope, body};
use relaybus::transport::Transport;
use relaybus::{Envelope, Event, Handler, MemoryStore, RelayBus, Route, catalog, produce};
use relaybus_testing::InMemoryTransport;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("parcel.sent.v1")]
struct Sent {
    number: u32,
}

#[catalog]
enum Parcels {
    #[wire("Parcel was sent")]
    Sent(Sent),
}

#[catalog(of = Parcels)]
enum Outbound {
    Sent(Sent),
}

/// Checks that a handler receives an event both under its `#[wire]` name and under its event type, although the
/// receiver's codec is configured with neither.
pub(crate) async fn are_received(
    name: &str,
    destination: &str,
    transport: impl Fn(JsonEnvelope) -> Arc<dyn Transport>,
) {
    are_required(name, &transport);
    let codec = JsonEnvelope::typed_by(body("name")).id(body("id"));
    let codec = codec.payload("data").build().unwrap();
    let bus = || RelayBus::builder(MemoryStore::new()).transport(transport(codec.clone()));
    let (handled, mut numbers) = tokio::sync::mpsc::unbounded_channel();
    let handler = Handler::new("tracking", move |event: Envelope<Sent>, _| {
        handled.send(event.payload.number).unwrap();
        std::future::ready(())
    });
    let receiver = bus().receive_from(name, [destination]).handler(handler);
    let receiver = receiver.build().unwrap();
    receiver.start().await.unwrap();
    let senders = [
        bus()
            .source("shop")
            .route(Route::catalog(produce::<Parcels>(), name).destination(destination)),
        bus()
            .source("shop")
            .route(Route::catalog(produce::<Outbound>(), name).destination(destination)),
    ];
    for (number, sender) in (0..).zip(senders) {
        let sender = sender.build().unwrap();
        sender.start().await.unwrap();
        sender.publish_detached(Sent { number }).await.unwrap();
        let received = tokio::time::timeout(Duration::from_secs(120), numbers.recv());
        assert_eq!(received.await.unwrap(), Some(number));
        sender.stop().await.unwrap();
    }
    receiver.stop().await.unwrap();
}

/// Checks that `build` rejects a receiver whose route keeps it from applying a wire name, unless its codec or
/// another transport has the name.
fn are_required(name: &str, transport: impl Fn(JsonEnvelope) -> Arc<dyn Transport>) {
    let bus = |names| {
        let codec = JsonEnvelope::typed_by(body("name"))
            .id(body("id"))
            .payload("data");
        RelayBus::builder(MemoryStore::new())
            .source("tracking")
            .transport(transport(codec.wire_types(names).build().unwrap()))
            .receive_from(name, ["parcels"])
            .handler(Handler::new("tracking", async |_: Envelope<Sent>, _| {}))
            .route(Route::to(name, "copies").event::<Sent>())
    };
    let error = bus(Vec::new()).build().unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_WIRE_TYPES_UNSUPPORTED");
    assert!(error.to_string().contains("`Parcel was sent`"), "{error}");
    bus(wire_types::<Parcels>()).build().unwrap();
    let other = Arc::new(InMemoryTransport::new("other"));
    let route = Route::catalog(produce::<Parcels>(), "other");
    bus(Vec::new())
        .transport(other)
        .route(route)
        .build()
        .unwrap();
}
