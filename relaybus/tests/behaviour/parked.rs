//! Parking: how `on_dead` reaches the store, and what operators see of a parked key.

use relaybus::admin::{Action, Actor, Count, DeadLetters, DeliveryId, HandlerState, NeedKind, Why};
use relaybus::clock::{Clock, VirtualClock};
use relaybus::store::DeliveryStatus;
use relaybus::{Envelope, Error, Handler, HandlerContext, MemoryStore, OnDead, RelayBus, Route};

use super::kit::*;

/// Event 0 fails permanently, and event 9 is retried for a long time.
fn ledger(seen: &Seen<u32>) -> Handler {
    let seen = seen.clone();
    let handle = move |event: Envelope<Placed>, _: HandlerContext| {
        let number = event.payload.number;
        seen.push(number);
        std::future::ready(match number {
            0 => Err(Error::non_retryable("the account is closed")),
            9 => Err(Error::store_retryable(
                "the bank is unavailable",
                "timed out",
            )),
            _ => Ok(()),
        })
    };
    Handler::new("ledger", handle)
}

async fn publish(bus: &RelayBus<MemoryStore>, key: &str, number: u32) -> DeliveryId {
    let receipt = bus.publish_detached(placed(key, number)).await.unwrap();
    format!("ledger#{}", receipt.id).parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn discarding_the_dead_letter_unblocks_a_parked_key() {
    let seen = Seen::default();
    let bus = memory().handler(ledger(&seen)).build().unwrap();
    let dead = publish(&bus, "a", 0).await;
    publish(&bus, "a", 1).await;
    bus.start().await.unwrap();
    pass(secs(1)).await;
    let last = publish(&bus, "a", 2).await;
    publish(&bus, "b", 3).await;
    pass(secs(20)).await;
    assert_eq!(seen.all(), [0, 3]);

    let admin = bus.admin();
    let explained = admin.explain(&dead).await.unwrap();
    assert!(
        explained.sentence.contains("blocks the key a until"),
        "{}",
        explained.sentence
    );
    assert_eq!(explained.behind, Count::Exact(2));
    let waiting = admin.explain(&last).await.unwrap();
    let Why::Behind { first, because, .. } = &waiting.why else {
        panic!("{:?}", waiting.why);
    };
    assert!(first.id == dead && matches!(**because, Why::Parked { .. }));
    let discard = Action::Discard {
        selection: DeadLetters::one(&dead),
    };
    assert_eq!(
        waiting.remedies,
        [Action::requeue(DeadLetters::one(&dead)), discard.clone()]
    );
    let overview = admin.overview().await.unwrap();
    assert_eq!(overview.handlers[0].state, HandlerState::KeyHeld);
    assert!(overview.handlers[0].policy.as_ref().unwrap().parks);
    let [problem] = &overview.needs[..] else {
        panic!("{:?}", overview.needs);
    };
    assert_eq!(problem.kind, NeedKind::Dead);
    assert!(
        problem
            .detail
            .contains("Key a is parked: 2 events are waiting"),
        "{}",
        problem.detail
    );
    let purge = Action::Purge {
        completed: None,
        dead: Some(secs(1)),
    };
    assert_eq!(admin.plan(purge).await.unwrap().deletes, 0);

    let plan = admin.plan(discard).await.unwrap();
    admin
        .act(plan, &Actor::new("maria"), "closed")
        .await
        .unwrap();
    seen.until(4).await;
    assert_eq!(seen.all(), [0, 3, 1, 2]);
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn parked_keys_are_listed_before_keys_that_wait_for_a_retry() {
    let bus = memory().handler(ledger(&Seen::default())).build().unwrap();
    for (key, number) in [("r", 9), ("a", 0), ("b", 0), ("s", 9)] {
        publish(&bus, key, number).await;
    }
    bus.drain().await.unwrap();
    for limit in 1..=5 {
        let (mut parked, mut after) = (Vec::new(), None::<String>);
        loop {
            let page = bus
                .admin()
                .held_keys(None, after.as_deref(), limit)
                .await
                .unwrap();
            assert!(page.items.len() <= limit);
            parked.extend(page.items.iter().map(|held| held.first.is_parked));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(parked, [true, true, false, false], "in pages of {limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_caused_by_a_worker_crash_parks_its_key() {
    let (store, seen) = (MemoryStore::new(), Seen::default());
    let clock = VirtualClock::starting_at(start_time());
    let bus = RelayBus::builder(store.clone()).clock(clock);
    let bus = bus
        .handler(ledger(&seen).retry(limited(1)))
        .build()
        .unwrap();
    publish(&bus, "a", 1).await;
    publish(&bus, "a", 2).await;
    assert_eq!(
        crash_with_everything(&store, clock.now(), "ledger").await,
        2
    );
    pass(secs(31)).await;
    bus.drain().await.unwrap();
    let left = deliveries(&bus).await;
    let left: Vec<_> = left.iter().map(|one| (one.status, one.is_parked)).collect();
    assert_eq!(
        left,
        [
            (DeliveryStatus::Dead, true),
            (DeliveryStatus::Pending, false)
        ]
    );
    assert_eq!(seen.count(), 0);
}

#[test]
fn routes_to_one_destination_must_agree_on_parking() {
    let parking = || Route::to("kafka", "orders").event::<Placed>();
    let routed = || {
        memory()
            .transport(Broker::new("kafka").shared())
            .route(parking())
    };
    assert_eq!(
        routed().build().unwrap().handlers()[0].on_dead,
        OnDead::Park
    );
    let message = refusal(
        routed().route(
            Route::to("kafka", "orders")
                .event::<Shipped>()
                .on_dead(OnDead::Release),
        ),
    );
    assert!(message.contains("differ in `on_dead`"), "{message}");
}
