//! Source and id together identify an event.

use relaybus::clock::Timestamp;
use relaybus::codec::{Codec, Message, PlainJson, Position, fixed, from_header};
use relaybus::store::ORIGINAL_ID;
use relaybus::transport::ReceiveOutcome::{self, Accepted, Duplicate};
use relaybus::{Envelope, Handler, MemoryStore, RelayBus, Route};

use crate::kit::{Broker, Logged, Note, Seen, memory, note};

fn listening(broker: &Broker) -> (RelayBus<MemoryStore>, Seen<Envelope>) {
    let seen: Seen<Envelope> = Seen::default();
    let keep = seen.clone();
    let builder = memory()
        .transport(broker.shared())
        .route(Route::to("kafka", "notes").event::<Note>())
        .handler(Handler::raw("notes", ["note.v1"], move |event, _| {
            keep.handled(event)
        }));
    (builder.build().unwrap(), seen)
}

/// Decodes a record at offset 0. The headers `id` and `source` are optional.
fn record(topic: &str, headers: &[(&str, &str)], body: &str, micros: i64) -> Envelope {
    let codec = PlainJson::typed_by(fixed("note.v1"))
        .id(from_header("id"))
        .source(from_header("source"));
    let mut message = Message::kafka(topic)
        .with_body(body)
        .with_timestamp(Timestamp::from_micros(micros));
    message.position = Some(Position {
        partition: 0,
        offset: 0,
    });
    for (name, value) in headers {
        message = message.with_header(name, *value);
    }
    codec.decode(&message).unwrap()
}

async fn outcomes(events: impl IntoIterator<Item = Envelope>) -> Vec<ReceiveOutcome> {
    let (bus, _) = listening(&Broker::new("kafka"));
    let mut outcomes: Vec<ReceiveOutcome> = Vec::new();
    for event in events {
        outcomes.push(bus.receive(event).await.unwrap());
    }
    outcomes
}

#[tokio::test(start_paused = true)]
async fn events_with_the_same_id_are_duplicates_unless_they_name_different_sources() {
    for id in ["1".to_owned(), "x".repeat(1_024)] {
        let from = |source: &str| record("a", &[("id", &id), ("source", source)], "{}", 0);
        let mirrored = record("mirror.a", &[("id", &id)], "{}", 0);
        let events = [
            from("north"),
            from("south"),
            from("south"),
            from("north"),
            mirrored,
        ];
        assert_eq!(
            outcomes(events).await,
            [Accepted, Accepted, Duplicate, Duplicate, Duplicate]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_source_another_destination_and_another_payload_make_another_event() {
    let at = |topic: &str, body: &str| record(topic, &[("id", "1")], body, 0);
    let events = [
        at("a", "1"),
        at("b", "2"),
        at("b", "2"),
        at("mirror.a", "1"),
        at("mirror.b", "2"),
        at("a", "3"),
    ];
    assert_eq!(
        outcomes(events).await,
        [
            Accepted, Accepted, Duplicate, Duplicate, Duplicate, Duplicate
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn different_records_at_the_same_broker_offset_are_not_deduplicated() {
    let at = |body: &str, micros: i64| record("a", &[], body, micros);
    let events = [
        at("1", 1_000),
        at("2", 1_000),
        at("1", 2_000),
        at("1", 1_000),
        at("2", 1_000),
    ];
    assert_eq!(
        outcomes(events).await,
        [Accepted, Accepted, Accepted, Duplicate, Duplicate]
    );
    let without_record_times = [at("1", 1_001), at("1", 7_002)];
    assert_eq!(outcomes(without_record_times).await, [Accepted, Duplicate]);
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_with_another_payload_is_logged() {
    let log = Logged::capture();
    let with = |body: &str| record("a", &[("id", "e-7"), ("source", "north")], body, 0);
    outcomes([
        with(r#"{"a":1}"#),
        with(r#"{ "a": 1 }"#),
        with(r#"{"a":2}"#),
    ])
    .await;
    let lines = log.with("payload differs");
    assert!(
        matches!(&lines[..], [line] if line.contains("e-7")),
        "{lines:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn publishing_a_known_id_with_another_payload_is_logged() {
    let (bus, log) = (memory().build().unwrap(), Logged::capture());
    for text in ["a", "a", "b"] {
        bus.publish_detached(note(text)).id("e-7").await.unwrap();
    }
    assert_eq!(log.with("payload differs").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_route_sends_the_original_event_id_even_if_another_source_used_that_id() {
    let broker = Broker::new("kafka");
    let (bus, handled) = listening(&broker);
    bus.receive(record(
        "a",
        &[("id", "parcel-7"), ("source", "north")],
        "{}",
        0,
    ))
    .await
    .unwrap();
    let receipt = bus
        .publish_detached(note("own"))
        .id("parcel-7")
        .await
        .unwrap();
    assert!(!receipt.is_known() && receipt.id.as_str().starts_with("parcel-7@"));
    let again = bus
        .publish_detached(note("own"))
        .id("parcel-7")
        .await
        .unwrap();
    assert!(again.is_known() && again.id == receipt.id);
    bus.publish_detached(note("copied header"))
        .id("a@b")
        .header(ORIGINAL_ID, "parcel-7")
        .await
        .unwrap();
    bus.drain().await.unwrap();

    let mut sent: Vec<String> = broker
        .sent()
        .all()
        .iter()
        .map(|(_, event)| format!("{} {}", event.id, event.payload.as_str()))
        .collect();
    sent.sort();
    assert_eq!(
        sent,
        [
            r#"a@b {"text":"copied header"}"#,
            r#"parcel-7 {"text":"own"}"#
        ]
    );
    assert_eq!(handled.count(), 3);
    assert_eq!(
        bus.admin()
            .find("parcel-7", None)
            .await
            .unwrap()
            .events
            .iter()
            .filter(|event| event.id.as_str().starts_with("parcel-7"))
            .count(),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn concurrent_events_with_the_same_id_from_different_sources_are_both_handled() {
    let (bus, handled) = listening(&Broker::new("kafka"));
    let mut open = bus.begin().await.unwrap();
    bus.publish(open.store_transaction(), note("own"))
        .id("1")
        .await
        .unwrap();
    bus.receive(record("a", &[("id", "1"), ("source", "north")], "{}", 0))
        .await
        .unwrap();
    open.commit().await.unwrap();
    bus.drain().await.unwrap();
    assert_eq!(handled.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn one_warning_is_logged_when_two_sources_publish_the_same_event() {
    let (logged, store) = (Logged::capture(), MemoryStore::new());
    for (source, text) in [
        ("api", "a"),
        ("api", "a"),
        ("other", "b"),
        ("cron", "a"),
        ("cron", "a"),
    ] {
        let bus = RelayBus::builder(store.clone())
            .source(source)
            .build()
            .unwrap();
        bus.publish_detached(note(text)).id("1").await.unwrap();
    }
    let lines: Vec<String> = logged.with("two sources published");
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(
        lines[0].contains("\"api\"") && lines[0].contains("\"cron\""),
        "{lines:?}"
    );
}
