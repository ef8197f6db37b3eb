//! What failures do to the order of a key, with default settings.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, Actor, DeadLetters, HandlerId, Retries};
use relaybus::bus::RelayBusBuilder;
use relaybus::store::{AnyFamily, DeliveryQuery, DeliveryRecord, DeliveryStatus, EventStore};
use relaybus::{
    Envelope, Error, Event, EventBatch, Handler, RelayBus, Result, State, consumer, handlers,
};
use relaybus_tests::database::TestDatabase;
use serde::{Deserialize, Serialize};

use crate::recurring::{at_time, prepare};

const LEDGER: HandlerId = HandlerId::from_static("ledger");

#[derive(Event, Serialize, Deserialize)]
#[event("entry.booked.v1", key = account)]
struct Booked {
    account: u32,
    number: u32,
}

/// The next release's form of [`Booked`].
#[derive(Event, Serialize, Deserialize)]
#[event("entry.booked.v1", key = account)]
struct BookedAsText {
    account: u32,
    number: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("entry.noted.v1", key = account)]
struct Noted {
    account: u32,
}

#[derive(Default)]
struct Ledger {
    is_down: AtomicBool,
    /// Whether the entries with the number 0 are rejected permanently.
    rejects_first: AtomicBool,
    entries: Mutex<Vec<(u32, u32)>>,
}

impl Ledger {
    fn book(&self, entry: &Booked) -> Result {
        if self.is_down.load(SeqCst) {
            return Err(Error::Handler {
                source: "the ledger is down".into(),
            });
        }
        if entry.number == 0 && self.rejects_first.load(SeqCst) {
            return Err(Error::non_retryable("no such account"));
        }
        let mut entries = self.entries.lock().unwrap();
        entries.push((entry.account, entry.number));
        Ok(())
    }

    fn numbers_of(&self, account: u32) -> Vec<u32> {
        let entries = self.entries.lock().unwrap();
        let own = entries.iter().filter(|entry| entry.0 == account);
        own.map(|entry| entry.1).collect()
    }
}

#[consumer(Booked, id = "ledger")]
async fn book(entry: Booked, ledger: State<Ledger>) -> Result {
    ledger.book(&entry)
}

#[consumer(Booked, id = "ledger", on_dead = "release")]
async fn book_independently(entry: Booked, ledger: State<Ledger>) -> Result {
    ledger.book(&entry)
}

async fn builder(database: &TestDatabase) -> RelayBusBuilder<relaybus::store::AnyStore> {
    let store = database.open().await;
    store.setup().await.unwrap();
    RelayBus::builder(store)
}

fn worker<S: EventStore<Family = AnyFamily>>(
    builder: RelayBusBuilder<S>,
) -> (RelayBus<S>, Arc<Ledger>) {
    let ledger = Arc::<Ledger>::default();
    let builder = builder.handlers(handlers![book]);
    (
        builder.provide_shared(ledger.clone()).build().unwrap(),
        ledger,
    )
}

async fn publish(bus: &RelayBus, accounts: u32, numbers: std::ops::Range<u32>) {
    let entries =
        numbers.flat_map(|number| (0..accounts).map(move |account| Booked { account, number }));
    let entries = entries.collect::<EventBatch>();
    bus.publish_all_detached(entries).await.unwrap();
}

pub(crate) async fn act<S: EventStore>(bus: &RelayBus<S>, action: Action) {
    let (admin, actor) = (bus.admin(), Actor::new("test"));
    let plan = admin.plan(action).await.unwrap();
    admin.act(plan, &actor, "test").await.unwrap();
}

async fn list<S: EventStore>(bus: &RelayBus<S>, status: DeliveryStatus) -> Vec<DeliveryRecord> {
    let query = DeliveryQuery::all().status(status).limit(500);
    bus.list_deliveries(&query).await.unwrap().deliveries
}

/// Makes this many attempts of each failing delivery, without their backoff.
async fn attempt(bus: &RelayBus, times: usize) {
    for _ in 0..times {
        act(bus, Action::run_retries(Retries::of(LEDGER))).await;
        bus.drain().await.unwrap();
    }
}

pub(crate) async fn an_outage_leaves_no_dead_letter_and_reorders_no_key(database: &TestDatabase) {
    let (bus, ledger) = worker(builder(database).await);
    ledger.is_down.store(true, SeqCst);
    publish(&bus, 5, 0..2).await;
    bus.drain().await.unwrap();
    attempt(&bus, 14).await;
    publish(&bus, 5, 2..3).await;
    ledger.is_down.store(false, SeqCst);
    attempt(&bus, 1).await;
    for account in 0..5 {
        assert_eq!(ledger.numbers_of(account), [0, 1, 2]);
    }
}

pub(crate) async fn later_events_wait_for_a_dead_letter(database: &TestDatabase) {
    let (bus, ledger) = worker(builder(database).await);
    ledger.rejects_first.store(true, SeqCst);
    publish(&bus, 1, 0..3).await;
    bus.drain().await.unwrap();
    ledger.rejects_first.store(false, SeqCst);
    act(&bus, Action::requeue(DeadLetters::of(LEDGER))).await;
    bus.drain().await.unwrap();
    assert_eq!(ledger.numbers_of(0), [0, 1, 2]);
}

pub(crate) async fn independent_events_can_overtake_a_dead_letter(database: &TestDatabase) {
    let ledger = Arc::<Ledger>::default();
    let builder = builder(database)
        .await
        .handlers(handlers![book_independently]);
    let bus = builder.provide_shared(ledger.clone()).build().unwrap();
    ledger.rejects_first.store(true, SeqCst);
    publish(&bus, 1, 0..3).await;
    bus.drain().await.unwrap();
    assert_eq!(ledger.numbers_of(0), [1, 2]);
}

pub(crate) async fn status_names_a_single_delivery_that_keeps_failing(database: &TestDatabase) {
    let (bus, ledger) = worker(builder(database).await);
    ledger.is_down.store(true, SeqCst);
    publish(&bus, 1, 0..1).await;
    bus.drain().await.unwrap();
    while list(&bus, DeliveryStatus::Pending).await[0].attempts < 14 {
        attempt(&bus, 1).await;
    }
    let failing = list(&bus, DeliveryStatus::Pending).await.remove(0).id;
    // A worker on which most attempts succeed.
    let succeeds = move |entry: Envelope<Booked>, _| {
        let result = ledger.book(&entry.payload);
        std::future::ready(
            result.or_else(|error| (entry.payload.account > 0).then_some(()).ok_or(error)),
        )
    };
    let healthy = builder(database)
        .await
        .handler(Handler::new("ledger", succeeds));
    let healthy = healthy.build().unwrap();
    for account in 1..30 {
        healthy
            .publish_detached(Booked { account, number: 0 })
            .await
            .unwrap();
    }
    healthy.start().await.unwrap();
    healthy.until_idle().await.unwrap();
    let admin = healthy.admin();
    crate::checks::until("the delivery is named", async || {
        let needs = admin.needs().await.unwrap();
        needs
            .iter()
            .any(|need| need.delivery.as_ref() == Some(&failing))
    })
    .await;
    healthy.stop().await.unwrap();
}

pub(crate) async fn a_type_that_a_handler_no_longer_takes_blocks_no_key(database: &TestDatabase) {
    let now = prepare(database).await;
    let both = Handler::raw("ledger", [Booked::TYPE, Noted::TYPE], async |_, _| {});
    let old = builder(database).await.handler(both).build().unwrap();
    old.drain().await.unwrap();
    for number in 0..10 {
        old.publish_detached(Noted { account: 0 }).await.unwrap();
        publish(&old, 1, number..number + 1).await;
    }
    // By then, the old worker no longer counts as running.
    let (bus, ledger) = worker(at_time(database, now.after(Duration::from_secs(600))).await);
    bus.drain().await.unwrap();
    assert_eq!(ledger.numbers_of(0), Vec::from_iter(0..10));
    assert_eq!(list(&bus, DeliveryStatus::Dead).await.len(), 10);
    let needs = bus.admin().needs().await.unwrap();
    let advice = "relaybus unsubscribe ledger --type entry.noted.v1 --discard";
    assert!(
        needs.iter().any(|need| need.detail.contains(advice)),
        "{needs:?}"
    );
}

pub(crate) async fn a_new_payload_waits_for_a_worker_that_can_decode_it(database: &TestDatabase) {
    let now = prepare(database).await;
    let (old, _) = worker(builder(database).await);
    let number = "one".to_owned();
    old.publish_detached(BookedAsText { account: 0, number })
        .await
        .unwrap();
    old.drain().await.unwrap();
    let attempts = async || list(&old, DeliveryStatus::Pending).await[0].attempts;
    assert_eq!(attempts().await, 0);

    let later = now.after(Duration::from_secs(900));
    worker(at_time(database, later).await)
        .0
        .run_once()
        .await
        .unwrap();
    assert_eq!(
        attempts().await,
        1,
        "after ten minutes, it is an ordinary failure"
    );

    let handler = Handler::new("ledger", async |_: Envelope<BookedAsText>, _| {});
    let new = at_time(database, later.after(Duration::from_secs(60))).await;
    let new = new.handler(handler).build().unwrap();
    assert_eq!(new.drain().await.unwrap(), 1);
    assert_eq!(list(&old, DeliveryStatus::Pending).await, []);
    assert_eq!(list(&old, DeliveryStatus::Dead).await, []);
}
