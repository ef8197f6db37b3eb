//! Contract tests for purging: a purge deletes data that is past its retention period, in batches of limited size, and
//! deletes nothing else.
//!
//! If a delivery completed soon after its event was stored, a store may measure retention from the time that it stored
//! the event, rather than from the completion. A store may also always keep its newest event. The tests therefore leave
//! days between data that is kept and data that is purged, and always store one newer event.

use relaybus::store::{
    AppendOutcome, DeliveryQuery, DeliveryStatus, PurgeRequest, Purged, Settled,
};
use relaybus::{clock::Timestamp, store::EventStore};

use super::StoreFactory;
use super::kit::{Rig, again, at, dead_lettered, event, handler, ids};

fn day(n: i64) -> Timestamp {
    at(n * 86_400)
}

fn completed_before(cutoff: Timestamp, limit: usize) -> PurgeRequest {
    let mut request = PurgeRequest::new(limit);
    request.completed_before = Some(cutoff);
    request
}

fn dead_before(cutoff: Timestamp, limit: usize) -> PurgeRequest {
    let mut request = PurgeRequest::new(limit);
    request.dead_before = Some(cutoff);
    request
}

/// Purges until the store says that there is no more.
async fn purge_all<S: EventStore>(store: &S, request: &PurgeRequest) -> Purged {
    let mut sum = Purged::default();
    for _ in 0..1_000 {
        let purged = store.parts().retention.purge(request).await.expect("purge");
        sum.events += purged.events;
        sum.dead += purged.dead;
        sum.records += purged.records;
        if !purged.more {
            return sum;
        }
    }
    panic!("a purge that never ends: {sum:?}");
}

/// Whether the store still knows an id. Asking stores it when it does not.
async fn knows<F: StoreFactory>(rig: &Rig<'_, F>, id: &str, now: Timestamp) -> bool {
    matches!(
        rig.append([event(id).to(&[])], now).await[0],
        AppendOutcome::Known { .. }
    )
}

/// Stores an event that is younger than all that is purged.
async fn keep_one<F: StoreFactory>(rig: &Rig<'_, F>, now: Timestamp) {
    rig.append([event("youngest").to(&["nobody"])], now).await;
}

/// Checks that a purge deletes events whose deliveries all completed before the retention cutoff. Their ids can then be
/// used again.
pub async fn completed_events_go<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..6).map(|n| event(&format!("e{n}")).to(&["a", "b"])),
        day(0),
    )
    .await;
    let mut worker = rig.worker(&["a", "b"], day(0)).await;
    assert_eq!(worker.drain(day(0)).await.len(), 12);
    keep_one(&rig, day(20)).await;
    let purged = purge_all(&**rig.store(), &completed_before(day(10), 1_000)).await;
    assert_eq!((purged.events, purged.dead), (6, 0));
    assert_eq!(purged.records, if rig.keeps_history() { 12 } else { 0 });
    assert!(
        rig.deliveries(
            DeliveryQuery::all().status(DeliveryStatus::Completed),
            day(20)
        )
        .await
        .is_empty()
    );
    for n in 0..6 {
        let again = rig.append([event(&format!("e{n}"))], day(20)).await;
        assert_eq!(
            again,
            [AppendOutcome::Stored { deliveries: 1 }],
            "behind the horizon an id is new"
        );
    }
    assert!(knows(&rig, "youngest", day(20)).await);
    rig.close().await;
}

/// Checks that a purge keeps events whose deliveries completed after the retention cutoff, so duplicates of those
/// events are still detected.
pub async fn recently_completed_events_stay<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], day(30))
        .await;
    let mut worker = rig.worker(&["h"], day(30)).await;
    worker.drain(day(30)).await;
    keep_one(&rig, day(31)).await;
    let purged = purge_all(&**rig.store(), &completed_before(day(25), 1_000)).await;
    assert_eq!(purged, Purged::default());
    assert!(knows(&rig, "e1", day(31)).await && knows(&rig, "e2", day(31)).await);
    rig.close().await;
}

/// Checks that an event's retention period starts when its delivery completes, so an event that waited for days is
/// still kept for the full period.
pub async fn retention_counts_from_the_completion<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2")], day(0)).await;
    let mut worker = rig.worker(&["h"], day(10)).await;
    assert_eq!(worker.drain(day(10)).await.len(), 2);
    keep_one(&rig, day(20)).await;
    assert_eq!(
        purge_all(&**rig.store(), &completed_before(day(5), 1_000))
            .await
            .events,
        0
    );
    assert!(knows(&rig, "e1", day(20)).await);
    assert_eq!(
        purge_all(&**rig.store(), &completed_before(day(15), 1_000))
            .await
            .events,
        2
    );
    assert!(!knows(&rig, "e1", day(20)).await);
    rig.close().await;
}

/// Checks that the retention period of an event with several deliveries starts when the last of them completes.
pub async fn retention_counts_from_the_last_completion<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").to(&["fast", "slow"])], day(0))
        .await;
    let mut fast = rig.worker(&["fast"], day(0)).await;
    fast.drain(day(0)).await;
    fast.close(day(0)).await;
    let mut slow = rig.worker(&["slow"], day(10)).await;
    assert_eq!(slow.drain(day(10)).await.len(), 1);
    keep_one(&rig, day(20)).await;
    assert_eq!(
        purge_all(&**rig.store(), &completed_before(day(5), 1_000))
            .await
            .events,
        0
    );
    assert_eq!(
        purge_all(&**rig.store(), &completed_before(day(15), 1_000))
            .await
            .events,
        1
    );
    rig.close().await;
}

/// Checks that a purge keeps an event of any age if one of its deliveries is pending, waiting for a retry, running or
/// dead-lettered.
pub async fn unfinished_events_stay<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let names = ["dead", "pending", "retry", "running"];
    rig.append(names.map(|name| event(name).to(&["done", name])), day(0))
        .await;
    let mut worker = rig.worker(&["done"], day(0)).await;
    assert_eq!(worker.drain(day(0)).await.len(), 4);
    worker.close(day(0)).await;
    let mut worker = rig.worker(&["dead", "retry", "running"], day(0)).await;
    let mut claimed = worker.claim_all(3, day(0)).await;
    claimed.sort_by(|a, b| a.event.id.cmp(&b.event.id));
    worker
        .settle(&claimed[0].lease, dead_lettered(), day(0))
        .await;
    worker
        .settle(&claimed[1].lease, again(day(100)), day(0))
        .await;
    keep_one(&rig, day(20)).await;
    let purged = purge_all(&**rig.store(), &completed_before(day(15), 1_000)).await;
    assert_eq!((purged.events, purged.dead), (0, 0));
    for name in names {
        assert!(knows(&rig, name, day(20)).await, "{name}");
        assert!(rig.delivery(name, name, day(20)).await.is_some(), "{name}");
    }
    assert_eq!(
        worker.complete(&claimed[2], day(20)).await,
        Settled::Applied
    );
    rig.close().await;
}

/// Checks that a purge of dead letters deletes those that are older than the requested cutoff time, and keeps newer
/// ones.
pub async fn dead_deliveries_go_when_asked_for<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut worker = rig.worker(&["h"], day(0)).await;
    for (name, when) in [("old", day(1)), ("young", day(12))] {
        rig.append([event(name)], when).await;
        let claimed = worker.claim_event(name, when).await;
        worker.settle(&claimed.lease, dead_lettered(), when).await;
    }
    keep_one(&rig, day(20)).await;
    let purged = purge_all(&**rig.store(), &dead_before(day(6), 1_000)).await;
    assert_eq!(purged.dead, 1);
    let left = rig
        .deliveries(DeliveryQuery::all().status(DeliveryStatus::Dead), day(20))
        .await;
    assert_eq!(
        left.iter()
            .map(|record| record.id.event_id().as_str())
            .collect::<Vec<_>>(),
        ["young"]
    );
    rig.close().await;
}

/// Checks that a purge can delete an event after the event's last dead letter has been deleted. The store must then
/// treat the event as completed.
pub async fn events_of_purged_dead_deliveries_go<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").to(&["h", "i"])], day(0))
        .await;
    let mut worker = rig.worker(&["h"], day(0)).await;
    for claimed in worker.claim_all(2, day(0)).await {
        worker.settle(&claimed.lease, dead_lettered(), day(0)).await;
    }
    keep_one(&rig, day(20)).await;
    let mut request = completed_before(day(10), 1_000);
    request.dead_before = Some(day(10));
    let mut purged = purge_all(&**rig.store(), &request).await;
    let second = purge_all(&**rig.store(), &request).await;
    (purged.events, purged.dead) = (purged.events + second.events, purged.dead + second.dead);
    assert_eq!((purged.events, purged.dead), (1, 2));
    assert!(!knows(&rig, "e1", day(20)).await);
    assert!(
        knows(&rig, "e2", day(20)).await,
        "its other handler still waits"
    );
    rig.close().await;
}

/// Checks that a purge deletes an event that never had a delivery once the event is older than the retention cutoff.
pub async fn events_without_deliveries_go<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("old").to(&[])], day(0)).await;
    rig.append([event("young").to(&[])], day(12)).await;
    keep_one(&rig, day(20)).await;
    assert_eq!(
        purge_all(&**rig.store(), &completed_before(day(6), 1_000))
            .await
            .events,
        1
    );
    assert!(!knows(&rig, "old", day(20)).await);
    assert!(knows(&rig, "young", day(20)).await);
    rig.close().await;
}

/// Checks that a purge deletes only what the caller asks for. A purge request has two optional cutoff times: one for
/// completed events and one for dead letters. Without either, the purge must delete nothing. Without the second, it
/// must keep all dead letters.
pub async fn nothing_goes_unasked<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [event("done"), event("dead"), event("none").to(&[])],
        day(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], day(0)).await;
    for claimed in worker.claim_all(2, day(0)).await {
        if claimed.event.id == *"dead" {
            worker.settle(&claimed.lease, dead_lettered(), day(0)).await;
        } else {
            worker.complete(&claimed, day(0)).await;
        }
    }
    keep_one(&rig, day(20)).await;
    assert_eq!(
        purge_all(&**rig.store(), &PurgeRequest::new(1_000)).await,
        Purged::default()
    );
    let purged = purge_all(&**rig.store(), &completed_before(day(10), 1_000)).await;
    assert_eq!(
        (purged.events, purged.dead),
        (2, 0),
        "the dead one stays unless it is asked for"
    );
    assert_eq!(rig.statistics(day(20)).await.dead, 1);
    rig.close().await;
}

/// Checks that each `purge` call deletes roughly as many events as the limit in its request, and reports whether more
/// remain.
pub async fn a_purge_works_in_steps<F: StoreFactory>(f: &F) {
    const LIMIT: usize = 10;
    let rig = Rig::open(f).await;
    rig.append((0..45).map(|n| event(&format!("e{n:02}"))), day(0))
        .await;
    let mut worker = rig.worker(&["h"], day(0)).await;
    assert_eq!(worker.drain(day(0)).await.len(), 45);
    keep_one(&rig, day(20)).await;
    let mut steps = 0;
    let mut events = 0;
    loop {
        let purged = rig
            .store()
            .parts()
            .retention
            .purge(&completed_before(day(10), LIMIT))
            .await
            .expect("purge");
        assert!(
            purged.events <= 2 * LIMIT as u64,
            "{} events for a limit of {LIMIT}",
            purged.events
        );
        events += purged.events;
        steps += 1;
        assert!(steps < 100, "a purge that never ends");
        if !purged.more {
            break;
        }
    }
    assert_eq!(events, 45);
    assert!(steps >= 3, "{steps} steps for 45 events at {LIMIT} a step");
    rig.close().await;
}

/// Checks that a purge neither changes nor reorders deliveries that are waiting behind an earlier delivery with the
/// same ordering key.
pub async fn a_purge_leaves_waiting_keys_alone<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((0..6).map(|n| event(&format!("e{n}")).key("k")), day(0))
        .await;
    let mut worker = rig.worker(&["h"], day(0)).await;
    let first = worker.claim_event("e0", day(0)).await;
    worker.complete(&first, day(0)).await;
    let second = worker.claim_event("e1", day(0)).await;
    worker.settle(&second.lease, dead_lettered(), day(0)).await;
    let third = worker.claim_event("e2", day(0)).await;
    worker.settle(&third.lease, again(day(30)), day(0)).await;
    keep_one(&rig, day(20)).await;
    let mut request = completed_before(day(10), 1_000);
    request.dead_before = Some(day(10));
    purge_all(&**rig.store(), &request).await;
    worker.expect_nothing(day(29)).await;
    assert_eq!(ids(&worker.drain(day(31)).await), ["e2", "e3", "e4", "e5"]);
    rig.close().await;
}

/// Checks that no delivery is lost when an event is appended again with a new handler while a purge is deleting that
/// event. The new handler must receive the event, whichever operation runs first.
pub async fn a_purge_loses_no_added_handler<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let other = rig.another().await;
    for round in 0..12 {
        let id = format!("e{round}");
        rig.append([event(&id)], day(0)).await;
        let mut worker = rig.worker(&["h"], day(0)).await;
        assert_eq!(worker.drain(day(0)).await.len(), 1);
        worker.close(day(0)).await;
        rig.append([event(&format!("youngest{round}")).to(&[])], day(40))
            .await;
        let purge = tokio::spawn({
            let store = rig.store().clone();
            async move {
                store
                    .parts()
                    .retention
                    .purge(&completed_before(day(10), 1_000))
                    .await
                    .expect("purge")
            }
        });
        let outcome = super::kit::append(&*other, [event(&id).to(&["late"])], day(20)).await[0];
        purge.await.expect("the purge");
        assert_eq!(outcome.deliveries(), 1, "{outcome:?}");
        assert!(
            rig.delivery("late", &id, day(20)).await.is_some(),
            "round {round}: {outcome:?} and nothing there"
        );
    }
    let mut worker = rig.worker(&["late"], day(20)).await;
    assert_eq!(worker.drain(day(20)).await.len(), 12);
    assert!(
        rig.deliveries(DeliveryQuery::all().handler(handler("late")), day(20))
            .await
            .len()
            <= 12
    );
    rig.close().await;
}
