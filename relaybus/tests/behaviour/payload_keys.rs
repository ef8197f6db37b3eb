//! A received event takes a missing key, priority or tenant from its payload.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use relaybus::event::{
    EventId, EventType, Headers, OrderingKey, PRIORITY_HEADER, Priority, RawPayload, Scheduling,
    TENANT_HEADER,
};
use relaybus::seal::Sealer;
use relaybus::store::{DeliveryStatus, EventQuery, EventStore};
use relaybus::transport::ReceiveOutcome;
use relaybus::{BoxError, Envelope, Event, Handler, MemoryStore, RelayBus, Route, consumer};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::kit::{Broker, Logged, Placed, Seen, builder, deliveries, memory, soon, start_time};

#[derive(Event, Serialize, Deserialize)]
#[event("tagged.v2", formerly = "tagged.v1", key = |event| event.tags[0].clone())]
struct Tagged {
    tags: Vec<Option<String>>,
}

#[derive(Event, Serialize, Deserialize)]
#[event("export.asked.v1", priority = urgency, tenant = customer)]
struct Export {
    urgency: Priority,
    customer: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("shelf.counted.v1", key = shelf)]
struct Counted {
    shelf: u32,
}

#[consumer(Counted, id = "shelves.count")]
async fn count(_: Counted) {}

fn message(id: &str, event_type: &str, payload: &Value) -> Envelope {
    let (id, event_type) = (
        EventId::new(id).unwrap(),
        EventType::new(event_type).unwrap(),
    );
    let payload = RawPayload::new(payload.to_string()).unwrap();
    Envelope::new(id, event_type, "elsewhere", payload, start_time())
}

fn tagged(id: &str, tags: &Value) -> Envelope {
    message(id, "tagged.v2", &json!({ "tags": tags }))
}

fn export(id: &str) -> Envelope {
    message(
        id,
        "export.asked.v1",
        &json!({ "urgency": "high", "customer": "acme" }),
    )
}

fn takes<E: Event>() -> Handler {
    Handler::new(E::TYPE, |_: Envelope<E>, _| async {})
}

fn reading<E: Event>() -> RelayBus<MemoryStore> {
    memory().handler(takes::<E>()).build().unwrap()
}

/// Passes the event to the inbox, and returns the stored copy.
async fn stored(bus: &RelayBus<MemoryStore>, event: Envelope) -> Envelope {
    let id = event.id.clone();
    assert_eq!(bus.receive(event).await.unwrap(), ReceiveOutcome::Accepted);
    let page = bus
        .store()
        .parts()
        .admin
        .list_events(&EventQuery::all())
        .await
        .unwrap();
    Envelope::clone(page.events.iter().find(|event| event.id == id).unwrap())
}

#[tokio::test(start_paused = true)]
async fn reading_keys_from_payloads_keeps_received_events_in_order_during_a_retry() {
    let without = memory().keys_from_payloads(false);
    for (bus, order) in [(memory(), [1, 2, 3]), (without, [1, 3, 2])] {
        let (seen, has_failed) = (Seen::<u32>::default(), AtomicBool::new(false));
        let keep = seen.clone();
        let handler = Handler::new("orders", move |event: Envelope<Placed>, _| {
            if event.payload.number == 2 && !has_failed.swap(true, Relaxed) {
                return std::future::ready(Err(BoxError::from("not now")));
            }
            keep.push(event.payload.number);
            std::future::ready(Ok(()))
        });
        let bus = bus.retry(soon(2)).handler(handler).build().unwrap();
        for number in [1, 2, 1, 3] {
            let payload = json!({ "order_id": "o", "number": number });
            let event = message(&number.to_string(), "order.placed.v1", &payload);
            bus.receive(event).await.unwrap();
        }
        bus.start().await.unwrap();
        seen.until(3).await;
        bus.stop().await.unwrap();
        assert_eq!(seen.all(), order);
    }
}

#[tokio::test(start_paused = true)]
async fn the_key_of_a_broker_message_overrides_the_key_in_the_payload() {
    let (bus, log) = (reading::<Tagged>(), Logged::capture());
    let mut keyed = tagged("1", &json!(["a"]));
    keyed.key = OrderingKey::new("own").ok();
    assert_eq!(stored(&bus, keyed).await.key.unwrap(), "own");
    let former = message("2", "tagged.v1", &json!({ "tags": ["a"] }));
    assert_eq!(stored(&bus, former).await.key.unwrap(), "a");
    assert_eq!(stored(&bus, tagged("3", &json!([null]))).await.key, None);
    assert_eq!(log.with("a received"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_event_is_stored_without_a_key_if_key_extraction_fails() {
    for tags in [json!([]), json!([""]), json!(["k".repeat(65_537)])] {
        let (bus, log) = (reading::<Tagged>(), Logged::capture());
        for id in ["1", "2"] {
            assert_eq!(stored(&bus, tagged(id, &tags)).await.key, None);
        }
        assert_eq!(log.with("without its declared key").len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_payload_that_does_not_parse_is_stored_without_a_key() {
    let (bus, log) = (reading::<Tagged>(), Logged::capture());
    assert_eq!(stored(&bus, tagged("1", &json!("secret"))).await.key, None);
    assert_eq!(log.with("cannot park its key").len(), 1);
    assert_eq!(log.with("secret"), [""; 0]);
    bus.drain().await.unwrap();
    assert_eq!(deliveries(&bus).await[0].status, DeliveryStatus::Pending);
}

#[tokio::test(start_paused = true)]
async fn a_missing_priority_or_tenant_comes_from_the_payload() {
    let bus = reading::<Export>();
    for (header, priority, tenant) in [
        (("other", "kept"), Priority::High, "acme"),
        ((PRIORITY_HEADER, "low"), Priority::Low, "acme"),
        ((TENANT_HEADER, "own"), Priority::High, "own"),
    ] {
        let mut event = export(header.0);
        event.headers = Headers::new([header]).unwrap();
        let headers = stored(&bus, event).await.headers;
        assert_eq!(
            Scheduling::of(&headers),
            Scheduling::new(priority).tenant(tenant)
        );
        assert_eq!(headers.get(header.0), Some(header.1));
    }
}

#[tokio::test(start_paused = true)]
async fn reading_a_key_from_a_payload_needs_the_rust_type_but_no_local_handler() {
    let store = MemoryStore::new();
    let all = Handler::raw(
        "all",
        ["tagged.v2", "shelf.counted.v1", "unknown.v1"],
        |_, _| async {},
    );
    let worker = builder(store.clone()).handler(all).build().unwrap();
    worker.start().await.unwrap();
    worker.stop().await.unwrap();
    let bus = builder(store)
        .transport(Broker::new("kafka").shared())
        .route(Route::to("kafka", "tags").event::<Tagged>());
    let bus = bus.build().unwrap();
    assert_eq!(
        stored(&bus, tagged("1", &json!(["a"]))).await.key.unwrap(),
        "a"
    );
    let counted = message("2", "shelf.counted.v1", &json!({ "shelf": 4 }));
    assert_eq!(stored(&bus, counted).await.key.unwrap(), "4");
    let unknown = message("3", "unknown.v1", &json!({}));
    assert_eq!(stored(&bus, unknown).await.key, None);
}

#[tokio::test(start_paused = true)]
async fn the_key_is_read_before_the_payload_is_encrypted() {
    struct Opaque;
    impl Sealer for Opaque {
        fn seal(&self, _: &Envelope) -> Result<Option<String>, BoxError> {
            Ok(Some("sealed".to_owned()))
        }

        fn open(&self, _: &Envelope, _: &str) -> Result<String, BoxError> {
            Err("never opened".into())
        }
    }
    let bus = memory().sealer(Opaque);
    let bus = bus.handler(takes::<Tagged>()).build().unwrap();
    let event = stored(&bus, tagged("1", &json!(["a"]))).await;
    assert_eq!(event.payload.as_str(), r#""sealed""#);
    assert_eq!(event.key.unwrap(), "a");
}
