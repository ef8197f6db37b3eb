//! Contract tests for parked keys. The invariant and the interleavings are described in [`relaybus::store`].

use std::cell::Cell;

use relaybus::clock::Timestamp;
use relaybus::store::operate::{Count, Counting, Delivery, Listing};
use relaybus::store::{
    DeliveryQuery, DeliveryStatus, EventStore, PurgeRequest, Requeued, Settled, Settlement,
};

use super::desk::{
    all_dead, delivery, discard, give_up, hand_over, key, keyed, names, requeue, run_now,
};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{
    Rig, Worker, append, at, dead_lettered, event, handler, ids, sorted_ids,
};

/// Checks that a parked dead letter blocks the rest of its run and events that are published later, for every worker,
/// and that it runs first after a requeue. Other keys, other handlers and events without a key continue.
pub async fn a_parked_key_waits_until_its_dead_letter_is_requeued<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    rig.append(keyed(["k1", "k2", "k3"]), at(0)).await;
    let mut worker = Worker::open_parking(rig.store(), &["h"], at(1)).await;
    let run = worker.claim_run(3, &["k1", "k2", "k3"], at(1)).await;
    let mut settlement = [Settlement::new(run[0].lease.clone(), dead_lettered())];
    settlement[0].rest = run[1..].iter().map(|one| one.lease.clone()).collect();
    assert_eq!(
        worker.settle_many(&settlement, at(2)).await,
        [Settled::Applied]
    );
    assert_eq!(
        worker.settle_many(&settlement, at(2)).await,
        [Settled::Lost]
    );
    assert_eq!(worker.complete(&run[0], at(2)).await, Settled::Lost);

    let other = rig.another().await;
    append(&*other, [event("unkeyed")], at(3)).await;
    let unkeyed = worker.claim_event("unkeyed", at(3)).await;
    worker.settle(&unkeyed.lease, dead_lettered(), at(3)).await;
    let later = [
        event("k4").key("k").to(&["h", "i"]),
        event("m1").key("m"),
        event("u"),
    ];
    append(&*other, later, at(3)).await;
    assert_eq!(sorted_ids(&worker.drain(at(100)).await), ["m1", "u"]);
    assert!(
        !rig.delivery("h", "unkeyed", at(100))
            .await
            .unwrap()
            .is_parked
    );
    // The clock jumps back, which makes retries due.
    worker.expect_nothing(at(10)).await;
    worker.close(at(10)).await;

    let mut successor = Worker::open(&other, &["h", "i"], at(101)).await;
    let handled = successor.drain(at(101)).await;
    assert_eq!(ids(&handled), ["k4"], "a worker that does not park");
    assert_eq!(handled[0].lease.handler, handler("i"));
    let requeued = rig
        .store()
        .parts()
        .requeue(&[delivery("h", "k1")], at(102))
        .await;
    assert_eq!(requeued.unwrap(), [Requeued::Requeued]);
    assert_eq!(
        ids(&successor.drain(at(102)).await),
        ["k1", "k2", "k3", "k4"]
    );
    rig.close().await;
}

/// Checks that a settlement can keep its dead letter from parking the key.
pub async fn a_dead_letter_that_may_not_park_releases_its_key<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(keyed(["k1", "k2"]), at(0)).await;
    let mut worker = Worker::open_parking(rig.store(), &["h"], at(1)).await;
    let run = worker.claim_run(2, &["k1", "k2"], at(1)).await;
    let mut settlement = Settlement::new(run[0].lease.clone(), dead_lettered());
    (settlement.rest, settlement.may_park) = (vec![run[1].lease.clone()], false);
    worker.settle_many(&[settlement], at(2)).await;
    assert_eq!(ids(&worker.drain(at(3)).await), ["k2"]);
    rig.close().await;
}

/// Checks that counts and listings show a parked dead letter once, as a dead letter, that no purge or action for
/// pending deliveries changes it, and that a discard releases its key.
pub async fn a_parked_dead_letter_is_counted_as_dead_and_never_purged<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut worker = Worker::open_parking(rig.store(), &["h"], at(1)).await;
    for id in ["k1", "m1", "n1"] {
        rig.append(keyed([id]), at(0)).await;
        park(&mut worker, id, at(2)).await;
    }
    rig.append(keyed(["k2", "k3"]), at(3)).await;
    let parked = rig.seen("h", "k1").await;
    assert_eq!(
        (
            parked.status,
            parked.is_parked,
            parked.attempts,
            parked.due_at
        ),
        (DeliveryStatus::Dead, true, 1, at(0))
    );
    assert_eq!(rig.locate("k1").await.unwrap().deliveries.len(), 1);
    assert_eq!(rig.change(run_now(&parked), at(4)).await, 0);
    assert_eq!(rig.change(give_up(&parked), at(4)).await, 0);
    let mut purge = PurgeRequest::new(100);
    (purge.dead_before, purge.completed_before) = (Some(at(90_000)), Some(at(90_000)));
    let purged = rig.store().parts().retention.purge(&purge).await.unwrap();
    assert_eq!((purged.dead, purged.events, purged.more), (0, 0, false));

    let queue = rig
        .admin()
        .queues(Counting::Bounded, at(4))
        .await
        .unwrap()
        .remove(0);
    assert_eq!(
        [queue.waiting, queue.later, queue.dead],
        [2, 0, 3].map(Count::Exact)
    );
    let statistics = rig.statistics(at(4)).await;
    assert_eq!(
        (statistics.pending, statistics.processing, statistics.dead),
        (2, 0, 3)
    );
    for listing in [
        Listing::Unfinished(handler("h")),
        Listing::Key(handler("h"), key("k")),
    ] {
        assert_eq!(names(&rig.list(listing).await), ["k2", "k3"]);
    }
    assert_eq!(rig.list(Listing::Failing(handler("h"))).await, []);
    assert_eq!(rig.list(Listing::Dead(all_dead("h"))).await.len(), 3);
    assert_eq!(rig.parked("h").await, ["k1", "m1", "n1"]);
    let all = rig.deliveries(DeliveryQuery::all(), at(4)).await;
    let flags: Vec<bool> = all.iter().map(|record| record.is_parked).collect();
    assert_eq!(flags, [true, true, true, false, false]);
    let pending = DeliveryQuery::all()
        .status(DeliveryStatus::Pending)
        .limit(1);
    assert_eq!(rig.deliveries(pending, at(4)).await.len(), 2);
    for (id, ahead, behind) in [("k1", 0, 2), ("k3", 2, 0)] {
        let asked = rig.seen("h", id).await;
        let chain = rig.admin().chain(&asked).await.unwrap().unwrap();
        assert_eq!(chain.first, parked);
        assert_eq!(
            [chain.ahead, chain.behind],
            [ahead, behind].map(Count::Exact)
        );
    }

    worker.expect_nothing(at(5)).await;
    assert_eq!(rig.change(discard(&parked), at(6)).await, 1);
    assert_eq!(ids(&worker.drain(at(6)).await), ["k2", "k3"]);
    assert_eq!(rig.parked("h").await, ["m1", "n1"]);
    rig.close().await;
}

/// Checks that giving up on a delivery does not park its key, even if the delivery was parked before. Also checks that
/// an earlier delivery runs ahead of a parked dead letter, and that the key stays blocked until every parked dead letter
/// is resolved.
pub async fn a_parked_dead_letter_blocks_only_later_deliveries<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(keyed(["k1", "k2", "k3", "k4"]), at(0)).await;
    let mut worker = Worker::open_parking(rig.store(), &["h"], at(1)).await;
    park(&mut worker, "k1", at(1)).await;
    let stale = rig.seen("h", "k1").await;
    assert_eq!(rig.change(requeue(&stale, at(900)), at(2)).await, 1);
    assert_eq!(
        rig.change(give_up(&rig.seen("h", "k1").await), at(2)).await,
        1
    );
    assert!(!rig.seen("h", "k1").await.is_parked);
    park(&mut worker, "k2", at(3)).await;

    assert_eq!(
        rig.change(requeue(&rig.seen("h", "k1").await, at(4)), at(4))
            .await,
        1
    );
    let run = worker.claim_run(10, &["k1"], at(4)).await;
    worker.settle(&run[0].lease, dead_lettered(), at(4)).await;
    assert_eq!(rig.change(discard(&stale), at(5)).await, 0);
    let statistics = rig.statistics(at(5)).await;
    assert_eq!((statistics.pending, statistics.dead), (2, 2));
    let second = rig.seen("h", "k2").await;
    assert!(second.is_parked);
    assert_eq!(rig.change(requeue(&second, at(5)), at(5)).await, 1);
    worker.expect_nothing(at(5)).await;
    assert_eq!(
        rig.change(discard(&rig.seen("h", "k1").await), at(6)).await,
        1
    );
    park(&mut worker, "k2", at(6)).await;

    // An earlier event that was never claimed starts a run, which must end before the dead letter.
    rig.append([event("m1").key("m").to(&[])], at(7)).await;
    rig.append(keyed(["m2", "m3"]), at(7)).await;
    park(&mut worker, "m2", at(7)).await;
    rig.append(keyed(["m1"]), at(8)).await;
    let run = worker.claim_run(10, &["m1"], at(8)).await;
    assert_eq!(worker.complete(&run[0], at(8)).await, Settled::Applied);
    worker.expect_nothing(at(9)).await;
    rig.close().await;
}

/// Checks that a key stays blocked after every step of a hand-over, and that the dead letter arrives parked.
pub async fn a_hand_over_keeps_a_key_parked<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    // The new handler has already had `m1`, so the hand-over deletes that dead letter.
    rig.append([event("m1").key("m").to(&["h", "new"])], at(0))
        .await;
    let mut old = Worker::open_parking(rig.store(), &["h"], at(1)).await;
    let mut new = rig.worker(&["new"], at(1)).await;
    park(&mut old, "m1", at(1)).await;
    assert_eq!(ids(&new.drain(at(1)).await), ["m1"]);
    rig.append(keyed(["k1", "k2", "k3"]), at(1)).await;
    park(&mut old, "k1", at(1)).await;
    old.close(at(2)).await;
    for limit in [1, 2, 5] {
        let moved = rig.change(hand_over("h", "new", limit), at(3)).await;
        assert!(moved > 0);
        new.expect_nothing(at(3)).await;
    }
    let queues = rig.admin().queues(Counting::Exact, at(4)).await.unwrap();
    assert_eq!(queues.len(), 1, "{queues:?}");
    assert_eq!(
        [queues[0].waiting, queues[0].later, queues[0].dead],
        [2, 0, 1].map(Count::Exact)
    );
    assert_eq!(rig.parked("new").await, ["k1"]);
    assert_eq!(
        rig.change(requeue(&rig.seen("new", "k1").await, at(5)), at(5))
            .await,
        1
    );
    assert_eq!(ids(&new.drain(at(5)).await), ["k1", "k2", "k3"]);
    rig.close().await;
}

/// Checks that a key keeps its order while one connection parks it repeatedly, and another connection publishes on it
/// and requeues its dead letters.
pub async fn parking_races_with_publishers_and_requeues<F: StoreFactory>(f: &F) {
    const EVENTS: usize = 12;
    let mut rig = Rig::open(f).await;
    let (other, is_done) = (rig.another().await, Cell::new(false));
    let mut worker = Worker::open_parking(rig.store(), &["h"], at(1)).await;
    let publish = async {
        for number in 0..EVENTS {
            append(&*other, [event(&format!("k{number}")).key("k")], at(0)).await;
            tokio::task::yield_now().await;
        }
    };
    let operate = async {
        let admin = &*other.parts().admin;
        while !is_done.get() {
            let listing = Listing::Parked(handler("h"));
            let parked = admin.page(&listing, None, 10).await.unwrap().items;
            let parked: Vec<_> = parked.into_iter().map(|letter| letter.id).collect();
            other.parts().requeue(&parked, at(1)).await.unwrap();
            tokio::task::yield_now().await;
        }
    };
    let work = async {
        // Every third event fails once.
        let (mut next, mut has_failed) = (0, false);
        while next < EVENTS {
            for claimed in worker.claim(5, at(1)).await {
                assert_eq!(claimed.event.id.as_str(), format!("k{next}"));
                has_failed = next % 3 == 0 && !has_failed;
                if has_failed {
                    worker.settle(&claimed.lease, dead_lettered(), at(1)).await;
                    continue;
                }
                assert_eq!(worker.complete(&claimed, at(1)).await, Settled::Applied);
                next += 1;
            }
            tokio::task::yield_now().await;
        }
        is_done.set(true);
    };
    tokio::join!(publish, operate, work);
    let statistics = rig.statistics(at(2)).await;
    assert_eq!((statistics.pending, statistics.dead), (0, 0));
    rig.close().await;
}

impl<'f, F: StoreFactory> Rig<'f, F> {
    /// Returns the sorted event ids of a handler's parked dead letters, which it reads in pages of two.
    async fn parked(&self, name: &str) -> Vec<String> {
        let listing = Listing::Parked(handler(name));
        let (mut after, mut all) = (None::<String>, Vec::<Delivery>::new());
        loop {
            let page = self
                .admin()
                .page(&listing, after.as_deref(), 2)
                .await
                .unwrap();
            assert!(page.items.iter().all(|letter| letter.is_parked));
            all.extend(page.items);
            after = page.next;
            if after.is_none() {
                let mut ids: Vec<String> = names(&all).into_iter().map(str::to_owned).collect();
                ids.sort_unstable();
                return ids;
            }
        }
    }
}

/// Claims the delivery of the event `id`, which must be the next one, and dead-letters it.
async fn park<S: EventStore>(worker: &mut Worker<S>, id: &str, now: Timestamp) {
    let claimed = worker.claim_event(id, now).await;
    let settled = worker.settle(&claimed.lease, dead_lettered(), now).await;
    assert_eq!(settled, Settled::Applied);
}
