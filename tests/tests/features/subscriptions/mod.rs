//! Durable subscriptions with several buses in one process, each with its own connections and caches.

pub(crate) mod again;
pub(crate) mod joins;
mod kit;
pub(crate) mod owed;
pub(crate) mod questions;
pub(crate) mod races;
pub(crate) mod receivers;
pub(crate) mod reruns;
mod stress;
pub(crate) mod waiting;

use kit::{Bus, Handled, act, backfill, built, finish, id, run, started};
use relaybus::admin::Action;
use relaybus::store::EventStore;
use relaybus::{Event, EventBatch};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, opened};

/// Publishes an event in a way that `number` selects: detached, detached with an explicit id, or in a transaction.
async fn publish(bus: &Bus, number: u32) {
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

pub(crate) async fn the_first_worker_gets_the_waiting_events_and_the_second_only_later_ones(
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
    let first = built(database, None, [ledger.handler("ledger")]).await;
    let publishing = async {
        for number in 620..650 {
            publish(&api, number).await;
        }
    };
    let (start, ()) = tokio::join!(first.start(), publishing);
    start.unwrap();
    ledger.expect(0..650).await;

    let second = started(database, [audit.handler("audit")]).await;
    for number in 650..680 {
        publish(&api, number).await;
    }
    finish([first, second]).await;
    ledger.assert(0..680);
    audit.assert(650..680);
    api.stop().await.unwrap();
}

pub(crate) async fn a_worker_starts_beside_a_long_transaction_and_gets_its_events_in_key_order(
    database: &TestDatabase,
) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    let api = started(database, [ledger.handler("ledger")]).await;
    let worker = built(database, None, [audit.handler("audit")]).await;
    let mut open = api.begin().await.unwrap();
    let events = EventBatch::from_iter((0..10).map(opened));
    api.publish_all(open.store_transaction(), events)
        .await
        .unwrap();
    // This event commits before the handler subscribes, so the catch-up must leave it out.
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

/// On MongoDB, a catch-up waits for all older transactions, even read-only ones.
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
    worker.until_idle().await.unwrap();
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
    run(
        database,
        [Handled::default().taking("ledger", &[Closed::TYPE])],
    )
    .await;
    // A gained type takes no waiting event if one is this old.
    let earlier: Bus = kit::publisher(database, 2 * kit::HOUR).await;
    kit::publish(&earlier, kit::batch(0..600)).await;
    run(database, [Handled::default().handler("ledger")]).await;
    for added in [600, 0] {
        assert_eq!(act(&api, backfill("ledger")).await, added);
    }
    assert_eq!(api.admin().pauses().await.unwrap(), []);
    publish(&api, 600).await;
    let unsubscribe = Action::Unsubscribe {
        handler: id("ledger"),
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
    let api: Bus = built(database, None, []).await;
    let worker: Bus = built(database, None, [ledger.handler("ledger")]).await;
    api.store().setup().await.unwrap();
    for numbers in [0..30, 30..60] {
        for number in numbers {
            publish(&api, number).await;
        }
        assert_eq!(worker.drain().await.unwrap(), 30);
    }
    ledger.expect(0..60).await;
    worker.stop().await.unwrap();
    api.stop().await.unwrap();
}
