//! What the current code must do with the data of the opt-in features, on any store.
//!
//! From release 0.3.0 on, a dump has a second store for that data. `programs/features.rs` writes it.

#[path = "../../programs/vocabulary.rs"]
pub(crate) mod vocabulary;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use relaybus::admin::{Action, ActionRecord, DeliveryId, HandlerId, PauseTarget};
use relaybus::bus::RetentionOptions;
use relaybus::event::EventId;
use relaybus::publish::PublishReceipt;
use relaybus::store::{DeliveryQuery, DeliveryRecord, DeliveryStatus, EventStore, ORIGINAL_ID};
use relaybus::{DispatcherOptions, Envelope, Event, Handler, OnDead, RelayBus};
use serde_json::Value;

pub(crate) use self::vocabulary::PREFIX;
use self::vocabulary::{Call, Changed, Mail, Mirror, Note, Secret, Text, listing};
use crate::scenario::act;
use crate::{marks, read, records, recurring, routes};

/// The ids of the events that each handler has handled, in order.
type Calls = Arc<Mutex<BTreeMap<&'static str, Vec<String>>>>;

/// Whether the dumps of `release` include a second store with the data of opt-in features.
pub(crate) fn are_in(release: &str) -> bool {
    !["0.1.0", "0.2.0"].contains(&release)
}

/// Checks the data of opt-in features that `release` wrote. `store` must be loaded from the dump and set up.
pub(crate) async fn run(store: impl EventStore + Clone, release: &str, store_name: &str) {
    let calls: Calls = Calls::default();
    let bus: RelayBus = worker(store.clone(), &calls);
    let expected: Vec<Value> = read(release, &format!("{store_name}.features.jsonl"))
        .lines()
        .map(|line| line.parse().unwrap())
        .collect();
    assert_eq!(listing(&bus).await.unwrap(), expected);
    if marks::are_in(release) {
        marks::run(store.clone()).await;
    }
    if release != "0.3.0" {
        assert_eq!(bus.admin().action(5).await.unwrap().skipped, 2);
        recurring::continue_schedule(&bus).await;
    }
    if !["0.3.0", "0.4.0"].contains(&release) {
        routes::continue_backfill(store.clone()).await;
    }
    if records::are_in(release) {
        records::run(store.clone()).await;
    }
    let alias: String = publish_without_handlers(store).await;

    // Parked, postponed, rate limited and paused deliveries wait.
    let mut handled: BTreeMap<&str, Vec<String>> = drain(&bus, &calls).await;
    check_scheduling(&handled.remove("mails").unwrap());
    let mut accounts: Vec<String> = handled.remove("accounts").unwrap();
    accounts.sort();
    let mut free: Vec<&str> = vec!["new", "shared-id", &alias];
    if store_name == "postgres" {
        free.insert(0, "from-sql");
    }
    assert_eq!(accounts, free);
    assert_eq!(handled.remove("texts").unwrap(), ["other-tenant"]);
    assert_eq!(handled.remove("vault").unwrap(), ["sealed"]);
    // The worker has continued the interrupted backfill.
    let projected: Vec<String> = handled.remove("projection").unwrap();
    assert_eq!(projected, ["note-1", "note-2", "note-3"]);
    let backfill: ActionRecord = bus.admin().action(4).await.unwrap();
    assert_eq!((backfill.count, backfill.is_finished), (3, true));
    assert!(handled.is_empty(), "{handled:?}");

    release_the_rest(&bus).await;
    let mut handled: BTreeMap<&str, Vec<String>> = drain(&bus, &calls).await;
    let mut take = |handler: &str| -> Vec<String> { handled.remove(handler).unwrap() };
    let (parked, mut others): (Vec<String>, Vec<String>) = take("accounts")
        .into_iter()
        .partition(|id| id.contains("parked"));
    assert_eq!(
        parked,
        ["dead-parked", "behind-parked-1", "behind-parked-2"]
    );
    others.sort();
    assert_eq!(others, ["given-up", "postponed"]);
    assert_eq!(take("calls"), ["limited"]);
    assert_eq!(take("texts"), ["tenant-limited"]);
    assert!(handled.is_empty(), "{handled:?}");
    check_remainder(&bus).await;
    bus.stop().await.unwrap();
}

fn worker(store: impl EventStore, calls: &Calls) -> RelayBus {
    let vault: Handler = recording("vault", calls, |event: &Envelope<Secret>| {
        assert_eq!(event.payload.word, "Zoë's \"word\" 😀");
    });
    let accounts: Handler = recording("accounts", calls, |event: &Envelope<Changed>| {
        let original: Option<&str> = event.id.as_str().split_once('@').map(|(id, _)| id);
        assert_eq!(event.headers.get(ORIGINAL_ID), original);
    });
    let bus = RelayBus::builder(store)
        .sealer(Mirror)
        .retention(RetentionOptions::default().keep_completed())
        .dispatcher(DispatcherOptions::default().concurrency(1).batch_size(1))
        .handler(accounts.on_dead(OnDead::Park))
        .handler(recording::<Call>("calls", calls, |_| {}))
        .handler(recording::<Mail>("mails", calls, |_| {}))
        .handler(recording::<Note>("projection", calls, |_| {}))
        .handler(recording::<Text>("texts", calls, |_| {}))
        .handler(vault);
    bus.build().unwrap().any()
}

fn recording<E: Event>(id: &'static str, calls: &Calls, check: fn(&Envelope<E>)) -> Handler {
    let calls: Calls = Arc::clone(calls);
    Handler::new(id, move |event: Envelope<E>, _| {
        check(&event);
        let event: String = event.id.to_string();
        calls.lock().unwrap().entry(id).or_default().push(event);
        async {}
    })
}

/// Publishes a new event for a durable subscription, and checks that two old events are still deduplicated. The first
/// has an erased payload, and the second has the same id as another source's event. Returns the stored id of the
/// second.
async fn publish_without_handlers(store: impl EventStore + Clone) -> String {
    let [writer, other] = ["writer", "other"].map(|source| {
        let builder = RelayBus::builder(store.clone()).source(source);
        builder.sealer(Mirror).build().unwrap()
    });
    writer.publish_detached(Changed {}).id("new").await.unwrap();
    let erased = writer.publish_detached(Secret {
        word: String::new(),
    });
    assert!(erased.id("erased").await.unwrap().is_known());
    let aliased: PublishReceipt = other
        .publish_detached(Changed {})
        .id("shared-id")
        .await
        .unwrap();
    assert!(aliased.is_known());
    assert!(aliased.as_str().starts_with("shared-id@"), "{aliased}");
    aliased.to_string()
}

async fn drain(bus: &RelayBus, calls: &Calls) -> BTreeMap<&'static str, Vec<String>> {
    bus.drain().await.unwrap();
    std::mem::take(&mut calls.lock().unwrap())
}

/// Checks the priority order only roughly, because starvation protection lets old low-priority events run early.
fn check_scheduling(mails: &[String]) {
    assert_eq!(mails.len(), 10, "{mails:?}");
    let last = |name: &str| -> usize { mails.iter().rposition(|id| id.starts_with(name)).unwrap() };
    let places: [usize; 3] = ["single", "bulk", "low"].map(last);
    assert!(last("high") <= 1 && places.is_sorted(), "{mails:?}");
}

/// Requeues the dead letters, runs the postponed delivery, resumes the handlers and finishes the backfill.
async fn release_the_rest(bus: &RelayBus) {
    let dead: [DeliveryId; 3] = [
        delivery("accounts", "dead-parked"),
        delivery("accounts", "given-up"),
        delivery("vault", "dead-erased"),
    ];
    bus.requeue(&dead).await.unwrap();
    let delivery: DeliveryId = delivery("accounts", "postponed");
    act(bus, Action::RunNow { delivery }).await;
    for handler in ["calls", "texts"].map(HandlerId::from_static) {
        act(bus, Action::Resume(PauseTarget { handler, key: None })).await;
    }
}

/// Checks that two deliveries stay unfinished: one whose payload was erased, and a delayed one that is not due yet.
async fn check_remainder(bus: &RelayBus) {
    let all = bus.list_deliveries(&DeliveryQuery::all()).await.unwrap();
    let mut left: Vec<DeliveryRecord> = all.deliveries;
    left.retain(|record| record.status != DeliveryStatus::Completed);
    left.sort_by_key(|record| record.id.to_string());
    let states: Vec<(DeliveryId, DeliveryStatus)> = left
        .iter()
        .map(|record| (record.id.clone(), record.status))
        .collect();
    assert_eq!(
        states,
        [
            (
                delivery("projection", "note-delayed"),
                DeliveryStatus::Pending
            ),
            (delivery("vault", "dead-erased"), DeliveryStatus::Dead),
        ]
    );
    let error: &str = left[1].last_error.as_deref().unwrap();
    assert!(error.contains("RELAYBUS_PAYLOAD_ERASED"), "{error}");
}

fn delivery(handler: &'static str, event: &str) -> DeliveryId {
    DeliveryId::new(
        HandlerId::from_static(handler),
        EventId::new(event).unwrap(),
    )
}
