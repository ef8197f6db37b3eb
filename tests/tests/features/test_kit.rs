//! The calls of `relaybus-testing` that read and change a store.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use relaybus::store::EventStore;
use relaybus::{Envelope, Error, Handler, RelayBus};
use relaybus_testing::{drain, fire_timer, pending_timers, published};
use relaybus_tests::database::{StoreOptions, TestDatabase};
use relaybus_tests::deployment::{Closed, Opened, closed, opened};

const HOUR: Duration = Duration::from_secs(3_600);

async fn bus(database: &TestDatabase, handler: Handler) -> RelayBus {
    let store = database
        .open_with(StoreOptions {
            timers: true,
            ..StoreOptions::SMALL_POOL
        })
        .await;
    store.setup().await.unwrap();
    RelayBus::builder(store).handler(handler).build().unwrap()
}

async fn panic_of(call: impl Future) -> String {
    let panic = AssertUnwindSafe(call).catch_unwind().await.err().unwrap();
    *panic.downcast().unwrap()
}

pub(crate) async fn a_test_fails_with_the_handler_the_event_and_the_error(database: &TestDatabase) {
    let handler = Handler::new("mail", |event: Envelope<Opened>, _| async move {
        match event.id.as_str() {
            "later" => Err(Error::postponed(HOUR)),
            "retried" => Err(Error::store_retryable("the server is down", "refused")),
            "dead" => Err(Error::non_retryable("the address is wrong")),
            _ => Ok(()),
        }
    });
    let bus: RelayBus = bus(database, handler).await;
    let publish = async |ids: [&str; 2]| {
        for id in ids {
            bus.publish_detached(opened(0))
                .id(id)
                .without_key()
                .await
                .unwrap();
        }
    };
    publish(["fine", "later"]).await;
    assert_eq!(drain(&bus).await, 2);
    publish(["retried", "dead"]).await;
    let message: String = panic_of(drain(&bus)).await;
    for (id, error) in [
        ("retried", "the server is down"),
        ("dead", "the address is wrong"),
    ] {
        let start =
            format!("the handler `mail` failed on the event `{id}` of type `account.opened.v1`: ");
        assert!(
            message
                .lines()
                .any(|line| line.starts_with(&start) && line.contains(error)),
            "{message}"
        );
    }
    assert_eq!(message.lines().count(), 2, "{message}");
}

pub(crate) async fn a_test_lists_the_timers_of_a_type_and_fires_one(database: &TestDatabase) {
    let bus: RelayBus = bus(
        database,
        Handler::new("mail", |_: Envelope<Opened>, _| async {}),
    )
    .await;
    for (number, hours) in [(1, 48), (2, 24)] {
        bus.publish_detached(opened(number))
            .timer(format!("t{number}"))
            .delay(hours * HOUR)
            .await
            .unwrap();
    }
    bus.publish_detached(closed(3))
        .timer("other")
        .delay(HOUR)
        .await
        .unwrap();
    let (timers, now) = (
        pending_timers::<Opened>(&bus).await,
        bus.admin().now().await.unwrap(),
    );
    let hours = |due_at: relaybus::clock::Timestamp| (due_at.since(now).as_secs() + 1_800) / 3_600;
    let listed = timers
        .iter()
        .map(|timer| (&*timer.name, hours(timer.due_at), timer.payload.number));
    assert_eq!(Vec::from_iter(listed), [("t2", 24, 2), ("t1", 48, 1)]);

    fire_timer(&bus, "t1").await;
    let fired: Vec<Envelope<Opened>> = published(&bus).await;
    assert_eq!(
        Vec::from_iter(fired.iter().map(|event| event.payload.number)),
        [1]
    );
    assert_eq!(drain(&bus).await, 1);
    assert_eq!(pending_timers::<Closed>(&bus).await.len(), 1);
    assert!(
        panic_of(fire_timer(&bus, "t1"))
            .await
            .contains("no timer `t1` is pending")
    );
}
