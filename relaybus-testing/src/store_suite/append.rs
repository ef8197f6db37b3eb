//! Contract tests for appending events: each event is stored with one delivery per handler.

use relaybus::store::{AppendOutcome, DeliveryQuery, Settled};

use super::StoreFactory;
use super::kit::{Rig, at, event, ids, sorted_ids};

/// Checks that an appended event is delivered to its handler once.
pub async fn an_event_is_delivered_to_its_handler<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let outcomes = rig.append([event("e1")], at(0)).await;
    assert_eq!(outcomes, [AppendOutcome::Stored { deliveries: 1 }]);
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_event("e1", at(1)).await;
    assert_eq!(claimed.lease.handler, "h");
    assert_eq!(claimed.stored_at, at(0));
    assert_eq!(*claimed.event, event("e1").envelope);
    assert_eq!(worker.complete(&claimed, at(2)).await, Settled::Applied);
    worker.expect_nothing(at(3)).await;
    rig.close().await;
}

/// Checks that each handler of an event has its own delivery, and that completing one delivery does not affect the
/// others.
pub async fn every_handler_gets_its_own_delivery<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").to(&["a", "b", "c"])], at(0)).await;
    let mut first = rig.worker(&["b"], at(1)).await;
    assert_eq!(ids(&first.drain(at(1)).await), ["e1"]);
    first.close(at(2)).await;
    let mut rest = rig.worker(&["a", "b", "c"], at(3)).await;
    let done = rest.drain(at(3)).await;
    let mut handlers: Vec<&str> = done
        .iter()
        .map(|claimed| claimed.lease.handler.as_str())
        .collect();
    handlers.sort_unstable();
    assert_eq!(handlers, ["a", "c"]);
    rig.close().await;
}

/// Checks that an append returns one outcome per event, in batch order, with the number of deliveries that were created
/// for the event.
pub async fn outcomes_count_the_deliveries_created<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let drafts = [
        event("e1").to(&["a", "b"]),
        event("e2").to(&[]),
        event("e3").key("k").to(&["a", "b", "c"]),
    ];
    let outcomes = rig.append(drafts, at(0)).await;
    let counts: Vec<usize> = outcomes
        .iter()
        .map(|outcome| outcome.deliveries())
        .collect();
    assert_eq!(counts, [2, 0, 3]);
    assert!(
        outcomes
            .iter()
            .all(|outcome| matches!(outcome, AppendOutcome::Stored { .. })),
        "{outcomes:?}"
    );
    assert_eq!(rig.deliveries(DeliveryQuery::all(), at(0)).await.len(), 5);
    rig.close().await;
}

/// Checks that an event without handlers is still stored, so that a duplicate of it can be detected.
pub async fn an_event_without_handlers_is_stored<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    assert_eq!(
        rig.append([event("e1").to(&[])], at(0)).await,
        [AppendOutcome::Stored { deliveries: 0 }]
    );
    assert_eq!(
        rig.append([event("e1").to(&[])], at(1)).await,
        [AppendOutcome::Known { added: 0 }]
    );
    rig.worker(&["h"], at(2)).await.expect_nothing(at(2)).await;
    rig.close().await;
}

/// Checks that appending an empty batch succeeds and stores nothing.
pub async fn an_empty_batch_is_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    assert!(rig.append([], at(0)).await.is_empty());
    assert!(rig.deliveries(DeliveryQuery::all(), at(0)).await.is_empty());
    rig.close().await;
}

/// Checks that a delayed delivery can be claimed once it is due, and not earlier.
pub async fn a_delayed_delivery_waits_for_its_time<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("late").due(at(20)),
            event("later").due(at(40)),
            event("now"),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(0)).await;
    assert_eq!(ids(&worker.drain(at(0)).await), ["now"]);
    assert!(worker.drain(at(19)).await.is_empty());
    assert_eq!(ids(&worker.drain(at(20)).await), ["late"]);
    assert_eq!(ids(&worker.drain(at(41)).await), ["later"]);
    rig.close().await;
}

/// Checks that events in one batch that share an ordering key are handled in publish order, regardless of their ids.
pub async fn a_batch_keeps_the_order_of_publication<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let names = ["m", "z", "a", "10", "9", "b", "Z", "0"];
    rig.append(names.map(|name| event(name).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(ids(&worker.drain(at(1)).await), names);
    rig.close().await;
}

/// Checks that a batch of thousands of events is stored completely.
pub async fn a_large_batch_is_stored_completely<F: StoreFactory>(f: &F) {
    const EVENTS: usize = 3_000;
    let rig = Rig::open(f).await;
    let drafts = (0..EVENTS).map(|n| {
        let draft = event(&format!("e{n:05}")).to(&["a", "b"]);
        if n % 3 == 0 {
            draft
        } else {
            draft.key(&format!("k{}", n % 50))
        }
    });
    let outcomes = rig.append(drafts, at(0)).await;
    assert!(
        outcomes
            .iter()
            .all(|outcome| *outcome == AppendOutcome::Stored { deliveries: 2 })
    );
    let statistics = rig.statistics(at(0)).await;
    assert_eq!(statistics.pending, 2 * EVENTS as u64);
    let mut worker = rig.worker(&["a", "b"], at(1)).await;
    assert_eq!(worker.claim_all(200, at(1)).await.len(), 200);
    rig.close().await;
}

/// Checks that an event with a newly generated id is stored like any other event. The publisher marks such an id as
/// new, so the store may assume that it is not a duplicate. The store must still detect a later duplicate of that
/// event.
pub async fn fresh_ids_are_stored_like_others<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").fresh(),
            event("e2").fresh().key("k"),
            event("e3").fresh().key("k"),
        ],
        at(0),
    )
    .await;
    rig.append(
        [
            event("e4").fresh().key("k"),
            event("old"),
            event("e5").fresh(),
        ],
        at(0),
    )
    .await;
    assert_eq!(
        rig.append([event("e2").key("k")], at(1)).await,
        [AppendOutcome::Known { added: 0 }]
    );
    let mut worker = rig.worker(&["h"], at(1)).await;
    let done = worker.drain(at(1)).await;
    assert_eq!(sorted_ids(&done), ["e1", "e2", "e3", "e4", "e5", "old"]);
    rig.close().await;
}
