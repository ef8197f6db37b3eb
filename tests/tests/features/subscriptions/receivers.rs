//! Received events whose type has no handler yet, no key, or a route.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use relaybus::admin::NeedKind;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, RawPayload};
use relaybus::store::EventQuery;
use relaybus::transport::ReceiveOutcome;
use relaybus::{Envelope, Error, Event, Handler, Route};
use relaybus_testing::InMemoryTransport;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, Opened, number_of, opened};
use serde::{Deserialize, Serialize};

use super::kit::{
    Bus, Handled, act, api, backfill, batch, builder, finish, in_time, need, publish, run, started,
};

/// No handler of this type is linked into the program, so only a bus that is given one can compute its key.
#[derive(Event, Serialize, Deserialize)]
#[event("parcel.sent.v1", key = key)]
struct Sent {
    key: u32,
}

/// Receives messages without keys, whose ids are their numbers, and whose source is that of [`api`].
async fn receive<E: Event>(bus: &Bus, numbers: Range<u32>) {
    for number in numbers {
        let id = EventId::new(number.to_string()).unwrap();
        let payload = RawPayload::new(serde_json::to_string(&opened(number)).unwrap()).unwrap();
        let event = Envelope::new(id, E::TYPE, "api", payload, Timestamp::EPOCH);
        assert_eq!(bus.receive(event).await.unwrap(), ReceiveOutcome::Accepted);
    }
}

pub(crate) async fn a_receiver_stores_a_type_whose_handler_starts_later(database: &TestDatabase) {
    let ledger = Handled::default();
    let receiver: Bus = started(database, [ledger.taking("mail", &[Closed::TYPE])]).await;
    receive::<Opened>(&receiver, 0..20).await;
    let worker: Bus = started(database, [ledger.handler("ledger")]).await;
    receive::<Opened>(&receiver, 20..25).await;
    finish([worker, receiver]).await;
    ledger.assert(0..25);
}

/// The first ten arrive before any process has recorded that the type declares a key.
pub(crate) async fn messages_without_keys_stay_in_order_and_never_park(database: &TestDatabase) {
    let calls: Arc<Mutex<Vec<String>>> = Arc::default();
    let handler = || {
        let calls = Arc::clone(&calls);
        Handler::new("ledger", move |event: Envelope<Sent>, _| {
            let (key, headers) = (event.key.unwrap(), event.headers.as_json());
            let call = format!("{} {key} {headers}", event.id);
            calls.lock().unwrap().push(call);
            std::future::ready(match event.id.as_str() {
                "50" => Err(Error::non_retryable("rejected")),
                _ => Ok(()),
            })
        })
    };
    let receiver: Bus = started(database, []).await;
    receive::<Sent>(&receiver, 0..10).await;
    run(database, [handler()]).await;
    receive::<Sent>(&receiver, 10..115).await;
    let slow = need(&receiver, NeedKind::Behind).await.unwrap();
    assert!(slow.detail.contains("To run keys in parallel"), "{slow:?}");
    run(database, [handler()]).await;
    let expected = (0..115).map(|number| format!("{number} received:parcel.sent.v1 {{}}"));
    assert_eq!(*calls.lock().unwrap(), Vec::from_iter(expected));
    receiver.stop().await.unwrap();
}

pub(crate) async fn a_type_that_declares_no_key_gets_no_implicit_one(database: &TestDatabase) {
    run(database, [Handled::default().taking("raw", &[Sent::TYPE])]).await;
    let receiver: Bus = started(database, []).await;
    receive::<Sent>(&receiver, 0..1).await;
    let stored = receiver.list_events(&EventQuery::all()).await.unwrap();
    assert_eq!(stored.events[0].key, None);
    receiver.stop().await.unwrap();
}

pub(crate) async fn received_events_wait_for_a_handler_although_a_route_came_first(
    database: &TestDatabase,
) {
    let (receiver, ledger) = (started(database, []).await, Handled::default());
    receive::<Opened>(&receiver, 0..5).await;
    publish(&api(database).await, batch(5..10)).await;
    let (relay, broker) = relay(database).await;
    assert_eq!(sent(&relay, &broker).await, Vec::from_iter(5..10));
    run(database, [ledger.handler("ledger")]).await;
    ledger.assert(0..5);
    finish([relay]).await;
    receiver.stop().await.unwrap();
}

/// The events of the source `foreign` look like those that release 0.12.0 received, without a mark.
pub(crate) async fn a_routes_backfill_skips_received_events(database: &TestDatabase) {
    let worker: Bus = started(database, [Handled::default().handler("ledger")]).await;
    let api: Bus = api(database).await;
    let foreign = builder(database, None).await.source("foreign");
    publish(&api, batch(0..5)).await;
    publish(&foreign.build().unwrap(), batch(5..10)).await;
    receive::<Opened>(&worker, 10..15).await;
    let (relay, broker) = relay(database).await;
    publish(&api, batch([15])).await;
    assert_eq!(sent(&relay, &broker).await, [15]);
    act(&api, backfill("relaybus.transport:broker:accounts")).await;
    assert_eq!(sent(&relay, &broker).await, [0, 1, 2, 3, 4, 15]);
    finish([relay, worker]).await;
}

async fn relay(database: &TestDatabase) -> (Bus, InMemoryTransport) {
    let broker = InMemoryTransport::new("broker");
    let relay: Bus = (builder(database, None).await.source("relay"))
        .transport(Arc::new(broker.clone()))
        .route(Route::to("broker", "accounts").event::<Opened>())
        .build()
        .unwrap();
    relay.start().await.unwrap();
    (relay, broker)
}

async fn sent(relay: &Bus, broker: &InMemoryTransport) -> Vec<u32> {
    in_time(relay.until_idle()).await.unwrap();
    let mut numbers = Vec::from_iter(broker.published_to("accounts").iter().map(number_of));
    numbers.sort_unstable();
    numbers
}
