//! Contract tests for claiming, which reserves due deliveries for one worker. They cover which deliveries a `turn` call
//! (one dispatch cycle) returns, and which it skips.

use relaybus::store::{
    ClaimRequest, Completed, DeliveryStatus, RunPart, Settled, TurnRequest, lane_of,
};

use super::StoreFactory;
use super::kit::{LOOKS, Rig, Worker, at, event, ids, sorted_ids};

/// Checks that a worker that polls an empty store receives no deliveries.
pub async fn nothing_is_claimed_from_an_empty_store<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut worker = rig.worker(&["h"], at(0)).await;
    for second in 0..10 {
        let turn = worker.turn(&[], 10, 5, at(second)).await.unwrap();
        assert!(
            turn.runs.is_empty() && turn.completed.is_empty() && turn.taken_over == 0,
            "{turn:?}"
        );
    }
    rig.close().await;
}

/// Checks that the store respects the limit that a worker sets on how much work to claim in one call.
pub async fn at_most_the_limit_is_claimed<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((0..20).map(|n| event(&format!("e{n:02}"))), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut seen = Vec::new();
    for _ in 0..20 {
        // `turn` checks the bound of every single turn.
        let claimed = worker.claim(3, at(1)).await;
        seen.extend(claimed);
    }
    assert_eq!(
        sorted_ids(&seen),
        (0..20).map(|n| format!("e{n:02}")).collect::<Vec<_>>()
    );
    rig.close().await;
}

/// Checks that the store returns no deliveries when a worker asks for at most zero, or when none of the worker's
/// handlers has capacity for more work.
pub async fn a_limit_of_zero_claims_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for _ in 0..LOOKS {
        assert!(worker.turn(&[], 0, 5, at(1)).await.unwrap().runs.is_empty());
    }
    let mut worker = worker.slots("h", 0);
    worker.expect_nothing(at(1)).await;
    let request = TurnRequest::new(at(1)).claiming(ClaimRequest::new(&[], 10, 5));
    assert!(worker.send(&request).await.unwrap().runs.is_empty());
    rig.close().await;
}

/// Checks that the store respects per-handler limits on how much work a worker claims in one call. Repeated calls must
/// still claim every delivery.
pub async fn slots_of_a_handler_bound_its_runs<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..12).map(|n| event(&format!("e{n:02}")).to(&["a", "b"])),
        at(0),
    )
    .await;
    let mut worker = rig
        .worker(&["a", "b"], at(1))
        .await
        .slots("a", 2)
        .slots("b", 5);
    // `turn` checks the bound of every single turn.
    let claimed = worker.claim_all(24, at(1)).await;
    assert_eq!(
        claimed
            .iter()
            .filter(|claimed| claimed.lease.handler == "a")
            .count(),
        12
    );
    rig.close().await;
}

/// Checks that a worker receives deliveries only for the handlers that it asks for. The deliveries of other handlers
/// must stay unchanged.
pub async fn only_handlers_asked_for_are_claimed<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").to(&["a", "b"]),
            event("e2").key("k").to(&["a", "b"]),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["b"], at(1)).await;
    let done = worker.drain(at(1)).await;
    assert_eq!(sorted_ids(&done), ["e1", "e2"]);
    assert!(done.iter().all(|claimed| claimed.lease.handler == "b"));
    for id in ["e1", "e2"] {
        let left = rig.delivery("a", id, at(2)).await.expect("still there");
        assert_eq!(
            (left.status, left.attempts, left.token),
            (DeliveryStatus::Pending, 0, None)
        );
    }
    rig.close().await;
}

/// Checks that a worker cannot claim a delivery a second time while it still holds that delivery.
pub async fn a_claimed_delivery_is_not_handed_out_again<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let held = worker.claim_all(2, at(1)).await;
    for second in [1, 2, 10, 25, 40, 60, 80] {
        worker.expect_nothing(at(second)).await;
    }
    for claimed in &held {
        assert_eq!(worker.complete(claimed, at(90)).await, Settled::Applied);
    }
    rig.close().await;
}

/// Checks that a delivery that a live worker has claimed cannot be claimed by another worker, on the same store
/// instance or on a different one.
pub async fn a_claimed_delivery_is_not_handed_to_another_worker<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    rig.append((0..8).map(|n| event(&format!("e{n}"))), at(0))
        .await;
    let mut first = rig.worker(&["h"], at(1)).await;
    let held = first.claim_all(8, at(1)).await;
    let other = rig.another().await;
    let mut neighbour = rig.worker(&["h"], at(2)).await;
    let mut elsewhere = Worker::open(&other, &["h"], at(2)).await;
    neighbour.expect_nothing(at(3)).await;
    elsewhere.expect_nothing(at(3)).await;
    for claimed in &held {
        assert_eq!(first.complete(claimed, at(4)).await, Settled::Applied);
    }
    neighbour.expect_nothing(at(5)).await;
    elsewhere.expect_nothing(at(5)).await;
    rig.close().await;
}

/// Checks the `more` flag that the store returns when a worker claims deliveries. The flag must be `true` if the
/// worker's limit was reached while further deliveries are due. Once no deliveries are left, `more` must be `false`.
pub async fn more_is_said_while_more_is_due<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((0..5).map(|n| event(&format!("e{n}"))), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut claimed = 0;
    for _ in 0..5 * LOOKS {
        let turn = worker.turn(&[], 2, 1, at(1)).await.unwrap();
        claimed += turn.runs.len();
        if turn.runs.len() == 2 && claimed < 5 {
            assert!(turn.more, "the limit was reached with {} left", 5 - claimed);
        }
    }
    assert_eq!(claimed, 5);
    let turn = worker.turn(&[], 2, 1, at(1)).await.unwrap();
    assert!(!turn.more, "nothing is left");
    rig.close().await;
}

/// Checks that a worker can limit the total size, in bytes, of the deliveries that it claims in one call. The store
/// must stop adding deliveries once that limit is reached. It must then report that more deliveries are due, and
/// preserve the order within each ordering key. An event that is larger than the byte limit can still be claimed.
pub async fn a_claim_ends_with_its_bytes<F: StoreFactory>(f: &F) {
    const EVENTS: usize = 12;
    let large = format!("\"{}\"", "x".repeat(10_000));
    for (bytes, run_length) in [(1, 1), (1, 20), (25_000, 1), (25_000, 20), (1_000_000, 20)] {
        let rig = Rig::open(f).await;
        let events =
            (0..EVENTS).map(|n| event(&format!("e{n:02}")).payload(&large).to(&["h", "i"]));
        rig.append(
            events
                .enumerate()
                .map(|(n, event)| if n % 3 == 0 { event } else { event.key("k") }),
            at(0),
        )
        .await;
        let mut worker = rig.worker(&["h", "i"], at(1)).await.bytes(bytes);
        let (mut seen, mut done, mut idle) = (Vec::new(), Vec::new(), 0);
        while seen.len() < 2 * EVENTS {
            // `turn` checks the bytes of every claim.
            let turn = worker
                .turn(&done, 10, run_length, at(1))
                .await
                .expect("a turn");
            idle = if turn.runs.is_empty() { idle + 1 } else { 0 };
            assert!(
                idle < LOOKS,
                "{} of {} came, {bytes} bytes a claim",
                seen.len(),
                2 * EVENTS
            );
            done.clear();
            for run in turn.runs {
                let last = run.deliveries.len() - 1;
                for (place, claimed) in run.deliveries.into_iter().enumerate() {
                    let part = if place == last {
                        RunPart::Last
                    } else {
                        RunPart::Continues
                    };
                    done.push(Completed::new(claimed.lease.clone(), part));
                    seen.push(claimed);
                }
            }
            let free = seen
                .iter()
                .filter(|claimed| claimed.event.key.is_none())
                .count();
            assert!(
                turn.more || free == 2 * EVENTS.div_ceil(3),
                "{free} without a key came, and no more is due"
            );
        }
        for name in ["h", "i"] {
            let of_key = seen
                .iter()
                .filter(|claimed| claimed.lease.handler == name && claimed.event.key.is_some());
            assert!(
                of_key.is_sorted_by_key(|claimed| claimed.event.id.as_str().to_owned()),
                "in the order of their key"
            );
        }
        rig.close().await;
    }
}

/// Checks that the queue does not appear empty to a worker that has already claimed many deliveries. While further
/// deliveries are due, the store's `turn` method must return one of two flags: `more` (the worker can claim again now)
/// or `full` (the worker must finish a delivery first). A `turn` call that completes deliveries must be able to claim
/// new ones in their place.
pub async fn a_full_session_does_not_look_like_an_empty_queue<F: StoreFactory>(f: &F) {
    const MANY: usize = 2_000;
    const STEP: usize = 100;
    let rig = Rig::open(f).await;
    rig.append((0..MANY).map(|n| event(&format!("e{n:04}"))), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let (mut held, mut done, mut seen, mut idle) = (Vec::new(), Vec::new(), 0, 0);
    while seen < MANY {
        let turn = worker.turn(&done, MANY, 1, at(1)).await.expect("a turn");
        seen += turn.runs.len();
        assert!(
            seen == MANY || turn.more || turn.full,
            "{seen} of {MANY} were claimed, and it says that no more is due"
        );
        idle = if turn.runs.is_empty() { idle + 1 } else { 0 };
        assert!(
            idle < LOOKS,
            "{seen} of {MANY} were claimed, {} are held, and nothing comes",
            held.len()
        );
        held.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
        let ends = if turn.full { STEP.min(held.len()) } else { 0 };
        done = held
            .drain(..ends)
            .map(|claimed| Completed::new(claimed.lease, RunPart::Last))
            .collect();
    }
    rig.close().await;
}

/// Checks that a delivery that is claimed for the first time has an attempt count of zero and is not marked as
/// redelivered.
pub async fn a_first_claim_has_no_attempts<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for claimed in worker.claim_all(2, at(1)).await {
        assert_eq!(
            (claimed.attempts, claimed.redelivered()),
            (0, false),
            "{}",
            claimed.event.id
        );
    }
    rig.close().await;
}

/// Checks the fencing token that a worker receives when it claims a delivery. The token's `claims` field must be the
/// number of times that the delivery was claimed before. Its `lane` field must be the hash partition of the delivery's
/// ordering key, or of its event id if it has no key.
pub async fn the_token_names_lane_and_claims<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("order-1")], at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for claims in 0..3 {
        for claimed in worker.claim_all(2, at(1)).await {
            let text = claimed
                .lease
                .key
                .as_ref()
                .map_or(claimed.event.id.as_str(), |key| key.as_str());
            let token = claimed.lease.token;
            assert_eq!(
                (token.lane, token.claims),
                (lane_of(text), claims),
                "the token of {text} is {token}"
            );
            let released = worker
                .settle(&claimed.lease, relaybus::store::Verdict::Release, at(1))
                .await;
            assert_eq!(released, Settled::Applied);
        }
    }
    rig.close().await;
}

/// Checks that deliveries that are already running do not count toward the limit on how many a worker can claim in one
/// call. Slow handlers therefore do not stop the worker from claiming more.
pub async fn running_deliveries_do_not_use_up_the_limit<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((0..30).map(|n| event(&format!("e{n:02}"))), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut held = 0;
    for _ in 0..30 * LOOKS {
        held += worker.turn(&[], 5, 1, at(1)).await.unwrap().runs.len();
    }
    assert_eq!(
        held, 30,
        "slow handlers must not keep a worker from claiming"
    );
    rig.close().await;
}

/// Checks that a worker can complete deliveries and claim new ones in a single call of the store's `turn` method. The
/// call that completes a delivery may already return the next delivery with the same ordering key. Earlier calls must
/// not return that next delivery.
pub async fn one_turn_completes_and_claims<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").key("k"),
            event("e2").key("k"),
            event("e3").key("k"),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut head = worker.claim_event("e1", at(1)).await;
    for next in ["e2", "e3"] {
        worker.expect_nothing(at(1)).await;
        let turn = worker
            .turn(&[Completed::new(head.lease, RunPart::Last)], 1, 1, at(2))
            .await
            .unwrap();
        assert_eq!(turn.completed, [Settled::Applied]);
        let mut got: Vec<_> = turn
            .runs
            .into_iter()
            .flat_map(|run| run.deliveries)
            .collect();
        if got.is_empty() {
            got = worker.claim(1, at(2)).await;
        }
        assert_eq!(ids(&got), [next]);
        head = got.remove(0);
    }
    rig.close().await;
}

/// Checks that the store returns one result per delivery, in request order, when a worker completes several deliveries
/// in one call. The store must check separately for each delivery that the worker still holds its lease.
pub async fn completions_are_answered_in_their_order<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((0..40).map(|n| event(&format!("e{n:02}"))), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_all(40, at(1)).await;
    let mut completed: Vec<_> = claimed
        .iter()
        .map(|claimed| Completed::new(claimed.lease.clone(), RunPart::Last))
        .collect();
    for stale in completed.iter_mut().step_by(4) {
        stale.lease.token.claims += 1;
    }
    let answers = worker.complete_many(&completed, at(2)).await;
    for (n, answer) in answers.iter().enumerate() {
        let right = if n % 4 == 0 {
            Settled::Lost
        } else {
            Settled::Applied
        };
        assert_eq!(*answer, right, "answer {n} of {answers:?}");
    }
    rig.close().await;
}

/// Checks that a worker that keeps polling the store eventually handles every delivery that no other worker holds.
pub async fn a_claimer_that_keeps_on_drains_the_store<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let drafts = (0..300).map(|n| {
        let draft = event(&format!("e{n:03}")).to(&["a", "b"]);
        if n % 2 == 0 {
            draft
        } else {
            draft.key(&format!("k{}", n % 7))
        }
    });
    rig.append(drafts, at(0)).await;
    let mut worker = rig.worker(&["a", "b"], at(1)).await;
    let done = worker.drain(at(1)).await;
    assert_eq!(done.len(), 600);
    let statistics = rig.statistics(at(2)).await;
    assert_eq!(
        (statistics.pending, statistics.processing, statistics.dead),
        (0, 0, 0)
    );
    rig.close().await;
}

/// Checks that every delivery is handled when workers have different, overlapping sets of handlers. If several workers
/// have the same handler, any of them may receive its deliveries.
pub async fn workers_with_different_handlers_get_it_all<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let other = rig.another().await;
    let mut workers = [
        rig.worker(&["a"], at(1)).await,
        Worker::open(&other, &["a", "b"], at(1)).await,
        rig.worker(&["b", "c"], at(1)).await,
    ];
    // Each takes its share of an empty store before there is work.
    for worker in &mut workers {
        worker.expect_nothing(at(1)).await;
    }
    let drafts = (0..60).map(|n| {
        let draft = event(&format!("e{n:02}")).to(&["a", "b", "c"]);
        if n % 2 == 0 {
            draft
        } else {
            draft.key(&format!("k{}", n % 5))
        }
    });
    rig.append(drafts, at(1)).await;
    let mut done = Vec::new();
    for round in 0..4 {
        for worker in &mut workers {
            done.extend(worker.drain(at(2 + round)).await);
        }
    }
    for name in ["a", "b", "c"] {
        assert_eq!(
            done.iter()
                .filter(|claimed| claimed.lease.handler == name)
                .count(),
            60,
            "deliveries of `{name}`"
        );
    }
    rig.close().await;
}

/// Checks that a worker that joins later with a different set of handlers receives the deliveries that were already
/// waiting for those handlers. Deliveries of a handler that both workers have are handled exactly once.
pub async fn a_late_worker_with_other_handlers_gets_what_waits<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let other = rig.another().await;
    let mut early = rig.worker(&["a", "b"], at(1)).await;
    // It takes what there is to own before there is work.
    early.expect_nothing(at(1)).await;
    let drafts = (0..60).map(|n| {
        let draft = event(&format!("e{n:02}")).to(&["a", "b", "c"]);
        if n % 2 == 0 {
            draft
        } else {
            draft.key(&format!("k{}", n % 5))
        }
    });
    rig.append(drafts, at(1)).await;
    let mut done = early.claim(10, at(2)).await;
    let mut late = Worker::open(&other, &["b", "c"], at(2)).await;
    let first = late.claim(10, at(2)).await;
    for claimed in &done {
        assert_eq!(early.complete(claimed, at(2)).await, Settled::Applied);
    }
    for claimed in &first {
        assert_eq!(late.complete(claimed, at(2)).await, Settled::Applied);
    }
    done.extend(first);
    for round in 0..4 {
        done.extend(early.drain(at(3 + round)).await);
        let of_the_other = late.drain(at(3 + round)).await;
        assert!(
            of_the_other
                .iter()
                .all(|claimed| claimed.lease.handler != "a"),
            "it has no handler `a`"
        );
        done.extend(of_the_other);
    }
    for name in ["a", "b", "c"] {
        let of_it: Vec<_> = done
            .iter()
            .filter(|claimed| claimed.lease.handler == name)
            .cloned()
            .collect();
        let mut events = sorted_ids(&of_it);
        events.dedup();
        assert_eq!(
            (of_it.len(), events.len()),
            (60, 60),
            "deliveries of `{name}`, and their events"
        );
    }
    rig.close().await;
}
