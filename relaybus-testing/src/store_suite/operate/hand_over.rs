//! Contract tests for hand-overs, which reassign the deliveries of one handler to another.

use relaybus::store::operate::{Change, Counting, Listing};
use relaybus::store::{AppendOutcome, Settled};

use super::desk::{all_dead, hand_over, key, keyed, names, only, sorted, step};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, again, at, dead_lettered, event, handler, ids, sorted_ids};

/// Checks that reassigning deliveries to another handler (a hand-over) does not change their state. The store must also
/// replace the old handler with the new one in each event's list of handlers, so that the deliveries can later be
/// reassigned back.
pub async fn deliveries_are_handed_over_as_they_are<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled(
        "old",
        [event("dead"), event("k1").key("k")],
        dead_lettered(),
        at(0),
    )
    .await;
    rig.settled(
        "old",
        [event("fails"), event("k2").key("k")],
        again(at(20)),
        at(1),
    )
    .await;
    let drafts = [
        event("k3").key("k"),
        event("plain"),
        event("later").due(at(20)),
    ];
    rig.append(drafts.map(|draft| draft.to(&["old", "third"])), at(2))
        .await;
    let mut all = rig.list(Listing::Unfinished(handler("old"))).await;
    all.extend(rig.list(Listing::Dead(all_dead("old"))).await);
    assert_eq!(
        rig.finish(hand_over("unknown", "new", 3), at(3))
            .await
            .count,
        0
    );
    assert_eq!(rig.finish(hand_over("old", "new", 3), at(3)).await.count, 7);
    for mut before in all {
        let id = before.id.event_id().to_string();
        let after = rig.seen("new", &id).await;
        (before.id, before.position, before.claims) =
            (after.id.clone(), after.position, after.claims);
        assert_eq!(after, before);
        let repeated = rig.append([event(&id).to(&["new"])], at(4)).await;
        assert_eq!(repeated, [AppendOutcome::Known { added: 0 }], "{id}");
    }
    let queues = rig.admin().queues(Counting::Exact, at(4)).await.unwrap();
    let left = queues.iter().map(|queue| {
        (
            queue.handler.as_str(),
            queue.waiting.number(),
            queue.dead.number(),
        )
    });
    assert_eq!(sorted(left.collect()), [("new", 2, 2), ("third", 2, 0)]);
    assert_eq!(rig.finish(hand_over("new", "old", 3), at(4)).await.count, 7);
    assert_eq!(
        rig.locate("dead").await.unwrap().event.handlers,
        [handler("old")]
    );
    let mut worker = rig.worker(&["old"], at(5)).await;
    assert_eq!(ids(&worker.drain(at(5)).await), ["plain"]);
    assert_eq!(
        sorted_ids(&worker.drain(at(20)).await),
        ["fails", "k2", "k3", "later"]
    );
    rig.close().await;
}

/// Checks that reassigning deliveries to another handler (a hand-over) preserves the order within each ordering key.
/// The deliveries move oldest first, and are merged with the new handler's deliveries in event order.
pub async fn a_hand_over_keeps_the_order_of_a_key<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    // Due in another order than that of their key.
    for (id, name, due) in [
        ("k1", "old", 9),
        ("k2", "new", 1),
        ("k3", "old", 8),
        ("k4", "old", 1),
        ("k5", "new", 1),
        ("k6", "old", 2),
    ] {
        rig.append([event(id).key("k").to(&[name]).due(at(due))], at(1))
            .await;
    }
    let first = rig
        .admin()
        .step(&step(hand_over("old", "new", 2), at(2)))
        .await
        .unwrap();
    assert_eq!((first.count, first.is_finished), (2, false));
    let of_key = async |name| rig.list(Listing::Key(handler(name), key("k"))).await;
    assert_eq!(names(&of_key("new").await), ["k1", "k2", "k3", "k5"]);
    assert_eq!(names(&of_key("old").await), ["k4", "k6"]);
    let mut worker = rig.worker(&["old"], at(3)).await;
    worker.claim_event("k4", at(3)).await;
    worker.close(at(3)).await;
    assert_eq!(rig.finish(hand_over("old", "new", 1), at(4)).await.count, 2);
    rig.append([event("k7").key("k").to(&["new"])], at(4)).await;
    let mut worker = rig.worker(&["new"], at(5)).await;
    worker.expect_nothing(at(5)).await;
    assert_eq!(
        ids(&worker.drain(at(9)).await),
        ["k1", "k2", "k3", "k4", "k5", "k6", "k7"]
    );
    rig.close().await;
}

/// Checks that no delivery is reassigned to another handler while a worker for the old handler still has a session with
/// the store. Once an operator ends that session, all deliveries move, even if no worker is running.
pub async fn a_hand_over_waits_for_a_session_and_takes_what_an_ended_one_held<F: StoreFactory>(
    f: &F,
) {
    let rig = Rig::open(f).await;
    rig.append(
        keyed(["k1", "k2", "k3"]).map(|draft| draft.to(&["old"])),
        at(0),
    )
    .await;
    let mut old = rig.worker(&["old"], at(1)).await;
    old.claim_event("k1", at(1)).await;
    rig.append([event("free").to(&["old"])], at(1)).await;
    let beside = step(hand_over("old", "new", 2), at(2));
    let record = rig.admin().step(&beside).await.unwrap();
    assert_eq!((record.count, record.is_finished), (0, false));

    let owner = rig.seen("old", "k1").await.session.unwrap();
    assert_eq!(rig.change(Change::EndSession(owner), at(3)).await, 1);
    assert_eq!(
        rig.finish(beside.changes[0].0.clone(), at(4)).await.count,
        4
    );
    assert_eq!(rig.seen("new", "k1").await.attempts, 1);
    let ran = rig.worker(&["new"], at(5)).await.drain(at(5)).await;
    assert_eq!(only("k", ids(&ran)), ["k1", "k2", "k3"]);
    rig.close().await;
}

/// Checks that ordering still holds after a delivery is reassigned to a new handler. The delivery must not start while
/// the new handler is running another delivery with the same ordering key. The new handler must also never get an event
/// twice.
pub async fn a_hand_over_leaves_what_runs_and_doubles_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("done").to(&["old", "new"])], at(2)).await;
    let mut new = rig.worker(&["new"], at(2)).await;
    assert_eq!(ids(&new.drain(at(2)).await), ["done"]);
    rig.append(
        [
            event("m1").key("m").to(&["old"]),
            event("m2").key("m").to(&["new"]),
            event("m3").key("m").to(&["old", "new"]),
        ],
        at(3),
    )
    .await;
    let running = new.claim_event("m2", at(3)).await;

    assert_eq!(rig.finish(hand_over("old", "new", 1), at(4)).await.count, 3);
    let left = rig.list(Listing::Unfinished(handler("old"))).await;
    assert_eq!(left, []);
    assert_eq!(
        rig.locate("done").await.unwrap().event.handlers,
        [handler("new")]
    );
    new.expect_nothing(at(5)).await;
    assert_eq!(new.complete(&running, at(6)).await, Settled::Applied);
    assert_eq!(ids(&new.drain(at(7)).await), ["m1", "m3"]);
    rig.close().await;
}
