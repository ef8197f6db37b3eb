//! Encrypted (sealed) and erased payloads. The tests with real stores are in
//! `tests/tests/features`.

use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::event::{EventId, EventType, Headers, RawPayload};
use relaybus::seal::{SEALED_HEADER, Sealer};
use relaybus::store::{DeliveryStatus, ERASED_PAYLOAD, EventQuery, EventStore};
use relaybus::transport::Received;
use relaybus::{BoxError, Envelope, Handler, MemoryStore, Route};

use crate::kit::*;

/// A fake cipher that reverses the payload and prepends the name of the encryption key.
struct Key(&'static str);

impl Sealer for Key {
    fn seal(&self, event: &Envelope) -> Result<Option<String>, BoxError> {
        if self.0.is_empty() {
            return Err("no key is loaded".into());
        }
        Ok(Some(
            self.0
                .chars()
                .chain(event.payload.as_str().chars().rev())
                .collect(),
        ))
    }

    fn open(&self, _: &Envelope, sealed: &str) -> Result<String, BoxError> {
        assert_ne!(self.0, "panics");
        Ok(sealed
            .strip_prefix(self.0)
            .ok_or("unknown key")?
            .chars()
            .rev()
            .collect())
    }
}

async fn stored(store: &MemoryStore) -> Vec<String> {
    let events = store
        .parts()
        .admin
        .list_events(&EventQuery::all())
        .await
        .unwrap()
        .events;
    events
        .iter()
        .map(|event| event.payload.as_str().to_owned())
        .collect()
}

fn reads(seen: &Seen) -> Handler {
    let keep = seen.clone();
    Handler::new("notes", move |event: Envelope<Note>, _| {
        keep.handled(event.payload.text)
    })
}

fn incoming(payload: &str) -> Received {
    let (id, event_type) = (
        EventId::new("e-1").unwrap(),
        EventType::new("note.v1").unwrap(),
    );
    let mut event = Envelope::new(
        id,
        event_type,
        "elsewhere",
        RawPayload::new(payload).unwrap(),
        start_time(),
    );
    event.headers = Headers::new([(SEALED_HEADER, "true")]).unwrap();
    Received::new(event, "notes")
}

#[tokio::test(start_paused = true)]
async fn a_route_sends_the_decrypted_payload() {
    let broker = Broker::new("kafka");
    let route = Route::to("kafka", "notes").event::<Note>();
    let bus = memory()
        .sealer(Key("a"))
        .transport(broker.shared())
        .route(route)
        .build()
        .unwrap();
    bus.publish_detached(note("secret")).await.unwrap();
    assert!(!stored(bus.store()).await[0].contains("secret"));
    bus.start().await.unwrap();
    broker.sent().until(1).await;
    let (_, sent) = broker.sent().all().remove(0);
    assert_eq!(
        (sent.payload.as_str(), sent.headers.get(SEALED_HEADER)),
        (r#"{"text":"secret"}"#, None)
    );
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_received_payload_is_encrypted_even_if_marked_as_already_encrypted() {
    let (broker, seen) = (Broker::new("kafka"), Seen::default());
    let builder = memory()
        .sealer(Key("a"))
        .transport(broker.shared())
        .receive_from("kafka", ["notes"]);
    let bus = builder.handler(reads(&seen)).build().unwrap();
    bus.start().await.unwrap();
    let answers = broker
        .inbox()
        .receive_all(vec![incoming(r#"{"text":"secret"}"#)])
        .await
        .unwrap();
    assert!(answers[0].is_ok());
    seen.until(1).await;
    assert_eq!(seen.all(), ["secret"]);
    assert!(!stored(bus.store()).await[0].contains("secret"));
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn publishing_and_handling_fail_while_the_encryption_key_is_missing() {
    let (store, seen) = (MemoryStore::new(), Seen::default());
    let worker = || builder(store.clone()).retry(soon(10)).handler(reads(&seen));
    let unable = worker().sealer(Key("")).build().unwrap();
    let error = unable.publish_detached(note("secret")).await.unwrap_err();
    assert_eq!(
        (error.code(), stored(&store).await.len()),
        ("RELAYBUS_SEAL", 0)
    );

    let right = worker().sealer(Key("a")).build().unwrap();
    right.publish_detached(note("secret")).await.unwrap();
    for (wrong, cause) in [
        (worker(), "has no sealer"),
        (worker().sealer(Key("b")), "unknown key"),
        (worker().sealer(Key("panics")), "the sealer panicked"),
    ] {
        let wrong = wrong.build().unwrap();
        wrong.start().await.unwrap();
        while !deliveries(&wrong).await[0]
            .last_error
            .as_ref()
            .is_some_and(|error| error.contains(cause))
        {
            assert_ne!(deliveries(&wrong).await[0].status, DeliveryStatus::Dead);
            pass(ms(1)).await;
        }
        wrong.stop().await.unwrap();
    }
    right.start().await.unwrap();
    seen.until(1).await;
    assert_eq!(seen.all(), ["secret"]);
    right.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_running_bus_erases_a_payload_within_a_minute_of_its_last_delivery() {
    let seen = Seen::default();
    let retention = RetentionOptions::default().payloads(RetainPayloads::Dead);
    let slow = Handler::new("slow", |_: Envelope<Note>, _| pass(secs(100))).timeout(secs(600));
    let bus = memory()
        .retention(retention)
        .handler(reads(&seen))
        .handler(slow)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(note("secret")).await.unwrap();
    pass(secs(99)).await;
    assert_eq!(
        (
            seen.count(),
            stored(bus.store()).await[0].contains("secret")
        ),
        (1, true)
    );
    pass(secs(62)).await;
    assert_eq!(stored(bus.store()).await, [ERASED_PAYLOAD]);
    bus.stop().await.unwrap();
}
