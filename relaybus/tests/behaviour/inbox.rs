//! The inbox stores a batch of received events in one commit, and returns an outcome for each
//! event.

use relaybus::transport::{ReceiveOutcome, Received};
use relaybus::{
    Envelope, Handler, MemoryStore, RelayBus,
    event::{EventId, EventType, RawPayload},
};

use crate::kit::{Broker, Fault, Note, Probe, Seen, builder, memory, start_time};

fn note(id: &str) -> Received {
    of_type(id, "note.v1")
}

fn of_type(id: &str, event_type: &str) -> Received {
    let event = Envelope::new(
        EventId::new(id).unwrap(),
        EventType::new(event_type).unwrap(),
        "elsewhere",
        RawPayload::new(format!(r#"{{"text":"{id}"}}"#)).unwrap(),
        start_time(),
    );
    Received::new(event, "notes")
}

/// Returns a bus that receives notes from the broker, its store, and the texts that it has handled.
async fn listening(broker: &Broker) -> (RelayBus<Probe>, Probe, Seen) {
    let store = Probe::new(MemoryStore::new());
    let seen = Seen::default();
    let keep = seen.clone();
    let bus = builder(store.clone())
        .transport(broker.shared())
        .receive_from("kafka", ["notes"])
        .handler(Handler::new("notes", move |event: Envelope<Note>, _| {
            keep.handled(event.payload.text)
        }))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    (bus, store, seen)
}

fn appends(store: &Probe) -> usize {
    let calls = store.calls().all();
    calls.iter().filter(|call| **call == "append_alone").count()
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_stored_in_one_commit_with_an_outcome_per_event() {
    let broker = Broker::new("kafka");
    let (bus, store, seen) = listening(&broker).await;
    let mut invalid = note("e-4");
    invalid.event.source = "a\0b".into();
    let batch = vec![
        note("e-1"),
        of_type("e-2", "unknown.v1"),
        note("e-1"),
        invalid,
        note("e-3"),
    ];
    let answers = broker.inbox().receive_all(batch).await.unwrap();
    let answers: Vec<_> = answers
        .iter()
        .map(|answer| answer.as_ref().map_err(relaybus::Error::code).copied())
        .collect();
    assert_eq!(
        answers,
        [
            Ok(ReceiveOutcome::Accepted),
            Ok(ReceiveOutcome::Accepted),
            Ok(ReceiveOutcome::Duplicate),
            Err("RELAYBUS_INVALID_ENVELOPE"),
            Ok(ReceiveOutcome::Accepted),
        ]
    );
    assert_eq!(appends(&store), 1);
    seen.until(2).await;
    bus.stop().await.unwrap();
    assert_eq!(seen.all(), ["e-1", "e-3"]);
}

#[tokio::test(start_paused = true)]
async fn one_unstorable_event_does_not_fail_its_batch() {
    let broker = Broker::new("kafka");
    let (bus, _, seen) = listening(&broker).await;
    let other = bus
        .publish_detached(crate::kit::placed("o-1", 1))
        .await
        .unwrap();
    let mut conflicting = note(other.id.as_str());
    conflicting.event.source = relaybus::bus::DEFAULT_SOURCE.into();
    let batch = vec![note("e-1"), conflicting, note("e-2")];
    let answers = broker.inbox().receive_all(batch).await.unwrap();
    assert_eq!(answers[0].as_ref().unwrap(), &ReceiveOutcome::Accepted);
    assert_eq!(
        answers[1].as_ref().unwrap_err().code(),
        "RELAYBUS_EVENT_ID_CONFLICT"
    );
    assert_eq!(answers[2].as_ref().unwrap(), &ReceiveOutcome::Accepted);
    seen.until(2).await;
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_store_fails_the_whole_batch_with_a_retryable_error() {
    let broker = Broker::new("kafka");
    let (bus, store, seen) = listening(&broker).await;
    store.once("append_alone", Fault::Fail);
    let batch = || vec![note("e-1"), note("e-2")];
    let error = broker.inbox().receive_all(batch()).await.unwrap_err();
    assert!(error.is_retryable(), "{error}");
    let answers = broker.inbox().receive_all(batch()).await.unwrap();
    assert!(
        answers
            .iter()
            .all(|answer| matches!(answer, Ok(ReceiveOutcome::Accepted)))
    );
    seen.until(2).await;
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_send_only_bus_connects_to_the_broker_at_startup() {
    let broker = Broker::new("kafka");
    let bus = memory().transport(broker.shared()).build().unwrap();
    assert_eq!(broker.connected(), 0);
    bus.start().await.unwrap();
    assert_eq!((broker.connected(), bus.is_ready()), (1, true));
    bus.stop().await.unwrap();
}
