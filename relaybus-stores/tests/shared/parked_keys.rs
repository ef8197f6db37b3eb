//! Shared tests of parked keys. Each store supplies the code that measures costs and corrupts an event.

use std::sync::Arc;
use std::time::Instant;

use relaybus::store::operate::{Change, Listing, Step};
use relaybus::store::{
    ClaimRequest, Completed, EventStore, HandlerSlots, Run, RunPart, Settlement, TurnRequest,
};
use relaybus_testing::store_suite::kit::{
    Draft, Worker, again, append, at, dead_lettered, event, handler, ids,
};

/// The number of other keys, which have one event each.
const OTHERS: usize = 1_000;

/// Why keys are blocked.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Blocker {
    Retry,
    ParkedDeadLetter,
}

/// Blocks `count` keys, each with one waiting event, and then publishes events on other keys.
pub(crate) async fn block_keys<S: EventStore>(store: &Arc<S>, blocker: Blocker, count: usize) {
    let verdict = match blocker {
        Blocker::Retry => again(at(9_000)),
        Blocker::ParkedDeadLetter => dead_lettered(),
    };
    append(&**store, events("head", "blocked", count), at(0)).await;
    let mut worker = Worker::open_parking(store, &["h"], at(1)).await;
    let mut left = count;
    while left > 0 {
        let heads = worker.claim(500, at(1)).await;
        assert!(!heads.is_empty(), "{left} keys are not blocked");
        left -= heads.len();
        let settle = |head: relaybus::store::Claimed| Settlement::new(head.lease, verdict.clone());
        let settlements: Vec<Settlement> = heads.into_iter().map(settle).collect();
        worker.settle_many(&settlements, at(1)).await;
    }
    worker.close(at(1)).await;
    append(&**store, events("waiting", "blocked", count), at(2)).await;
    append(&**store, events("other", "free", OTHERS), at(3)).await;
}

fn events(name: &str, keys: &str, count: usize) -> impl Iterator<Item = Draft> {
    (0..count).map(move |n| {
        event(&format!("{name}{n}"))
            .key(&format!("{keys}{n}"))
            .fresh()
    })
}

/// Handles the events of the other keys as a dispatcher would, and returns the number of dispatch cycles.
pub(crate) async fn drain_other_keys<S: EventStore>(store: &Arc<S>, blocker: Blocker) -> usize {
    let mut worker = Worker::open_parking(store, &["h"], at(60)).await;
    let slots = [HandlerSlots::new(handler("h"), 100)];
    let (mut done, mut handled, mut turns, mut more) = (Vec::<Completed>::new(), 0, 0, false);
    let began = Instant::now();
    while handled < OTHERS {
        let claim = ClaimRequest::new(&slots, 100, 20);
        let mut request = TurnRequest::new(at(60)).completing(&done).claiming(claim);
        request.sweep = !more;
        let turn = worker.send(&request).await.unwrap();
        done = completions(&turn.runs);
        let is_other = |one: &Completed| one.lease.event_id.as_str().starts_with("other");
        assert!(done.iter().all(is_other), "a blocked key ran");
        (handled, turns, more) = (handled + done.len(), turns + 1, turn.more);
        assert!(turns < 1_000, "only {handled} events were handled");
    }
    println!("{blocker:?}: {turns} cycles in {:.0?}", began.elapsed());
    worker.close(at(60)).await;
    turns
}

fn completions(runs: &[Run]) -> Vec<Completed> {
    let claimed = runs.iter().flat_map(|run| &run.deliveries);
    claimed
        .map(|one| Completed::new(one.lease.clone(), RunPart::Last))
        .collect()
}

/// Checks that an unreadable event in the middle of a run parks its key. `damage` makes the second of three events
/// unreadable. That event has the id `k2`, and is the only one with the type `damaged`.
pub(crate) async fn an_unreadable_event_parks_its_key<S: EventStore>(
    store: &Arc<S>,
    damage: impl Future<Output = ()>,
) {
    let drafts = [event("k1"), event("k2").event_type("damaged"), event("k3")];
    append(&**store, drafts.map(|draft| draft.key("k")), at(0)).await;
    damage.await;
    let mut worker = Worker::open_parking(store, &["h"], at(1)).await;
    let run = worker.claim_run(10, &["k1"], at(1)).await;
    worker.complete(&run[0], at(1)).await;
    assert!(worker.claim_runs(10, 10, at(2)).await.is_empty());
    let admin = &*store.parts().admin;
    let listing = Listing::Parked(handler("h"));
    let parked = admin.page(&listing, None, 10).await.unwrap().items;
    assert_eq!(parked.len(), 1);
    assert_eq!(parked[0].id.to_string(), "h#k2");
    let discard = Step {
        plan: "0".repeat(32),
        steps_before: 0,
        body: "{}".to_owned(),
        changes: vec![(Change::Discard(parked), at(3))],
        is_last: true,
        now: at(3),
    };
    assert_eq!(admin.step(&discard).await.unwrap().count, 1);
    assert_eq!(ids(&worker.drain(at(3)).await), ["k3"]);
}
