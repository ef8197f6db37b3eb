//! What the current code must do with the data of a release, on any store.
//!
//! `data/writer.rs` of each release shows how the data came about. Nothing here depends on the
//! date: retention is disabled, and delayed and retrying deliveries are due in centuries, so the
//! test runs them the way an operator would.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use relaybus::admin::{Action, Actor, Deliveries, DeliveryId, HandlerId, PauseTarget};
use relaybus::bus::RetentionOptions;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType, OrderingKey, RawPayload};
use relaybus::store::operate::ErrorId;
use relaybus::store::{DeliveryQuery, DeliveryRecord, DeliveryStatus, EventStore};
use relaybus::transport::ReceiveOutcome;
use relaybus::{DispatcherOptions, Envelope, Event, Handler, RelayBus};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::read;

const HANDLERS: [&str; 2] = ["ledger", "mailer"];
const NOTE: &str = "Zoë's \"note\" 😀 \\";

#[derive(Event, Serialize, Deserialize)]
#[event("entry.booked.v1")]
struct Booked {
    /// The position of the event in the order of publishing.
    position: usize,
    note: String,
}

/// Every call of a handler, in order.
type Calls = Mutex<Vec<(&'static str, Envelope<Booked>)>>;

/// Checks a store that was loaded from the dump of `release` and then set up.
pub(crate) async fn run(store: impl EventStore, release: &str, store_name: &str) {
    let calls: Arc<Calls> = Arc::default();
    let bus = bus(store, &calls);
    let stored = list(&bus).await;
    let expected = read(release, &format!("{store_name}.listing.jsonl"));
    check_listing(&stored, &expected);
    check_operator_queries(&bus, &stored).await;
    check_inbox(&bus).await;
    let has_admin_data = release != "0.1.0";
    if has_admin_data {
        finish_the_action(&bus).await;
    }

    // A new event must queue behind the old events of its key.
    let event = Booked {
        position: usize::MAX,
        note: NOTE.to_owned(),
    };
    let publish = bus.publish_detached(event).id("new").key("pending");
    publish.header("tenant", "acmé").await.unwrap();
    let mut unfinished = list(&bus).await;
    unfinished.retain(|record| record.status != DeliveryStatus::Completed);

    if (release, store_name) == ("0.1.0", "postgres") {
        // End the dump's session explicitly. Release 0.1.0 stored no lease length, so a takeover would wait a minute.
        end_the_writers_session(&bus).await;
    }
    bus.start().await.unwrap();
    let is_free = |record: &&DeliveryRecord| !needs_an_operator(record, has_admin_data);
    drain(&bus, &calls, unfinished.iter().filter(is_free)).await;
    if has_admin_data {
        resume(&bus).await;
    }
    release_the_rest(&bus, &unfinished).await;
    drain(&bus, &calls, unfinished.iter()).await;

    let left = bus.statistics().await.unwrap();
    assert_eq!((left.pending, left.processing, left.dead), (0, 0, 0));
    bus.stop().await.unwrap();
    check_calls(&calls, &unfinished);
}

fn bus(store: impl EventStore, calls: &Arc<Calls>) -> RelayBus {
    let mut builder = RelayBus::builder(store)
        .source("writer")
        .retention(RetentionOptions::default().keep_completed())
        .dispatcher(DispatcherOptions::default().poll_interval("50ms"));
    for id in HANDLERS {
        let calls = Arc::clone(calls);
        builder = builder.handler(Handler::new(id, move |event: Envelope<Booked>, _| {
            calls.lock().unwrap().push((id, event));
            async {}
        }));
    }
    builder.build().unwrap().any()
}

async fn list(bus: &RelayBus) -> Vec<DeliveryRecord> {
    let query = DeliveryQuery::all().limit(1_000);
    bus.list_deliveries(&query).await.unwrap().deliveries
}

/// Compares the deliveries with the listing that the release itself printed.
fn check_listing(stored: &[DeliveryRecord], expected: &str) {
    let expected: Vec<Value> = expected.lines().map(|line| line.parse().unwrap()).collect();
    for status in ["Pending", "Processing", "Dead", "Completed"] {
        assert!(
            expected.iter().any(|line| line["status"] == status),
            "{status}"
        );
    }
    for (record, expected) in stored.iter().zip(&expected) {
        let line = json!({
            "handler": record.id.handler().as_str(),
            "event": record.id.event_id().as_str(),
            "type": record.event_type.as_str(),
            "key": record.key.as_ref().map(OrderingKey::as_str),
            "status": format!("{:?}", record.status),
            "attempts": record.attempts,
            "stored_at": record.stored_at.to_string(),
            "due_at": record.due_at.to_string(),
            "ended_at": record.ended_at.map(|at| at.to_string()),
            "last_error": record.last_error,
        });
        assert_eq!(&line, expected);
    }
    assert_eq!(stored.len(), expected.len());
}

/// These queries read columns and indexes that an upgrade has to backfill.
async fn check_operator_queries(bus: &RelayBus, stored: &[DeliveryRecord]) {
    let admin = bus.admin();
    for record in stored {
        if record.status == DeliveryStatus::Completed {
            continue;
        }
        let explanation = admin.explain(&record.id).await.unwrap();
        let found = explanation.delivery.map(|delivery| delivery.due_at);
        assert_eq!(found, Some(record.due_at), "{}", record.id);
        if record.status == DeliveryStatus::Dead {
            let (handler, error) = (record.id.handler(), record.last_error.as_ref().unwrap());
            let mut query = Deliveries::default();
            query.handler = Some(handler.clone());
            query.error = Some(ErrorId::of(handler, error));
            let group = admin.deliveries(&query, 100).await.unwrap().items;
            assert!(
                group.iter().any(|dead| dead.id == record.id),
                "{}",
                record.id
            );
        }
    }
}

async fn check_inbox(bus: &RelayBus) {
    for id in ["inbox-completed", "inbox-pending"] {
        let event = Envelope::new(
            EventId::new(id).unwrap(),
            EventType::from_static("entry.booked.v1"),
            "writer",
            RawPayload::new(r#"{"position":0,"note":"duplicate"}"#).unwrap(),
            Timestamp::EPOCH,
        );
        let outcome = bus.receive(event).await.unwrap();
        assert_eq!(outcome, ReceiveOutcome::Duplicate, "{id}");
    }
}

async fn finish_the_action(bus: &RelayBus) {
    let admin = bus.admin();
    let before = admin.action(1).await.unwrap();
    assert_eq!((before.count, before.is_finished), (500, false));
    assert_eq!((&*before.actor, &*before.reason), ("maria", "bad import"));
    let after = admin.continue_action(1, &Actor::new("test")).await.unwrap();
    assert_eq!((after.count, after.is_finished), (503, true));
}

async fn end_the_writers_session(bus: &RelayBus) {
    let mut deliveries = Deliveries::default();
    deliveries.status = Some(DeliveryStatus::Processing);
    let mut in_flight = bus.admin().deliveries(&deliveries, 1).await.unwrap().items;
    let session = in_flight.remove(0).session.unwrap();
    act(bus, Action::EndSession { session }).await;
}

/// Whether the delivery is dead, paused, not due yet, or blocked by a delivery that is not due yet.
fn needs_an_operator(record: &DeliveryRecord, has_pauses: bool) -> bool {
    let event = record.id.event_id().as_str();
    let waits = ["dead", "delayed", "retrying", "paused"];
    waits.iter().any(|word| event.contains(word))
        || (has_pauses && record.id.handler().as_str() == "mailer")
}

async fn resume(bus: &RelayBus) {
    let mut pauses = bus.admin().pauses().await.unwrap();
    pauses.sort_by_key(|pause| pause.target.handler.to_string());
    let targets =
        [("ledger", Some("paused")), ("mailer", None)].map(|(handler, key)| PauseTarget {
            handler: HandlerId::from_static(handler),
            key: key.map(|key| OrderingKey::new(key).unwrap()),
        });
    assert_eq!(pauses.len(), targets.len());
    for (pause, target) in pauses.iter().zip(targets) {
        assert_eq!((&pause.target, &*pause.reason), (&target, "maintenance"));
        act(bus, Action::Resume(target)).await;
    }
}

/// Requeues the dead letters, and runs the delayed and retrying deliveries now.
async fn release_the_rest(bus: &RelayBus, unfinished: &[DeliveryRecord]) {
    for record in unfinished {
        let (delivery, event) = (record.id.clone(), record.id.event_id().as_str());
        if record.status == DeliveryStatus::Dead {
            bus.requeue(&[delivery]).await.unwrap();
        } else if event.starts_with("delayed") || event.starts_with("retrying") {
            act(bus, Action::RunNow { delivery }).await;
        }
    }
}

pub(crate) async fn act(bus: &RelayBus, action: Action) {
    let admin = bus.admin();
    let plan = admin.plan(action).await.unwrap();
    admin.act(plan, &Actor::new("test"), "").await.unwrap();
}

/// Waits until the expected deliveries have completed, and checks that no others were handled.
async fn drain(bus: &RelayBus, calls: &Calls, expected: impl Iterator<Item = &DeliveryRecord>) {
    let expected: BTreeSet<String> = expected.map(|record| record.id.to_string()).collect();
    let began = Instant::now();
    loop {
        let mut left = list(bus).await;
        left.retain(|record| {
            record.status != DeliveryStatus::Completed && expected.contains(&record.id.to_string())
        });
        if left.is_empty() {
            break;
        }
        assert!(
            began.elapsed() < Duration::from_secs(90),
            "not handled: {left:#?}"
        );
        // sleep: taking over the session that the old release left in the dump takes real time.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(handled(calls), Vec::from_iter(expected));
}

/// Returns the sorted ids of the handled deliveries.
fn handled(calls: &Calls) -> Vec<String> {
    let mut ids: Vec<String> = Vec::new();
    for (handler, event) in calls.lock().unwrap().iter() {
        ids.push(DeliveryId::new(HandlerId::from_static(handler), event.id.clone()).to_string());
    }
    ids.sort();
    ids
}

/// Checks that each delivery was handled once, with its content, and in the order of its key.
fn check_calls(calls: &Calls, unfinished: &[DeliveryRecord]) {
    assert_eq!(handled(calls).len(), unfinished.len());
    let mut positions: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (handler, event) in calls.lock().unwrap().iter() {
        let content = (
            &*event.payload.note,
            event.headers.get("tenant"),
            &*event.source,
        );
        assert_eq!(content, (NOTE, Some("acmé"), "writer"), "{}", event.id);
        if let Some(key) = &event.key {
            let of_key = positions.entry(format!("{handler} {key}")).or_default();
            of_key.push(event.payload.position);
        }
    }
    assert_eq!(positions["ledger pending"].len(), 4);
    assert!(
        positions.values().all(|of_key| of_key.is_sorted()),
        "{positions:?}"
    );
}
