//! `DeadLettered` is published once per death, whatever the cause and whichever process caused it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, DeadLetters, DeliveryId, HandlerId};
use relaybus::retry::{Attempts, RetryOverrides};
use relaybus::{DeadLettered, Envelope, Error, Handler, RelayBus};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;

use super::{HookDue, act, hook, store};
use crate::checks::until;

const HOOKS: HandlerId = HandlerId::from_static("hooks");

type Letters = Arc<Mutex<Vec<Envelope<DeadLettered>>>>;

fn hooks() -> Handler {
    let handler = Handler::new("hooks", |event: Envelope<HookDue>, _| async move {
        match event.payload.text.as_str() {
            "error" => Err(Error::non_retryable("410 Gone")),
            "panic" => panic!("no endpoint"),
            "timeout" => std::future::pending().await,
            _ => Ok(()),
        }
    });
    handler
        .timeout(Duration::from_millis(200))
        .retry(RetryOverrides {
            attempts: Some(Attempts::Limited(1)),
            ..RetryOverrides::NONE
        })
}

/// A handler that records announcements, and itself fails on the one for the customer `panic`.
fn alerts(letters: &Letters) -> Handler {
    let letters: Letters = letters.clone();
    Handler::new("alerts", move |letter: Envelope<DeadLettered>, _| {
        let fails: bool = letter.key == Some(super::key("panic"));
        letters.lock().unwrap().push(letter);
        async move {
            if fails {
                Err(Error::non_retryable("the pager is off"))
            } else {
                Ok(())
            }
        }
    })
}

fn keys_of(letters: &Letters) -> Vec<String> {
    let letters = letters.lock().unwrap();
    let mut keys = Vec::from_iter(
        letters
            .iter()
            .map(|one| one.key.as_ref().unwrap().to_string()),
    );
    keys.sort();
    keys
}

pub(crate) async fn every_death_is_announced_once_among_several_buses(database: &TestDatabase) {
    let letters = Letters::default();
    let mut watchers: Vec<RelayBus> = Vec::new();
    for _ in 0..2 {
        let bus = RelayBus::builder(store(database).await).handler(alerts(&letters));
        watchers.push(bus.build().unwrap());
        start(watchers.last().unwrap()).await.unwrap();
    }
    // This bus knows nothing of announcements, like one of an older release.
    let worker = RelayBus::builder(store(database).await)
        .handler(hooks())
        .build()
        .unwrap();
    worker.drain().await.unwrap();
    for cause in ["error", "panic", "timeout", "healthy"] {
        worker
            .publish_detached(hook(cause, cause))
            .id(cause)
            .correlation_id("run-7")
            .await
            .unwrap();
    }
    worker
        .publish_detached(hook("operator", ""))
        .id("delayed")
        .delay("1h")
        .await
        .unwrap();
    worker.drain().await.unwrap();
    act(
        &worker,
        Action::give_up(DeliveryId::new(HOOKS, "delayed".parse().unwrap())),
    )
    .await;
    until("every death is announced", async || {
        keys_of(&letters).len() >= 4
    })
    .await;

    check_the_failed_hook(&letters, &worker).await;
    act(
        &worker,
        Action::requeue(DeadLetters::one(&DeliveryId::new(
            HOOKS,
            "error".parse().unwrap(),
        ))),
    )
    .await;
    worker.drain().await.unwrap();
    for bus in watchers {
        bus.until_idle().await.unwrap();
        bus.stop().await.unwrap();
    }
    // A restart lists the same dead letters again.
    let restarted = RelayBus::builder(store(database).await).handler(alerts(&letters));
    restarted.build().unwrap().drain().await.unwrap();
    assert_eq!(
        keys_of(&letters),
        ["error", "error", "operator", "panic", "timeout"]
    );
}

async fn check_the_failed_hook(letters: &Letters, bus: &RelayBus) {
    let first = letters
        .lock()
        .unwrap()
        .iter()
        .find(|one| one.payload.event_id == "error")
        .cloned()
        .unwrap();
    let letter: &DeadLettered = &first.payload;
    assert_eq!(
        (&letter.handler, letter.attempts, letter.is_parked),
        (&HOOKS, 1, true)
    );
    assert!(letter.error.message.contains("410 Gone"));
    assert_eq!(
        (&*first.correlation_id, first.causation_id.as_deref()),
        ("run-7", Some("error"))
    );
    assert_eq!(
        letter
            .event::<HookDue>(bus)
            .await
            .unwrap()
            .unwrap()
            .payload
            .text,
        "error"
    );
}

pub(crate) async fn drain_handles_the_announcements_of_its_own_dead_letters(
    database: &TestDatabase,
) {
    let letters = Letters::default();
    let bus = RelayBus::builder(store(database).await)
        .handler(hooks())
        .handler(alerts(&letters));
    let bus: RelayBus = bus.build().unwrap();
    let batch: relaybus::EventBatch = (0..250)
        .map(|number| hook(&format!("c{number}"), "error"))
        .collect();
    bus.publish_all_detached(batch).await.unwrap();
    assert_eq!(
        (bus.drain().await.unwrap(), keys_of(&letters).len()),
        (500, 250)
    );
    assert_eq!(bus.drain().await.unwrap(), 0);
}

pub(crate) async fn concurrent_announcements_keep_the_order_of_each_key(database: &TestDatabase) {
    let letters = Letters::default();
    let bus = RelayBus::builder(store(database).await)
        .handler(hooks().on_dead(relaybus::OnDead::Release))
        .handler(alerts(&letters));
    let bus: RelayBus = bus.build().unwrap();
    let batch: relaybus::EventBatch = (0..60)
        .map(|number| hook(&format!("c{}", number % 12), "error"))
        .collect();
    let receipts = bus.publish_all_detached(batch).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 120);

    let place = |letter: &DeadLettered| receipts.iter().position(|one| *one == letter.event_id);
    let mut places: Vec<usize> = (letters.lock().unwrap().iter())
        .map(|one| place(&one.payload).unwrap())
        .collect();
    places.sort_by_key(|place| place % 12);
    let expected = (0..12).flat_map(|key| (key..60).step_by(12));
    assert_eq!(places, Vec::from_iter(expected));
}
