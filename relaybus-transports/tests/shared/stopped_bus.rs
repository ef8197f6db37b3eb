//! A transport does not keep its stopped bus in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::transport::Transport;
use relaybus::{Event, MemoryStore, RelayBus, Route, State, consumer, handlers};
use relaybus_servers::wait::until;
use relaybus_testing::transport_suite::kit::{event, send_all};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("parcel.weighed.v1")]
struct Weighed {}

#[consumer(Weighed, id = "count")]
async fn count(_event: Weighed, calls: State<AtomicUsize>) {
    calls.fetch_add(1, SeqCst);
}

/// Checks a bus that both sends to `destination` and receives from it.
pub(crate) async fn is_freed(transport: impl Transport, destination: &str) {
    let (transport, calls) = (Arc::new(transport), Arc::new(AtomicUsize::new(0)));
    let bus = RelayBus::builder(MemoryStore::new())
        .transport(transport.clone())
        .source("shop")
        .route(Route::to(transport.name(), destination).event::<Weighed>())
        .receive_from(transport.name(), [destination])
        .provide_shared(calls.clone())
        .handlers(handlers![count])
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Weighed {}).await.unwrap();
    let mut foreign = event("foreign", None);
    foreign.event_type = relaybus::event::EventType::stored("parcel.weighed.v1".to_owned());
    foreign.payload = relaybus::event::RawPayload::new("{}").unwrap();
    send_all(&*transport, destination, &[foreign]).await;
    until("both events are handled", async || calls.load(SeqCst) >= 2).await;
    bus.stop().await.unwrap();
    drop(bus);
    until(
        "the bus has dropped its state and its transport",
        async || (Arc::strong_count(&calls), Arc::strong_count(&transport)) == (1, 1),
    )
    .await;
}
