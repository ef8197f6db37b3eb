//! A handler receives only events of its type, under the current name or a former one. Two events
//! of different types never share an id.

use relaybus::store::{DeliveryStatus, EventStore};
use relaybus::{
    Envelope, Event, Handler, MemoryStore, RelayBus, Result, Route, catalog,
    event::{EventId, RawPayload},
    observe::ErrorInfo,
};
use serde::{Deserialize, Serialize};

use crate::kit::{
    Broker, Note, Placed, Seen, builder, deliveries, memory, note, placed, start_time,
};

/// A different event type whose payload would also decode as a [`Placed`].
#[derive(Event, Serialize, Deserialize, Clone)]
#[event("order.cancelled.v1", key = order_id)]
struct Cancelled {
    order_id: String,
}

/// The renamed version of [`Placed`].
#[derive(Event, Serialize, Deserialize, Clone)]
#[event("order.placed.v2", formerly = ["order.placed.v1", "order.placed.v0"], key = order_id)]
struct PlacedNow {
    order_id: String,
}

#[catalog]
enum Orders {
    PlacedNow(PlacedNow),
    Cancelled(Cancelled),
}

/// A store with one pending delivery for the handler `orders`.
async fn waiting() -> MemoryStore {
    let store = MemoryStore::new();
    let orders = Handler::new("orders", |_: Envelope<Placed>, _| async {});
    builder(store.clone())
        .handler(orders)
        .build()
        .unwrap()
        .publish_detached(placed("o-1", 7))
        .id("1")
        .await
        .unwrap();
    store
}

/// Builds a bus that reuses the handler id `orders` for the event type `E`.
fn reused<E: Event + Clone>(store: MemoryStore) -> (RelayBus<MemoryStore>, Seen<(String, String)>) {
    let seen = Seen::<(String, String)>::default();
    let keep = seen.clone();
    let handler = move |event: Envelope<E>, _| {
        let key = event.key.map(|key| key.to_string());
        keep.handled((event.event_type.to_string(), key.unwrap_or_default()))
    };
    (
        builder(store)
            .handler(Handler::new("orders", handler))
            .build()
            .unwrap(),
        seen,
    )
}

#[tokio::test(start_paused = true)]
async fn a_handler_id_reused_for_another_event_type_dead_letters_the_old_deliveries() {
    let (bus, seen) = reused::<Cancelled>(waiting().await);
    bus.drain().await.unwrap();
    assert_eq!(seen.count(), 0);
    let dead = deliveries(&bus).await.remove(0);
    assert_eq!((dead.status, dead.attempts), (DeliveryStatus::Dead, 0));
    let error = ErrorInfo::from_json(&dead.last_error.unwrap()).unwrap();
    assert_eq!(error.code.as_deref(), Some("RELAYBUS_EVENT_TYPE_MISMATCH"));
    for told in [
        "`orders`",
        "`order.cancelled.v1`",
        "`order.placed.v1`",
        "formerly = \"order.placed.v1\"",
    ] {
        assert!(error.message.contains(told), "{}", error.message);
    }
    // Events of the new type are still handled. After a requeue, a handler that accepts the old
    // type gets the dead letter.
    bus.publish_detached(Cancelled {
        order_id: "o-1".to_owned(),
    })
    .await
    .unwrap();
    assert_eq!((bus.drain().await.unwrap(), seen.count()), (1, 1));
    let (bus, seen) = reused::<PlacedNow>(bus.store().clone());
    bus.requeue(&[dead.id]).await.unwrap();
    bus.drain().await.unwrap();
    assert_eq!(
        seen.all(),
        [("order.placed.v1".to_owned(), "o-1".to_owned())]
    );
}

#[tokio::test(start_paused = true)]
async fn a_renamed_event_is_handled_and_deduplicated_under_both_names() {
    let (bus, seen) = reused::<PlacedNow>(waiting().await);
    assert_eq!(bus.drain().await.unwrap(), 1, "what was stored before");
    let now = || PlacedNow {
        order_id: "o-1".to_owned(),
    };
    assert!(
        bus.publish_detached(now())
            .id("1")
            .await
            .unwrap()
            .is_known()
    );
    bus.publish_detached(now()).id("2").await.unwrap();
    // Local and remote publishers that still use the former name.
    bus.publish_detached(placed("o-2", 7))
        .id("3")
        .await
        .unwrap();
    let received = |id: &str| {
        let payload = RawPayload::new("{\"order_id\":\"o-3\"}").unwrap();
        Envelope::new(
            EventId::new(id).unwrap(),
            Placed::TYPE,
            relaybus::bus::DEFAULT_SOURCE,
            payload,
            start_time(),
        )
    };
    for id in ["2", "4"] {
        bus.receive(received(id)).await.unwrap();
    }
    assert_eq!(bus.drain().await.unwrap(), 3);
    let mut types: Vec<String> = seen
        .all()
        .into_iter()
        .map(|(event_type, _)| event_type)
        .collect();
    types.sort_unstable();
    assert_eq!(
        types,
        [
            "order.placed.v1",
            "order.placed.v1",
            "order.placed.v1",
            "order.placed.v2"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_catalog_finds_an_event_by_its_earlier_names() {
    let mut event = Envelope::new(
        EventId::new("1").unwrap(),
        Placed::TYPE,
        "orders",
        RawPayload::new("{\"order_id\":\"o-1\"}").unwrap(),
        start_time(),
    );
    for name in PlacedNow::FORMERLY.iter().chain([&PlacedNow::TYPE]) {
        event.event_type = name.clone();
        assert!(matches!(
            <Orders as relaybus::catalog::Catalog>::decode(&event)
                .unwrap()
                .payload,
            Orders::PlacedNow(_)
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn a_route_sends_a_renamed_event_under_its_present_name() {
    let broker = Broker::new("kafka");
    let store = MemoryStore::new();
    let routed = |route: Route| {
        builder(store.clone())
            .transport(broker.shared())
            .route(route)
            .build()
            .unwrap()
    };
    let before = routed(Route::to("kafka", "orders").event::<Placed>());
    before.publish_detached(placed("o-1", 7)).await.unwrap();
    let now = routed(Route::to("kafka", "orders").event::<PlacedNow>());
    now.publish_detached(PlacedNow {
        order_id: "o-1".to_owned(),
    })
    .id("2")
    .await
    .unwrap();
    assert_eq!(now.drain().await.unwrap(), 2);
    assert_eq!(broker.attempts().all(), ["orders order.placed.v2 o-1"; 2]);
}

#[tokio::test(start_paused = true)]
async fn an_event_with_the_former_name_reaches_handlers_of_both_names() {
    let seen = Seen::<String>::default();
    let (before, now) = (seen.clone(), seen.clone());
    let bus = memory()
        .handler(Handler::new("before", move |_: Envelope<Placed>, _| {
            before.handled("before")
        }))
        .handler(Handler::new("now", move |_: Envelope<PlacedNow>, _| {
            now.handled("now")
        }))
        .build()
        .unwrap();
    bus.publish_detached(placed("o-1", 7)).await.unwrap();
    bus.drain().await.unwrap();
    bus.publish_detached(PlacedNow {
        order_id: "o-1".to_owned(),
    })
    .await
    .unwrap();
    bus.drain().await.unwrap();
    let mut all = seen.all();
    all[..2].sort_unstable();
    assert_eq!(all, ["before", "now", "now"]);
    assert_eq!(bus.store().parts().admin.backlog().await.unwrap().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn reusing_an_event_id_for_another_type_fails_without_aborting_the_transaction() {
    let seen = Seen::<String>::default();
    let (notes, orders) = (seen.clone(), seen.clone());
    let bus = memory()
        .handler(Handler::new("notes", move |event: Envelope<Note>, _| {
            notes.handled(event.payload.text)
        }))
        .handler(Handler::new("orders", move |event: Envelope<Placed>, _| {
            orders.handled(event.payload.order_id)
        }))
        .build()
        .unwrap();
    bus.publish_detached(note("a")).id("order-1").await.unwrap();
    bus.transaction(async |tx| -> Result<()> {
        let error = bus.publish(tx, placed("o-1", 7)).id("order-1").await.unwrap_err();
        assert_eq!((error.code(), error.is_retryable()), ("RELAYBUS_EVENT_ID_CONFLICT", false));
        let told = "the id `order-1` belongs to an event of type `note.v1`, so this `order.placed.v1` was not stored";
        assert!(error.to_string().starts_with(told), "{error}");
        bus.publish(tx, placed("o-1", 7)).await.map(drop)
    })
    .await
    .unwrap();
    bus.drain().await.unwrap();
    let mut all = seen.all();
    all.sort_unstable();
    assert_eq!(all, ["a", "o-1"]);
}
