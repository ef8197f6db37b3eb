//! Sending: an event is confirmed only if a queue has it, and fails permanently only if it can never be sent.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use futures_util::future::join_all;
use lapin::types::AMQPValue;
use relaybus::event::{Headers, RawPayload};
use relaybus::transport::Transport;
use relaybus::{Event, MemoryStore, RelayBus, Route};
use relaybus_testing::fault::{FaultPlan, FaultyStore, Op};
use relaybus_testing::transport_suite::kit::{event, send, send_all};

use serde::{Deserialize, Serialize};

use crate::rig::*;

const UNROUTABLE: &str = "RELAYBUS_RABBITMQ_UNROUTABLE_MESSAGE";

#[tokio::test]
async fn a_plain_amqp_client_can_read_the_payload_and_metadata_of_a_sent_event() {
    let rig = Rig::new();
    let sender = connected(rig.options()).await;
    rig.plain_queue(table([])).await;
    send_all(&sender, THERE, &events(1)).await;
    let message = rig.take(&rig.queue(""), 1).await.remove(0);
    assert_eq!(message.data, br#"{"id":"e0"}"#);
    assert_eq!(header(&message, "cloudEvents:subject"), Some(text("k")));
    let given = message.properties;
    let texts = [
        given.content_type(),
        given.message_id(),
        given.kind(),
        given.app_id(),
    ];
    assert_eq!(
        texts.map(|text| text.as_ref().unwrap().as_str()),
        ["application/json", "e0", "suite.happened.v1", "suite"]
    );
    assert_eq!(
        (*given.delivery_mode(), *given.timestamp()),
        (Some(2), Some(1_767_225_600))
    );
}

/// Uses 150 routing keys, to exceed the number of channels that a connection keeps open.
#[tokio::test]
async fn only_messages_without_a_bound_queue_are_unroutable() {
    let rig = Rig::new();
    let (transport, heard) = listening(rig.options()).await;
    let events = events(150);
    join_all(events.iter().enumerate().map(async |(number, event)| {
        let is_bound = number % 3 != 0;
        let key = format!("{}.{number}", if is_bound { "orders" } else { "nobody" });
        let (_, answer) = send(&transport, &key, &[event]).await;
        assert_eq!(
            answer.err().map(|error| error.code()),
            (!is_bound).then_some(UNROUTABLE)
        );
    }))
    .await;
    heard.until(100).await;
    let careless = connected(rig.options().allow_unroutable(true)).await;
    send_all(&careless, "nobody", &events).await;
}

#[tokio::test]
async fn a_send_succeeds_only_if_the_message_is_queued_even_while_bindings_change() {
    let rig = Rig::new();
    let sender = connected(rig.options()).await;
    rig.plain_queue(table([])).await;
    let (confirmed, returned, is_over) = (
        RefCell::new(BTreeSet::new()),
        Cell::new(0),
        Cell::new(false),
    );
    let sends = join_all((0..50).map(async |lane| {
        for number in (0..u64::MAX).take_while(|_| !is_over.get()) {
            let id = format!("{lane}-{number}");
            match send(&sender, THERE, &[&event(&id, None)]).await.1 {
                Ok(()) => drop(confirmed.borrow_mut().insert(id)),
                Err(_) => returned.set(returned.get() + 1),
            }
        }
    }));
    let changes = async {
        let channel = rig.plain().await;
        for _ in 0..10 {
            let before = (confirmed.borrow().len(), returned.get());
            until("a confirm", async || confirmed.borrow().len() > before.0).await;
            let (queue, exchange) = (rig.queue("").into(), rig.exchange.as_str().into());
            channel
                .queue_unbind(queue, exchange, THERE.into(), table([]))
                .await
                .unwrap();
            until("a return", async || returned.get() > before.1).await;
            rig.bind(&channel).await;
        }
        is_over.set(true);
    };
    tokio::join!(sends, changes);
    let queued = BTreeSet::from_iter(ids_of(&rig.take(&rig.queue(""), 0).await));
    assert_eq!(&queued ^ &confirmed.take(), BTreeSet::new());
}

#[tokio::test]
async fn sending_to_a_full_queue_fails_with_a_retryable_error() {
    let rig = Rig::new();
    let sender = connected(rig.options()).await;
    rig.plain_queue(table([
        ("x-max-length", AMQPValue::LongInt(3)),
        ("x-overflow", text("reject-publish")),
    ]))
    .await;
    let (confirmed, _) = send(&sender, THERE, &Vec::from_iter(&events(10))).await;
    assert_eq!(confirmed, 3);
    fails_with(&sender, "RELAYBUS_RABBITMQ_PUBLISH_REJECTED").await;
}

#[tokio::test]
async fn an_oversized_event_fails_permanently_without_closing_the_connection() {
    let rig = Rig::new();
    let (transport, heard) = listening(rig.options().max_message_size(1000)).await;
    let with_header = |name: usize, value: usize| {
        let mut event = event("e0", None);
        event.headers = Headers::new([("n".repeat(name), "v".repeat(value))]).unwrap();
        event
    };
    let mut large = event("large", None);
    large.payload = RawPayload::new(format!("\"{}\"", "x".repeat(999))).unwrap();
    for (destination, event) in [
        (THERE, large),
        (THERE, with_header(247, 1)),
        (THERE, with_header(1, 131_000)),
        (&"é".repeat(128), event("e0", None)),
        ("orders.\0", event("e0", None)),
    ] {
        let error = send(&transport, destination, &[&event])
            .await
            .1
            .unwrap_err();
        assert_eq!(
            (error.code(), error.is_retryable()),
            (LIMIT_EXCEEDED, false),
            "{error}"
        );
    }
    send_all(&transport, THERE, &[with_header(246, 120_000)]).await;
    heard.until(1).await;
    assert_eq!(rig.proxy.accepted(), 2);
}

#[tokio::test]
async fn no_event_is_sent_before_the_previous_one_of_its_key_is_confirmed() {
    let (rig, run) = (Rig::new(), events(3));
    let sender = connected(rig.options().publish_timeout(NEVER)).await;
    rig.plain_queue(table([])).await;
    deliver(&sender, &[event("before", None)]).await;
    rig.proxy.stall_answers();
    let checking = async {
        assert_eq!(ids_of(&rig.take(&rig.queue(""), 2).await), ["before", "e0"]);
        rig.proxy.resume();
    };
    tokio::join!(send_all(&sender, THERE, &run), checking);
}

#[tokio::test]
async fn a_deleted_exchange_is_recreated_with_its_bindings() {
    let rig = Rig::new();
    let options = rig.options().redeclare_interval(SOON * 10);
    let (sender, channel) = (connected(options.clone()).await, rig.plain().await);
    let (_receiver, heard) = listening(options).await;
    send_all(&sender, THERE, &events(1)).await;
    // Keep the consumer from binding while the exchange is deleted. In RabbitMQ 4.2, that race can leave a broken
    // binding.
    rig.proxy.stall();
    let deleted = channel.exchange_delete(rig.exchange.as_str().into(), Default::default());
    deleted.await.unwrap();
    rig.proxy.resume();
    deliver(&sender, &events(50)).await;
    heard.until(50).await;
}

/// One group has bound its queue again, and another has an hour to do so.
#[tokio::test]
async fn a_sender_waits_for_all_groups_after_its_exchange_was_deleted() {
    for has_open_channel in [true, false] {
        let rig = Rig::new();
        let sender = connected(rig.options().redeclare_interval(NEVER)).await;
        rig.plain_queue(table([])).await;
        if has_open_channel {
            send_all(&sender, THERE, &events(1)).await;
        }
        let channel = rig.plain().await;
        let deleted = channel.exchange_delete(rig.exchange.as_str().into(), Default::default());
        deleted.await.unwrap();
        fails_with(&sender, UNAVAILABLE).await;
        rig.bind(&channel).await;
        let error = fails_with(&sender, UNAVAILABLE).await;
        assert!(error.to_string().contains("for all groups"), "{error}");
    }
}

#[tokio::test]
async fn sends_that_time_out_do_not_accumulate_duplicates() {
    let rig = Rig::new();
    let sender = connected(rig.options().publish_timeout(SOON * 10)).await;
    rig.plain_queue(table([])).await;
    deliver(&sender, &[event("before", None)]).await;
    rig.proxy.stall();
    for _ in 0..5 {
        fails_with(&sender, UNAVAILABLE).await;
    }
    rig.proxy.resume();
    deliver(&sender, &[event("after", None)]).await;
    let queued = ids_of(&rig.take(&rig.queue(""), 2).await);
    assert!(
        queued.iter().filter(|id| *id == "e0").count() <= 2,
        "{queued:?}"
    );
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.changed.v1", key = order_id)]
struct Changed {
    order_id: u32,
}

#[tokio::test]
async fn a_route_sends_the_events_of_one_key_without_a_store_round_trip_for_each() {
    const EVENTS: usize = 180;
    let rig = Rig::new();
    let (_receiver, heard) = listening(rig.options()).await;
    let store = FaultyStore::new(MemoryStore::new(), FaultPlan::new());
    let faults = store.faults().clone();
    let bus = RelayBus::builder(store)
        .source("shop")
        .transport(std::sync::Arc::new(rig.options().build().unwrap()))
        .route(Route::to("rabbitmq", THERE).event::<Changed>())
        .build()
        .unwrap();
    for _ in 0..EVENTS {
        bus.publish_detached(Changed { order_id: 1 }).await.unwrap();
    }
    bus.start().await.unwrap();
    heard.until(EVENTS).await;
    bus.stop().await.unwrap();
    let round_trips: u64 = faults.calls(Op::Turn);
    assert!(round_trips < EVENTS as u64 / 2, "{round_trips}");
}

#[tokio::test]
async fn a_rejected_send_is_reported_until_one_succeeds() {
    let rig = Rig::new();
    let sender = connected(rig.options()).await;
    let error = fails_with(&sender, UNROUTABLE).await;
    assert_eq!(sender.problem(), Some(error.to_string()));
    rig.plain_queue(table([])).await;
    send_all(&sender, THERE, &events(1)).await;
    assert_eq!(sender.problem(), None);
}
