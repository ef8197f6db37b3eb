//! Durable subscriptions with several buses in one process, each with its own connections and caches.

use std::sync::{Arc, Mutex};

use relaybus::admin::{Action, Actor, HandlerId};
use relaybus::store::EventStore;
use relaybus::{Event, EventBatch, Handler, RelayBus};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, Opened, number_of, opened, start};

use crate::checks::{by_key, until};

/// The `number` of each event that one handler has handled, on any worker.
#[derive(Clone, Default)]
struct Handled(Arc<Mutex<Vec<u32>>>);

impl Handled {
    fn handler(&self, id: &str) -> Handler {
        let handled = self.clone();
        Handler::raw(id, [Opened::TYPE], move |event, _| {
            handled.0.lock().unwrap().push(number_of(&event));
            async {}
        })
    }

    async fn expect(&self, numbers: std::ops::Range<u32>) {
        until("all events are handled", async || {
            self.0.lock().unwrap().len() >= numbers.len()
        })
        .await;
        assert_eq!(by_key(self.0.lock().unwrap().clone()), by_key(numbers));
    }
}

async fn bus(database: &TestDatabase, handlers: impl IntoIterator<Item = Handler>) -> RelayBus {
    let builder = RelayBus::builder(database.open().await);
    handlers
        .into_iter()
        .fold(builder, |builder, handler| builder.handler(handler))
        .build()
        .unwrap()
}

async fn started(database: &TestDatabase, handlers: impl IntoIterator<Item = Handler>) -> RelayBus {
    let bus = bus(database, handlers).await;
    start(&bus).await.unwrap();
    bus
}

async fn act(bus: &RelayBus, action: Action) -> u64 {
    let admin = bus.admin();
    let plan = admin.plan(action).await.unwrap();
    loop {
        match admin.act(plan.clone(), &Actor::new("test"), "").await {
            Err(error) if error.to_string().contains("of the MongoDB session") => {}
            done => return done.unwrap().count,
        }
    }
}

/// Publishes an event in a way that `number` selects: detached, detached with an explicit id, or in a transaction.
async fn publish(bus: &RelayBus, number: u32) {
    match number % 3 {
        0 => drop(bus.publish_detached(opened(number)).await.unwrap()),
        1 => drop(
            bus.publish_detached(opened(number))
                .id(number.to_string())
                .await
                .unwrap(),
        ),
        _ => {
            let mut transaction = bus.begin().await.unwrap();
            bus.publish(transaction.store_transaction(), opened(number))
                .await
                .unwrap();
            transaction.commit().await.unwrap();
        }
    }
}

pub(crate) async fn a_subscribed_handler_receives_events_from_publishers_that_lack_it(
    database: &TestDatabase,
) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    let api = started(database, []).await;
    let old = started(database, [ledger.handler("ledger")]).await;
    for number in 0..100 {
        publish(&api, number).await;
    }
    ledger.expect(0..100).await;

    let new = started(database, [ledger.handler("ledger"), audit.handler("audit")]).await;
    for number in 100..200 {
        publish(if number % 2 == 0 { &old } else { &new }, number).await;
    }
    audit.expect(100..200).await;

    old.stop().await.unwrap();
    new.stop().await.unwrap();
    for number in 200..300 {
        publish(&api, number).await;
    }
    let again = started(database, [ledger.handler("ledger"), audit.handler("audit")]).await;
    ledger.expect(0..300).await;
    audit.expect(100..300).await;
    again.stop().await.unwrap();
    api.stop().await.unwrap();
}

pub(crate) async fn workers_that_start_after_the_api_get_its_events_in_key_order(
    database: &TestDatabase,
) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    let api = started(database, []).await;
    for number in 0..20 {
        publish(&api, number).await;
    }
    api.publish_all_detached(EventBatch::from_iter((20..620).map(opened)))
        .await
        .unwrap();
    let first = bus(database, [ledger.handler("ledger")]).await;
    let publishing = async {
        for number in 620..650 {
            publish(&api, number).await;
        }
    };
    let (start, ()) = tokio::join!(first.start(), publishing);
    start.unwrap();
    ledger.expect(0..650).await;

    // The first worker's adoption does not hide the events from the second.
    let second = started(database, [audit.handler("audit")]).await;
    second.until_idle().await.unwrap();
    let adopted = audit.0.lock().unwrap().clone();
    assert_eq!(
        by_key(adopted.into_iter().filter(|number| *number < 620)),
        by_key(0..620)
    );
    for bus in [first, second, api] {
        bus.stop().await.unwrap();
    }
}

pub(crate) async fn a_worker_starts_beside_a_long_transaction_and_gets_its_events_in_key_order(
    database: &TestDatabase,
) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    let api = started(database, [ledger.handler("ledger")]).await;
    let worker = bus(database, [audit.handler("audit")]).await;
    let mut open = api.begin().await.unwrap();
    let events = EventBatch::from_iter((0..10).map(opened));
    api.publish_all(open.store_transaction(), events)
        .await
        .unwrap();
    // This event commits before the handler subscribes, so the backfill must leave it out.
    // relaybus-lint: allow(publish_detached): the event must commit beside the open transaction
    api.publish_detached(opened(99))
        .key("beside")
        .await
        .unwrap();
    worker.start().await.unwrap();
    open.commit().await.unwrap();
    for number in 10..30 {
        publish(&api, number).await;
    }
    audit.expect(0..30).await;
    worker.stop().await.unwrap();
    api.stop().await.unwrap();
}

/// This cannot happen on MongoDB, where `bus.start` waits for all older transactions, even read-only ones.
#[cfg(feature = "postgres")]
pub(crate) async fn a_transaction_with_an_old_snapshot_publishes_to_a_new_subscription(
    database: &TestDatabase,
) {
    use relaybus::store::{IsolationLevel, StoreTransaction, TransactionOptions};

    let (api, ledger) = (started(database, []).await, Handled::default());
    let mut options = TransactionOptions::default();
    options.isolation = Some(IsolationLevel::RepeatableRead);
    let mut old = api.store().begin(&options).await.unwrap();
    let connection = old.connection::<sqlx::PgConnection>().unwrap();
    sqlx::raw_sql("SELECT 1").execute(connection).await.unwrap();
    let worker = started(database, [ledger.handler("ledger")]).await;
    api.publish(&mut old, opened(0)).await.unwrap();
    old.commit().await.unwrap();
    ledger.expect(0..1).await;
    worker.stop().await.unwrap();
    api.stop().await.unwrap();
}

pub(crate) async fn a_backfill_adds_and_an_unsubscribe_discards_hundreds_of_deliveries(
    database: &TestDatabase,
) {
    let api = started(database, []).await;
    let events: EventBatch = (0..600).map(opened).collect();
    api.publish_all_detached(events).await.unwrap();
    // An added type adopts no past events.
    let earlier = Handler::raw("ledger", [Closed::TYPE], |_, _| async {});
    for handler in [earlier, Handled::default().handler("ledger")] {
        let worker = started(database, [handler]).await;
        worker.until_idle().await.unwrap();
        worker.stop().await.unwrap();
    }
    let handler = HandlerId::new("ledger").unwrap();
    for added in [600, 0] {
        let backfill = Action::Backfill {
            handler: handler.clone(),
            since: None,
        };
        assert_eq!(act(&api, backfill).await, added);
    }
    assert_eq!(api.admin().pauses().await.unwrap(), []);
    publish(&api, 600).await;
    let unsubscribe = Action::Unsubscribe {
        handler,
        event_type: None,
        discard: true,
    };
    assert_eq!(act(&api, unsubscribe).await, 601);
    publish(&api, 601).await;
    assert_eq!(api.statistics().await.unwrap().pending, 0);
    api.stop().await.unwrap();
}

pub(crate) async fn drain_handles_what_another_bus_published(database: &TestDatabase) {
    let ledger: Handled = Handled::default();
    let api: RelayBus = bus(database, []).await;
    let worker: RelayBus = bus(database, [ledger.handler("ledger")]).await;
    api.store().setup().await.unwrap();
    for numbers in [0..30, 30..60] {
        for number in numbers {
            publish(&api, number).await;
        }
        let attempts: usize = loop {
            match worker.drain().await {
                Err(error) if error.to_string().contains("of the MongoDB session") => {}
                done => break done.unwrap(),
            }
        };
        assert_eq!(attempts, 30);
    }
    ledger.expect(0..60).await;
    worker.stop().await.unwrap();
    api.stop().await.unwrap();
}
