//! Contract tests for counting a handler's retries, and for changing many of them in one step.

use relaybus::clock::Timestamp;
use relaybus::store::DeliveryStatus::{Dead, Pending};
use relaybus::store::operate::{Change, Count, Counting, Delivery, Record, Step};

use super::desk::{give_up, run_now, step};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, again, at, dead_lettered, event, handler, ids};

/// Checks that `count_retries` counts only the handler's pending deliveries that have failed and are due after the
/// given time.
pub async fn only_later_retries_are_counted<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled("h", [event("dead")], dead_lettered(), at(0))
        .await;
    rig.settled("i", [event("other")], again(at(900)), at(0))
        .await;
    for (id, due) in [("soon", 10), ("late", 900)] {
        let drafts = [event(id), event(&format!("{id} keyed")).key(id)];
        rig.settled("h", drafts, again(at(due)), at(0)).await;
    }
    let delayed = [event("delayed"), event("delayed keyed").key("k")];
    rig.append(delayed.map(|draft| draft.due(at(900))), at(0))
        .await;
    for counting in [Counting::Bounded, Counting::Exact] {
        for (name, after, expected) in [
            ("h", 9, 4),
            ("h", 10, 2),
            ("h", 900, 0),
            ("i", 0, 1),
            ("unknown", 0, 0),
        ] {
            let count = rig
                .admin()
                .count_retries(&handler(name), at(after), counting)
                .await;
            assert_eq!(
                count.unwrap(),
                Count::Exact(expected),
                "{name} after {after}"
            );
        }
    }
    rig.close().await;
}

/// Checks that a step applies each of its changes at its own time, postpones nothing and is applied only once.
pub async fn one_step_changes_many_retries<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let drafts = [
        event("a"),
        event("b").key("b"),
        event("c"),
        event("d").key("d"),
        event("e"),
    ];
    rig.settled("h", drafts, again(at(900)), at(0)).await;
    let mut outdated: Delivery = rig.seen("h", "e").await;
    outdated.claims -= 1;
    let changes: [(Change, Timestamp); 5] = [
        (run_now(&rig.seen("h", "a").await), at(2)),
        (run_now(&rig.seen("h", "b").await), at(20)),
        (run_now(&rig.seen("h", "c").await), at(901)),
        (give_up(&rig.seen("h", "d").await), at(3)),
        (give_up(&outdated), at(3)),
    ];
    let mut step: Step = step(Change::Discard(Vec::new()), at(1));
    (step.changes, step.is_last) = (changes.to_vec(), false);
    let record: Record = rig.admin().step(&step).await.unwrap();
    assert_eq!(
        (record.count, record.steps, record.is_finished),
        (3, 1, false)
    );
    step.changes = vec![(give_up(&rig.seen("h", "e").await), at(3))];
    assert_eq!(rig.admin().step(&step).await.unwrap(), record);
    (step.steps_before, step.is_last) = (1, true);
    step.changes.clear();
    let last: Record = rig.admin().step(&step).await.unwrap();
    assert_eq!((last.count, last.steps, last.is_finished), (3, 2, true));

    for (id, due) in [("a", 2), ("b", 20), ("c", 900), ("e", 900)] {
        let seen: Delivery = rig.seen("h", id).await;
        assert_eq!((seen.status, seen.due_at), (Pending, at(due)), "{id}");
    }
    let dead: Delivery = rig.seen("h", "d").await;
    assert_eq!((dead.status, dead.died_at), (Dead, Some(at(3))));
    let mut worker = rig.worker(&["h"], at(4)).await;
    assert_eq!(ids(&worker.drain(at(4)).await), ["a"]);
    assert_eq!(ids(&worker.drain(at(20)).await), ["b"]);
    rig.close().await;
}
