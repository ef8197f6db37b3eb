//! Publishing: its options, its validation before any store call, and its transactions.

use std::sync::{Arc, OnceLock};

use relaybus::{
    DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, MemoryStore, RelayBus, Result,
    bus::UnroutedEvents,
    event::{EventId, RawPayload},
    store::EventStore,
};
use serde::{Deserialize, Serialize};

use crate::kit::{
    Logged, Note, Placed, Probe, Seen, Shipped, builder, deliveries, memory, ms, note, pass,
    placed, secs, shipped, soon, start_time,
};

/// A bus whose handlers keep the envelopes they get.
fn keeping(store: MemoryStore) -> (RelayBus<MemoryStore>, Seen<Envelope<RawPayload>>) {
    let seen = Seen::default();
    let (orders, shipments, notes) = (seen.clone(), seen.clone(), seen.clone());
    let bus = builder(store)
        .source("orders")
        .handler(Handler::new("orders", move |event: Envelope<Placed>, _| {
            keep(&orders, &event)
        }))
        .handler(Handler::new(
            "shipments",
            move |event: Envelope<Shipped>, _| keep(&shipments, &event),
        ))
        .handler(Handler::new("notes", move |event: Envelope<Note>, _| {
            keep(&notes, &event)
        }))
        .build()
        .unwrap();
    (bus, seen)
}

fn keep<E: Event>(
    seen: &Seen<Envelope<RawPayload>>,
    event: &Envelope<E>,
) -> std::future::Ready<()> {
    let payload = RawPayload::stored(serde_json::to_string(&event.payload).unwrap());
    seen.push(event.with_payload(payload));
    std::future::ready(())
}

async fn keys(bus: &RelayBus<MemoryStore>) -> Vec<Option<String>> {
    let mut keys = Vec::new();
    for delivery in deliveries(bus).await {
        keys.push(delivery.key.map(|key| key.as_str().to_owned()));
    }
    keys
}

#[tokio::test(start_paused = true)]
async fn an_explicit_key_overrides_the_key_that_the_event_declares() {
    let (bus, _) = keeping(MemoryStore::new());
    bus.publish_detached(placed("own", 1)).await.unwrap();
    bus.publish_detached(placed("own", 1))
        .key("explicit")
        .await
        .unwrap();
    bus.publish_detached(placed("own", 1))
        .without_key()
        .await
        .unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    bus.publish_detached(note("a"))
        .key("explicit")
        .await
        .unwrap();
    let expected = [Some("own"), Some("explicit"), None, None, Some("explicit")];
    assert_eq!(keys(&bus).await, expected.map(|key| key.map(str::to_owned)));
}

#[tokio::test(start_paused = true)]
async fn an_explicit_key_applies_to_every_event_of_a_published_batch() {
    let (bus, _) = keeping(MemoryStore::new());
    let mixed = || {
        EventBatch::new()
            .with(placed("a", 1))
            .with(shipped("b"))
            .with(note("c"))
    };
    bus.publish_all_detached(mixed()).await.unwrap();
    bus.publish_all_detached(mixed()).key("all").await.unwrap();
    let expected = [
        Some("a"),
        Some("b"),
        None,
        Some("all"),
        Some("all"),
        Some("all"),
    ];
    assert_eq!(keys(&bus).await, expected.map(|key| key.map(str::to_owned)));
}

#[tokio::test(start_paused = true)]
async fn an_explicit_key_replaces_an_invalid_key_of_the_event() {
    let (bus, _) = keeping(MemoryStore::new());
    let error = bus.publish_detached(placed("", 1)).await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
    assert!(
        error
            .to_string()
            .starts_with("an ordering key must not be empty"),
        "{error}"
    );
    bus.publish_detached(placed("", 1))
        .key("explicit")
        .await
        .unwrap();
    bus.publish_detached(placed("", 1))
        .without_key()
        .await
        .unwrap();
    assert_eq!(keys(&bus).await, [Some("explicit".to_owned()), None]);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_event_is_handled_when_its_time_has_come() {
    let (bus, seen) = keeping(MemoryStore::new());
    bus.start().await.unwrap();
    bus.publish_detached(note("later"))
        .delay("5m")
        .await
        .unwrap();
    pass(secs(299)).await;
    assert_eq!(seen.count(), 0);
    pass(secs(2)).await;
    assert_eq!(seen.count(), 1);
    bus.publish_detached(note("never"))
        .delay(std::time::Duration::MAX)
        .await
        .unwrap();
    pass(secs(60)).await;
    assert_eq!(seen.count(), 1);
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_envelope_carries_the_publish_options() {
    let (bus, seen) = keeping(MemoryStore::new());
    let at = "2025-12-24T18:00:00Z".parse().unwrap();
    let receipt = bus
        .publish_detached(placed("o-1", 7))
        .id("mine")
        .header("tenant", "first")
        .header("region", "eu")
        .header("tenant", "acme")
        .correlation_id("flow-1")
        .causation_id("command-1")
        .occurred_at(at)
        .await
        .unwrap();
    assert_eq!((receipt.id.as_str(), receipt.is_known()), ("mine", false));
    bus.drain().await.unwrap();
    let event = seen.all().remove(0);
    assert_eq!(
        (event.id.as_str(), event.event_type.as_str(), &*event.source),
        ("mine", "order.placed.v1", "orders")
    );
    assert_eq!(
        event.headers.as_json(),
        r#"{"tenant":"acme","region":"eu"}"#
    );
    assert_eq!(
        (&*event.correlation_id, event.causation_id.as_deref()),
        ("flow-1", Some("command-1"))
    );
    assert_eq!(
        (event.occurred_at, event.key.unwrap().as_str()),
        (at, "o-1")
    );
    assert_eq!(event.payload.as_str(), r#"{"order_id":"o-1","number":7}"#);
}

#[tokio::test(start_paused = true)]
async fn unset_publish_options_have_their_defaults() {
    let (bus, seen) = keeping(MemoryStore::new());
    let id = bus.publish_detached(note("a")).await.unwrap().id;
    bus.drain().await.unwrap();
    let event = seen.all().remove(0);
    assert_eq!(
        (
            &event.id,
            &*event.correlation_id,
            event.causation_id.as_deref()
        ),
        (&id, id.as_str(), None)
    );
    assert_eq!(
        (event.occurred_at, event.headers.is_empty(), event.key),
        (start_time(), true, None)
    );
}

#[tokio::test(start_paused = true)]
async fn publish_options_apply_to_every_event_of_a_batch() {
    let (bus, seen) = keeping(MemoryStore::new());
    let receipts = bus
        .publish_all_detached([note("a"), note("b")])
        .header("tenant", "acme")
        .correlation_id("flow-1")
        .delay("1s")
        .await
        .unwrap();
    assert_eq!(bus.drain().await.unwrap(), 0, "both are delayed");
    pass(secs(1)).await;
    assert_eq!(bus.drain().await.unwrap(), 2);
    let events = seen.all();
    assert!(
        events
            .iter()
            .map(|event| &event.id)
            .eq(receipts.iter().map(|receipt| &receipt.id))
    );
    assert!(
        events
            .iter()
            .all(|event| event.headers.get("tenant") == Some("acme")
                && &*event.correlation_id == "flow-1")
    );
}

#[tokio::test(start_paused = true)]
async fn generated_ids_increase_and_the_generator_can_be_replaced() {
    let (bus, _) = keeping(MemoryStore::new());
    let mut ids = Vec::new();
    for _ in 0..100 {
        ids.push(bus.publish_detached(note("a")).await.unwrap().id);
    }
    assert!(ids.windows(2).all(|pair| pair[0] < pair[1]));
    let bus = memory()
        .event_ids(|| EventId::new("fixed").unwrap())
        .build()
        .unwrap();
    assert_eq!(
        bus.publish_detached(note("a")).await.unwrap().id.as_str(),
        "fixed"
    );
}

#[tokio::test(start_paused = true)]
async fn published_events_are_deduplicated_by_id() {
    let (bus, seen) = keeping(MemoryStore::new());
    for is_known in [false, true, true] {
        let receipt = bus.publish_detached(note("a")).id("same").await.unwrap();
        assert_eq!(
            (receipt.id.as_str(), receipt.is_known()),
            ("same", is_known)
        );
    }
    assert_eq!(bus.drain().await.unwrap(), 1);
    assert!(
        bus.publish_detached(note("changed"))
            .id("same")
            .await
            .unwrap()
            .is_known()
    );
    assert_eq!(
        (bus.drain().await.unwrap(), seen.count()),
        (0, 1),
        "not even after it completed"
    );
}

#[tokio::test(start_paused = true)]
async fn republishing_an_id_runs_only_newly_added_handlers() {
    let store = MemoryStore::new();
    let (old, first) = keeping(store.clone());
    old.publish_detached(note("a")).id("same").await.unwrap();
    old.drain().await.unwrap();
    let second = Seen::<String>::default();
    let (again, added) = (second.clone(), second.clone());
    let new = builder(store)
        .clock(relaybus::clock::VirtualClock::starting_at(
            start_time().after(secs(2)),
        ))
        .source("orders")
        .handler(Handler::new("notes", move |_: Envelope<Note>, _| {
            again.handled("notes")
        }))
        .handler(Handler::new("added", move |_: Envelope<Note>, _| {
            added.handled("added")
        }))
        .build()
        .unwrap();
    assert_eq!(
        new.drain().await.unwrap(),
        0,
        "a handler added later gets nothing of what was published before"
    );
    new.publish_detached(note("a")).id("same").await.unwrap();
    new.drain().await.unwrap();
    assert_eq!((first.count(), second.all()), (1, vec!["added".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn publishing_an_event_without_a_handler_warns_or_fails_as_configured() {
    let log = Logged::capture();
    let bus = memory().build().unwrap();
    for _ in 0..3 {
        bus.publish_detached(note("a")).await.unwrap();
    }
    bus.publish_detached(placed("a", 1)).await.unwrap();
    assert_eq!(log.with("event_type=note.v1").len(), 1, "once a type");
    assert_eq!(log.with("no handler and no route").len(), 2);

    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone())
        .unrouted_events(UnroutedEvents::Reject)
        .leave_out(["*"])
        .build()
        .unwrap();
    let error = bus.publish_detached(note("a")).await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
    assert_eq!(
        error.to_string(),
        "event `note.v1` has no handler and no route: register one, or allow unrouted events with `.unrouted_events(..)` on the bus builder"
    );
    assert_eq!(store.calls().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_event_blocks_its_key_only_with_the_in_order_option() {
    let (bus, seen) = keeping(MemoryStore::new());
    bus.publish_detached(placed("a", 1))
        .delay("10m")
        .await
        .unwrap();
    bus.publish_detached(placed("a", 2)).await.unwrap();
    bus.publish_detached(placed("b", 3))
        .delay("10m")
        .in_order()
        .await
        .unwrap();
    bus.publish_detached(placed("b", 4)).await.unwrap();
    assert_eq!(
        bus.drain().await.unwrap(),
        1,
        "the payment of `a` waits for nobody"
    );
    pass(secs(601)).await;
    assert_eq!(bus.drain().await.unwrap(), 3);
    let payloads: Vec<String> = seen
        .all()
        .iter()
        .map(|event| event.payload.as_str().to_owned())
        .collect();
    let place = |number: u32| {
        payloads
            .iter()
            .position(|text| text.ends_with(&format!("{number}}}")))
            .unwrap()
    };
    assert!(place(2) == 0 && place(3) < place(4), "{payloads:?}");
    assert!(
        seen.all().iter().all(|event| event.key.is_some()),
        "it keeps its key"
    );
}

#[derive(Event, Serialize, Deserialize)]
#[event("amount.v1", validate = check_amount)]
struct Amount(i64);

fn check_amount(amount: &Amount) -> std::result::Result<(), String> {
    if amount.0 >= 0 {
        Ok(())
    } else {
        Err(format!("{} is negative", amount.0))
    }
}

#[derive(Event, Deserialize)]
#[event("unserializable.v1")]
struct Unserializable;

impl Serialize for Unserializable {
    fn serialize<S: serde::Serializer>(&self, _: S) -> std::result::Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom("no way"))
    }
}

/// Tries to publish invalid events. Returns each error with the text that it should contain.
async fn refusals<S: EventStore>(
    bus: &RelayBus<S>,
    handle: &mut S::Transaction,
) -> [(&'static str, Error); 14] {
    let n = || note("a");
    let refused = [
        (
            "validation refused it",
            bus.publish(handle, Amount(-5)).await,
        ),
        (
            "not serialize as JSON",
            bus.publish(handle, Unserializable).await,
        ),
        ("NUL", bus.publish(handle, note("a\0b")).await),
        (
            "must not be empty",
            bus.publish(handle, placed("", 1)).await,
        ),
        ("must not be empty", bus.publish(handle, n()).key("").await),
        ("NUL", bus.publish(handle, n()).key("a\0").await),
        (
            "65537 bytes",
            bus.publish(handle, n()).key("k".repeat(65_537)).await,
        ),
        (
            "`soon` is not a duration",
            bus.publish(handle, n()).delay("soon").await,
        ),
        (
            "header `x`",
            bus.publish(handle, n()).header("x", "\0").await,
        ),
        ("header ``", bus.publish(handle, n()).header("", "x").await),
        (
            "id must have 1 to 1024 bytes",
            bus.publish(handle, n()).id("").await,
        ),
        (
            "id must have 1 to 1024 bytes",
            bus.publish(handle, n()).id("i".repeat(1025)).await,
        ),
        (
            "a correlation id",
            bus.publish(handle, n()).correlation_id("\0").await,
        ),
        (
            "a causation id",
            bus.publish(handle, n()).causation_id("").await,
        ),
    ];
    refused.map(|(expected, result)| (expected, result.unwrap_err()))
}

#[tokio::test(start_paused = true)]
async fn an_unstorable_event_fails_before_any_store_call() {
    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone()).build().unwrap();
    let mut tx = bus.begin().await.unwrap();
    let handle = tx.store_transaction();
    let refused = refusals(&bus, handle).await;
    for (expected, error) in &refused {
        assert!(error.to_string().contains(expected), "{expected}: {error}");
    }
    assert_eq!(refused[0].1.code(), "RELAYBUS_EVENT_VALIDATION");
    assert_eq!(refused[1].1.code(), "RELAYBUS_EVENT_VALIDATION");
    assert_eq!(refused[2].1.code(), "RELAYBUS_EVENT_VALIDATION");
    assert!(
        refused[3..]
            .iter()
            .all(|(_, error)| error.code() == "RELAYBUS_CONFIGURATION")
    );
    let batch = EventBatch::new()
        .with(note("good"))
        .with(Amount(-1))
        .with(note("also good"));
    assert_eq!(
        bus.publish_all(handle, batch).await.unwrap_err().code(),
        "RELAYBUS_EVENT_VALIDATION"
    );
    assert!(
        bus.publish_all(handle, EventBatch::new())
            .await
            .unwrap()
            .is_empty()
    );
    assert_eq!(store.calls().all(), ["begin"], "nothing was sent");

    bus.publish(handle, note("good")).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(
        store.calls().all(),
        ["begin", "append"],
        "and the transaction is as good as new"
    );
}

#[tokio::test(start_paused = true)]
async fn publishing_a_batch_makes_one_store_call() {
    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone()).build().unwrap();
    let notes: Vec<Note> = (0..500).map(|number| note(&number.to_string())).collect();
    assert_eq!(bus.publish_all_detached(notes).await.unwrap().len(), 500);
    assert_eq!(store.calls().all(), ["append_alone"]);
}

#[tokio::test(start_paused = true)]
async fn a_publish_does_nothing_until_it_is_awaited() {
    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone()).build().unwrap();
    drop(bus.publish_detached(note("a")).key("k"));
    assert_eq!(store.calls().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_type_erased_bus_can_publish_in_a_transaction() {
    let (bus, seen) = keeping(MemoryStore::new());
    let erased: RelayBus = bus.any();
    erased
        .transaction(async |tx| -> Result { erased.publish(tx, note("erased")).await.map(drop) })
        .await
        .unwrap();
    bus.drain().await.unwrap();
    assert_eq!(seen.count(), 1);
    let other = keeping(MemoryStore::new()).0.any();
    let mut foreign = other.begin().await.unwrap();
    let error = erased
        .publish(foreign.store_transaction(), note("lost"))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("belongs to another"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn events_published_by_a_transactional_handler_commit_with_the_completion_of_the_delivery() {
    let (seen, bus_of_handler) = (
        Seen::<String>::default(),
        Arc::new(OnceLock::<RelayBus>::new()),
    );
    let (keep, its_bus) = (seen.clone(), bus_of_handler.clone());
    let bus = memory()
        .retry(soon(5))
        .handler(Handler::transactional::<Placed, _>(
            "forward",
            move |event, tx, context| {
                let bus = its_bus.get().unwrap().clone();
                Box::pin(async move {
                    bus.publish(tx, note(&format!("attempt {}", context.attempt())))
                        .await?;
                    drop(event);
                    if context.attempt() < 3 {
                        Err(Error::lifecycle("not yet"))
                    } else {
                        Ok(())
                    }
                })
            },
        ))
        .handler(Handler::new("notes", move |event: Envelope<Note>, _| {
            keep.handled(event.payload.text)
        }))
        .build()
        .unwrap();
    bus_of_handler.set(bus.any()).unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(placed("a", 1)).await.unwrap();
    seen.until(1).await;
    bus.stop().await.unwrap();
    assert_eq!(
        seen.all(),
        ["attempt 3"],
        "failed attempts published nothing"
    );
    assert!(deliveries(&bus).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn without_commit_notifications_the_bus_polls_25_100_and_250_ms_after_a_publish() {
    let store = Probe::new(MemoryStore::new());
    store.set_capabilities(|capabilities| capabilities.reports_commits = false);
    let bus = builder(store.clone())
        .handler(silent())
        .dispatcher(quiet())
        .build()
        .unwrap();
    bus.start().await.unwrap();
    pass(secs(10)).await;
    let before = store.takes().count();
    let mut tx = bus.begin().await.unwrap();
    bus.publish(tx.store_transaction(), note("a"))
        .await
        .unwrap();
    pass(secs(5)).await;
    let looks: Vec<u128> = store.takes().all()[before..]
        .iter()
        .map(|take| take.at.as_millis() - 10_000)
        .collect();
    assert_eq!(looks, [25, 100, 250]);
    bus.publish(tx.store_transaction(), note("b"))
        .delay("1h")
        .await
        .unwrap();
    pass(secs(5)).await;
    assert_eq!(
        store.takes().count(),
        before + 3,
        "what is due later needs no look now"
    );
    bus.stop().await.unwrap();
}

fn silent() -> Handler {
    Handler::new("notes", |_: Envelope<Note>, _| async {})
}

/// Dispatcher options that prevent background polling for an hour.
fn quiet() -> DispatcherOptions {
    DispatcherOptions::default().poll_interval("1h").lease("3h")
}

#[tokio::test(start_paused = true)]
async fn each_publish_restarts_the_schedule_of_extra_polls() {
    let store = Probe::new(MemoryStore::new());
    store.set_capabilities(|capabilities| capabilities.reports_commits = false);
    let bus = builder(store.clone())
        .handler(silent())
        .dispatcher(quiet())
        .build()
        .unwrap();
    bus.start().await.unwrap();
    pass(secs(10)).await;
    let before = store.takes().count();
    let mut tx = bus.begin().await.unwrap();
    bus.publish(tx.store_transaction(), note("a"))
        .await
        .unwrap();
    pass(ms(110)).await;
    bus.publish(tx.store_transaction(), note("b"))
        .await
        .unwrap();
    pass(secs(2)).await;
    let looks: Vec<u128> = store.takes().all()[before..]
        .iter()
        .map(|take| take.at.as_millis() - 10_000)
        .collect();
    assert_eq!(
        looks,
        [25, 100, 135, 210, 360],
        "25, 100 and 250 ms after the second publish at 110 ms"
    );

    let before = store.takes().count();
    for _ in 0..50 {
        bus.publish(tx.store_transaction(), note("c"))
            .await
            .unwrap();
        pass(ms(10)).await;
    }
    let looks = store.takes().count() - before;
    assert!(
        (10..=30).contains(&looks),
        "publishing all the time puts no look off: {looks} in half a second"
    );
    bus.stop().await.unwrap();
}
