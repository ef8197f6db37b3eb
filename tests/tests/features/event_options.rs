//! A batch whose events have their own options.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::publish::{EventOptions, PublishReceipt};
use relaybus::store::EventStore;
use relaybus::{Envelope, Error, EventBatch, Handler, RelayBus, Result};
use relaybus_testing::{drain, published};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Opened, closed, opened};

use crate::checks::by_key;

type Handled = Arc<Mutex<Vec<Envelope<Opened>>>>;

async fn bus(database: &TestDatabase) -> (RelayBus, Handled) {
    let (store, handled) = (database.open().await, Handled::default());
    store.setup().await.unwrap();
    let kept: Handled = handled.clone();
    let handler = Handler::new("scans", move |event: Envelope<Opened>, _| {
        kept.lock().unwrap().push(event);
        async {}
    });
    let bus: RelayBus = RelayBus::builder(store)
        .source("scans")
        .handler(handler)
        .build()
        .unwrap();
    drain(&bus).await;
    (bus, handled)
}

/// Each event's id is its number.
fn with_ids(numbers: impl IntoIterator<Item = u32>) -> EventBatch {
    let mut batch = EventBatch::new();
    for number in numbers {
        batch.push_with(&opened(number), EventOptions::new().id(number.to_string()));
    }
    batch
}

fn numbers(handled: &Handled) -> Vec<u32> {
    handled
        .lock()
        .unwrap()
        .iter()
        .map(|event| event.payload.number)
        .collect()
}

pub(crate) async fn a_batch_with_ids_keeps_its_order_and_skips_duplicates(database: &TestDatabase) {
    let (bus, handled) = bus(database).await;
    let known = |receipts: Vec<PublishReceipt>| {
        Vec::from_iter(receipts.iter().map(PublishReceipt::is_known))
    };
    let first = bus.publish_all_detached(with_ids([30, 10, 30, 20])).await;
    assert_eq!(known(first.unwrap()), [false, false, true, false]);
    let second = bus.transaction(async |tx| {
        bus.publish_all(tx, with_ids([50, 10, 40, 40]).with(opened(0)))
            .await
    });
    assert_eq!(
        known(second.await.unwrap()),
        [false, true, false, true, false]
    );

    let mut conflicting: EventBatch = with_ids([60, 70]);
    conflicting.push_with(&closed(0), EventOptions::new().id("10"));
    let error: Error = bus.publish_all_detached(conflicting).await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_EVENT_ID_CONFLICT");
    drain(&bus).await;
    assert_eq!(numbers(&handled), [30, 10, 20, 50, 40, 0]);

    // Another source's ids get aliases, which are then duplicates too.
    let other: RelayBus = RelayBus::builder(database.open().await)
        .source("other")
        .build()
        .unwrap();
    for is_known in [false, true] {
        let mut batch = EventBatch::new();
        for id in ["10", "20", "80"] {
            batch.push_with(&opened(1), EventOptions::new().id(id));
        }
        let receipts = other.publish_all_detached(batch).await;
        assert_eq!(known(receipts.unwrap()), [is_known; 3]);
    }
}

pub(crate) async fn an_events_options_override_those_of_its_batch(database: &TestDatabase) {
    let (bus, handled) = bus(database).await;
    let tomorrow = bus
        .admin()
        .now()
        .await
        .unwrap()
        .after(Duration::from_hours(24));
    let mut batch: EventBatch = EventBatch::new().with(opened(0));
    let own = EventOptions::new()
        .key("own")
        .header("a", "own")
        .header("c", "own")
        .correlation_id("own");
    batch.push_with(&opened(1), own);
    batch.push_with(&opened(2), EventOptions::new().at(tomorrow));
    batch.push_with(
        &opened(3),
        EventOptions::new().key("held").delay("1h").in_order(),
    );
    batch.push_with(&opened(4), EventOptions::new().key("held"));
    let call = bus
        .publish_all_detached(batch)
        .key("all")
        .correlation_id("all");
    call.header("a", "all").header("b", "all").await.unwrap();
    assert_eq!(drain(&bus).await, 2);
    let mut events: Vec<Envelope<Opened>> = std::mem::take(&mut handled.lock().unwrap());
    events.sort_by_key(|event| event.payload.number);
    for (event, expected) in events
        .iter()
        .zip(["all all all all -", "own own own all own"])
    {
        let [a, b, c] = ["a", "b", "c"].map(|name| event.headers.get(name).unwrap_or("-"));
        assert_eq!(
            format!(
                "{} {} {a} {b} {c}",
                event.key.as_ref().unwrap(),
                event.correlation_id
            ),
            expected
        );
    }

    let mut invalid: EventBatch = with_ids([5]);
    invalid.push_with(&opened(6), EventOptions::new().delay("soon"));
    bus.publish_all_detached(invalid).await.unwrap_err();
    assert_eq!(published::<Opened>(&bus).await.len(), 5);
}

pub(crate) async fn batches_with_the_same_ids_in_opposite_orders_do_not_deadlock(
    database: &TestDatabase,
) {
    let (bus, handled) = bus(database).await;
    let buses: [RelayBus; 2] = [
        bus.clone(),
        RelayBus::builder(database.open().await)
            .source("scans")
            .build()
            .unwrap(),
    ];
    for first in (0..500).step_by(50) {
        let orders: [Vec<u32>; 2] = [
            (first..first + 50).collect(),
            (first..first + 50).rev().collect(),
        ];
        let uploads = buses
            .iter()
            .zip(&orders)
            .map(async |(bus, order)| -> Result<bool> {
                let mut transaction = bus.begin().await?;
                let receipts = bus
                    .publish_all(transaction.store_transaction(), with_ids(order.clone()))
                    .await?;
                transaction.commit().await?;
                Ok(!receipts[0].is_known())
            });
        let outcomes: Vec<Result<bool>> = join_all(uploads).await;
        for error in outcomes.iter().filter_map(|one| one.as_ref().err()) {
            let is_conflict: bool = matches!(error, Error::SerializationFailure { .. });
            assert!(
                is_conflict && database.address().starts_with("mongodb"),
                "{error}"
            );
        }
        drain(&bus).await;
        let seen: Vec<u32> = numbers(&handled).split_off(first as usize);
        assert!(
            orders
                .iter()
                .any(|order| by_key(order.clone()) == by_key(seen.clone())),
            "{seen:?}"
        );
    }
}
