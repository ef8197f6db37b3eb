//! When `DeadLettered` is published, in virtual time. `tests/tests/features` checks the causes on every store.

use relaybus::bus::RelayBusBuilder;
use relaybus::clock::{Clock, Timestamp, VirtualClock};
use relaybus::{DeadLettered, Envelope, Error, Event, Handler, MemoryStore, RelayBus};

use crate::kit::{
    Placed, Seen, crash_with_everything, limited, memory, ms, pass, placed, refusal, secs,
    start_time,
};

/// A form of [`Placed`] that its handlers cannot decode.
#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("order.placed.v1")]
struct Garbled {}

fn bus_at(store: &MemoryStore, now: Timestamp) -> RelayBusBuilder<MemoryStore> {
    RelayBus::builder(store.clone()).clock(VirtualClock::starting_at(now))
}

fn failing() -> Handler {
    Handler::new("hooks", |_: Envelope<Placed>, _| async {
        Err::<(), _>(Error::non_retryable("gone"))
    })
}

fn alerts(seen: &Seen<DeadLettered>) -> Handler {
    let seen: Seen<DeadLettered> = seen.clone();
    Handler::new("alerts", move |letter: Envelope<DeadLettered>, _| {
        seen.handled(letter.payload)
    })
}

/// Dead-letters an event of `key` in a process whose clock shows `now`.
async fn die(store: &MemoryStore, now: Timestamp, key: &str) {
    let bus = bus_at(store, now).handler(failing()).build().unwrap();
    bus.publish_detached(placed(key, 0)).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn late_deaths_and_those_during_an_outage_are_announced_but_earlier_ones_are_not() {
    let (store, seen) = (MemoryStore::new(), Seen::default());
    let clock = VirtualClock::starting_at(start_time());
    let watcher = || {
        bus_at(&store, clock.now())
            .handler(alerts(&seen))
            .build()
            .unwrap()
    };
    die(&store, clock.now(), "before").await;
    pass(secs(10)).await;
    let first = watcher();
    first.start().await.unwrap();
    pass(secs(3_600)).await;
    for (late, within) in [(0, 7), (10, 7), (3_000, 7)] {
        let announced: usize = seen.count();
        die(
            &store,
            clock.now().before(secs(late)),
            &format!("late {late}"),
        )
        .await;
        pass(secs(within)).await;
        assert_eq!(seen.count(), announced + 1, "{late}");
    }
    first.stop().await.unwrap();
    die(&store, clock.now(), "outage").await;
    pass(secs(86_400)).await;
    let second = watcher();
    second.start().await.unwrap();
    pass(secs(1_200)).await;
    let keys = Vec::from_iter(
        seen.all()
            .into_iter()
            .map(|one| one.key.unwrap().to_string()),
    );
    assert_eq!(keys, ["late 0", "late 10", "late 3000", "outage"]);
}

#[tokio::test(start_paused = true)]
async fn deaths_are_announced_after_the_clock_was_ahead_at_the_first_start() {
    let (store, seen) = (MemoryStore::new(), Seen::default());
    die(&store, start_time().after(secs(3_600)), "before").await;
    for now in [start_time().after(secs(86_400)), start_time()] {
        let bus = bus_at(&store, now).handler(alerts(&seen));
        die(&store, now.before(secs(2)), &now.to_string()).await;
        bus.build().unwrap().drain().await.unwrap();
    }
    let keys = Vec::from_iter(
        seen.all()
            .into_iter()
            .map(|one| one.key.unwrap().to_string()),
    );
    assert_eq!(keys, [start_time().to_string()]);
}

#[tokio::test(start_paused = true)]
async fn a_death_in_the_same_process_is_announced_at_once() {
    let seen: Seen<DeadLettered> = Seen::default();
    let bus = memory()
        .handler(failing())
        .handler(alerts(&seen))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(placed("k", 0)).await.unwrap();
    pass(ms(200)).await;
    assert_eq!(seen.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_poison_message_is_announced() {
    let (store, seen) = (MemoryStore::new(), Seen::default());
    let clock = VirtualClock::starting_at(start_time());
    let healthy = Handler::new("hooks", |_: Envelope<Placed>, _| async {}).retry(limited(1));
    let bus = RelayBus::builder(store.clone())
        .clock(clock)
        .handler(healthy)
        .handler(alerts(&seen));
    let bus = bus.build().unwrap();
    bus.publish_detached(placed("k", 0)).await.unwrap();
    for _ in 0..5 {
        crash_with_everything(&store, clock.now(), "hooks").await;
        pass(secs(31)).await;
    }
    bus.start().await.unwrap();
    pass(secs(60)).await;
    let codes = Vec::from_iter(seen.all().into_iter().map(|one| one.error.code.unwrap()));
    assert_eq!(codes, ["RELAYBUS_ATTEMPTS_EXHAUSTED"]);
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_payload_is_announced() {
    let seen: Seen<DeadLettered> = Seen::default();
    let healthy = Handler::new("hooks", |_: Envelope<Placed>, _| async {}).retry(limited(1));
    let bus = memory().handler(healthy).handler(alerts(&seen));
    let bus = bus.build().unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Garbled {}).await.unwrap();
    pass(secs(3_600)).await;
    let codes = Vec::from_iter(seen.all().into_iter().map(|one| one.error.code.unwrap()));
    assert_eq!(codes, ["RELAYBUS_EVENT_VALIDATION"]);
}

#[test]
fn a_handler_of_announcements_takes_no_other_type() {
    let both = Handler::raw("both", [DeadLettered::TYPE, Placed::TYPE], |_, _| async {});
    assert!(refusal(memory().handler(both)).contains("use a separate handler"));
}
