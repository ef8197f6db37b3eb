//! Contract tests for the queues of scheduled handlers, and for rate limits.
//!
//! A store without the `scheduling` capability is only checked for having no rate limits.

use relaybus::clock::Timestamp;
use relaybus::event::{Headers, PRIORITY_HEADER, TENANT_HEADER};
use relaybus::store::operate::Change;
use relaybus::store::queues::{
    QueueClaim, QueueEntry, QueueId, QueueRead, QueueSearch, SEARCH_STEP,
};
use relaybus::store::{
    ClaimRequest, Claimed, EventStore, HandlerSlots, RateLimit, Settled, Settlement, Turn,
    TurnRequest, Verdict,
};

use super::desk::{delivery, hand_over, keyed, pause, requeue, sorted, target};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{
    Draft, LEASE, Rig, Worker, after_the_lease, again, at, dead_lettered, event, handler, ids,
    sorted_ids,
};

/// Checks that a claim takes each queue's due deliveries in due order, within the limits of the reads and of the claim.
pub async fn queues_are_read_in_the_given_order<F: StoreFactory>(f: &F) {
    let Some(rig) = scheduling(f).await else {
        return;
    };
    let events = [
        ("a1", "normal", "a"),
        ("a2", "normal", "a"),
        ("a3", "normal", "a"),
        ("l1", "low", "a"),
        ("b1", "normal", "b"),
        ("h1", "high", "b"),
    ];
    for (second, (id, priority, tenant)) in (0..).zip(events) {
        rig.append([scheduled(id, priority, tenant)], at(second))
            .await;
    }
    rig.append([scheduled("later", "high", "a").due(at(20))], at(6))
        .await;
    let mut worker = Worker::open_scheduled(rig.store(), &["h"], at(10)).await;
    worker.expect_nothing(at(10)).await;

    let claim = reading(&[("0", 5), ("1b", 5), ("1a", 2), ("2a", 5)]);
    let (first, more) = take(&mut worker, &claim, 3, at(10)).await;
    assert_eq!((ids(&first), more), (vec!["h1", "b1", "a1"], true));
    assert_eq!(queues_of(&first), ["0", "1b", "1a"]);
    let (second, more) = take(
        &mut worker,
        &reading(&[("1a", 1), ("2a", 5), ("1c", 5)]),
        9,
        at(10),
    )
    .await;
    assert_eq!((ids(&second), more), (vec!["a2", "l1"], false));
    let mut rest = claim.clone();
    rest.reads[2].after = Some((second[0].lease.due_at, second[0].lease.position));
    assert_eq!(
        ids(&take(&mut worker, &rest, 9, at(20)).await.0),
        ["later", "a3"]
    );
    for claimed in first.iter().chain(&second) {
        assert_eq!(worker.complete(claimed, at(21)).await, Settled::Applied);
    }
    rig.close().await;
}

/// Checks that every way of storing an event, and any spelling of its headers, gives the queue that the core expects.
pub async fn any_headers_give_the_queue_that_the_core_expects<F: StoreFactory>(f: &F) {
    let Some(rig) = scheduling(f).await else {
        return;
    };
    let long = "é😀".repeat(3_000);
    let headers = [
        (" HIGH ", "x"),
        ("Low", ""),
        ("urgent", "$a 'b\" \\ %"),
        ("", "0"),
        ("low", &long),
    ];
    let drafts = |prefix: &str| -> Vec<Draft> {
        let numbered = headers.iter().enumerate();
        let drafts = numbered
            .map(|(n, (priority, tenant))| scheduled(&format!("{prefix}{n}"), priority, tenant));
        drafts.chain([event(&format!("{prefix}-plain"))]).collect()
    };
    for draft in drafts("alone") {
        rig.append([draft], at(0)).await;
    }
    rig.append(drafts("batch"), at(0)).await;
    rig.append(drafts("fresh").into_iter().map(Draft::fresh), at(0))
        .await;
    let loose = drafts("loose")
        .into_iter()
        .map(|draft| draft.key("k").unordered());
    rig.append(loose.chain([event("keyed").key("k").to(&["other"])]), at(0))
        .await;
    rig.append(
        drafts("added").into_iter().map(|draft| draft.to(&[])),
        at(0),
    )
    .await;
    rig.append(drafts("added"), at(0)).await;
    rig.append(
        drafts("moved").into_iter().map(|draft| draft.to(&["old"])),
        at(0),
    )
    .await;
    rig.finish(hand_over("old", "h", 100), at(0)).await;
    rig.append(
        drafts("given").into_iter().map(|draft| draft.to(&[])),
        at(0),
    )
    .await;
    for draft in drafts("given") {
        assert_eq!(
            rig.change(
                Change::deliver(delivery("h", draft.envelope.id.as_str())),
                at(0)
            )
            .await,
            1
        );
    }
    let mut worker = Worker::open_scheduled(rig.store(), &["h"], at(1)).await;
    for draft in drafts("") {
        let queue = QueueId::of(&draft.envelope.headers);
        let (claimed, _) = take(&mut worker, &reading(&[(queue.as_str(), 50)]), 50, at(1)).await;
        assert_eq!(claimed.len(), 7, "{queue:?} has {:?}", ids(&claimed));
        assert!(
            claimed
                .iter()
                .all(|one| one.event.headers == draft.envelope.headers
                    && one.queue.as_ref() == Some(&queue))
        );
    }
    rig.close().await;
}

/// Checks that a retry, a requeue and a takeover leave a delivery in its queue.
pub async fn a_delivery_stays_in_its_queue<F: StoreFactory>(f: &F) {
    let Some(rig) = scheduling(f).await else {
        return;
    };
    rig.append([scheduled("e", "low", "a")], at(0)).await;
    let own = reading(&[("2a", 1)]);
    let mut worker = Worker::open_scheduled(rig.store(), &["h"], at(0)).await;
    let claimed = take(&mut worker, &own, 1, at(0)).await.0;
    assert!(
        take(&mut worker, &own, 1, at(0)).await.0.is_empty(),
        "it is claimed"
    );
    worker.settle(&claimed[0].lease, again(at(5)), at(1)).await;
    assert!(
        take(&mut worker, &own, 1, at(4)).await.0.is_empty(),
        "its retry is not due"
    );
    let claimed = take(&mut worker, &own, 1, at(5)).await.0;
    worker
        .settle(&claimed[0].lease, dead_lettered(), at(5))
        .await;
    assert!(
        take(&mut worker, &own, 1, at(6)).await.0.is_empty(),
        "it is dead"
    );
    assert_eq!(search(&mut worker, Some(""), at(6)).await, []);
    assert_eq!(
        rig.change(requeue(&rig.seen("h", "e").await, at(7)), at(7))
            .await,
        1
    );
    assert_eq!(ids(&take(&mut worker, &own, 1, at(7)).await.0), ["e"]);
    worker.crash();

    let mut successor = Worker::open_scheduled(rig.store(), &["h"], after_the_lease()).await;
    successor.expect_nothing(after_the_lease()).await;
    let claimed = take(&mut successor, &own, 1, after_the_lease()).await.0;
    assert_eq!((ids(&claimed), claimed[0].attempts), (vec!["e"], 1));
    rig.close().await;
}

/// Checks that a scheduled handler's keyed deliveries are claimed, in order, and that pauses apply to its queues.
pub async fn keys_and_pauses_work_beside_queues<F: StoreFactory>(f: &F) {
    let Some(rig) = scheduling(f).await else {
        return;
    };
    rig.append(keyed(["k1", "k2", "p1"]), at(0)).await;
    rig.append(
        [scheduled("j1", "high", "a").key("j"), event("plain")],
        at(0),
    )
    .await;
    rig.change(Change::Pause(pause("h", Some("p"))), at(0))
        .await;
    let mut worker = Worker::open_scheduled(rig.store(), &["h"], at(1)).await;
    let both = async |worker: &mut Worker<F::Store>| {
        let mut claimed = worker.claim(9, at(1)).await;
        claimed.extend(
            take(worker, &reading(&[("0", 9), ("1", 9)]), 9, at(1))
                .await
                .0,
        );
        for one in &claimed {
            assert_eq!(worker.complete(one, at(1)).await, Settled::Applied);
        }
        claimed
    };
    assert_eq!(sorted_ids(&both(&mut worker).await), ["j1", "k1", "plain"]);
    assert_eq!(ids(&both(&mut worker).await), ["k2"]);
    rig.append([event("held")], at(1)).await;
    rig.change(Change::Pause(pause("h", None)), at(1)).await;
    assert_eq!(ids(&both(&mut worker).await), [""; 0]);
    rig.close().await;
}

/// Checks that a claim skips the given tenants in the high-priority queue, and still serves the others.
pub async fn a_skipped_tenant_blocks_no_other_in_the_high_queue<F: StoreFactory>(f: &F) {
    let Some(rig) = scheduling(f).await else {
        return;
    };
    rig.append(
        (0..50).map(|n| scheduled(&format!("a{n}"), "high", "a")),
        at(0),
    )
    .await;
    rig.append(
        [scheduled("b", "high", "b"), scheduled("none", "high", "")],
        at(1),
    )
    .await;
    let mut worker = Worker::open_scheduled(rig.store(), &["h"], at(2)).await;
    let mut claim = reading(&[("0", 3)]);
    claim.skipped_tenants = vec!["a".to_owned(), "z".to_owned()];
    assert_eq!(
        sorted_ids(&take(&mut worker, &claim, 3, at(2)).await.0),
        ["b", "none"]
    );
    assert_eq!(
        take(&mut worker, &reading(&[("0", 3)]), 3, at(2))
            .await
            .0
            .len(),
        3
    );
    rig.close().await;
}

/// Checks that searches find the oldest due deliveries, and every queue once, in steps.
pub async fn searches_find_every_queue<F: StoreFactory>(f: &F) {
    let Some(rig) = scheduling(f).await else {
        return;
    };
    let tenants = (0..SEARCH_STEP + 9).map(|n| format!("{}{n}", ["a", "Z", "é"][n % 3]));
    let mut later: Vec<Draft> = tenants
        .map(|name| scheduled(&name, "normal", &name).due(at(50)))
        .collect();
    later.push(scheduled("again", "normal", "a0").due(at(60)));
    rig.append(later.clone(), at(0)).await;
    rig.append(
        [
            scheduled("low", "low", "a"),
            scheduled("others", "normal", "o").to(&["other"]),
        ],
        at(1),
    )
    .await;
    rig.append([event("plain")], at(2)).await;
    rig.append([scheduled("high", "high", "a")], at(3)).await;
    let mut worker = Worker::open_scheduled(rig.store(), &["h"], at(4)).await;
    let entry = |name: &str, second: i64| QueueEntry::new(QueueId::stored(name), at(second));
    let due = [entry("2a", 1), entry("1", 2), entry("0", 3)];
    assert_eq!(search(&mut worker, None, at(4)).await, due);

    let mut found = search(&mut worker, Some(""), at(4)).await;
    assert_eq!(found.len(), SEARCH_STEP);
    let last = found[SEARCH_STEP - 1].queue.clone();
    found.extend(search(&mut worker, Some(last.as_str()), at(4)).await);
    later.pop();
    let delayed = later
        .iter()
        .map(|draft| QueueEntry::new(QueueId::of(&draft.envelope.headers), at(50)));
    let mut expected: Vec<QueueEntry> = delayed.chain(due).collect();
    expected.sort_by(|one, other| one.queue.cmp(&other.queue));
    assert_eq!(found, expected);
    assert_eq!(search(&mut worker, None, at(50)).await.len(), SEARCH_STEP);
    rig.close().await;
}

/// Checks that a settlement's rate limit reaches other workers and operators, is never shortened, and ends with a resume.
pub async fn a_rate_limit_is_shared_until_a_resume<F: StoreFactory>(f: &F) {
    let Some(mut rig) = scheduling(f).await else {
        return;
    };
    let limit =
        |name: &str, tenant: &str, second: i64| RateLimit::new(handler(name), tenant, at(second));
    rig.append([event("e").to(&["h", "i"])], at(0)).await;
    let mut worker = rig.worker(&["h", "i"], at(0)).await;
    for [first, second] in [
        [limit("h", "$a'", 20), limit("i", "", 30)],
        [limit("h", "$a'", 10), limit("h", "$a'", 15)],
        [limit("h", "", 10), limit("i", "", 40)],
    ] {
        let claimed = worker.claim_all(2, at(1)).await;
        let settlements = claimed.iter().zip([first, second]).map(|(one, limit)| {
            let mut settlement = Settlement::new(one.lease.clone(), Verdict::Release);
            settlement.rate_limit = Some(limit);
            settlement
        });
        let answers = worker
            .settle_many(&settlements.collect::<Vec<_>>(), at(1))
            .await;
        assert_eq!(answers, [Settled::Applied; 2]);
    }
    assert_eq!(rig.seen("h", "e").await.attempts, 0);
    let expected = [
        limit("h", "", 10),
        limit("h", "$a'", 20),
        limit("i", "", 40),
    ];
    assert_eq!(sorted(rig.admin().rate_limits().await.unwrap()), expected);
    let mut other = Worker::open(&rig.another().await, &["h", "i"], at(2)).await;
    let mut sweep = async || {
        sorted(
            other
                .turn(&[], 0, 1, at(2))
                .await
                .unwrap()
                .rate_limits
                .unwrap(),
        )
    };
    assert_eq!(sweep().await, expected);

    assert_eq!(
        rig.change(Change::Resume(target("h", Some("k"))), at(2))
            .await,
        0
    );
    assert_eq!(
        rig.change(Change::Resume(target("h", None)), at(2)).await,
        1
    );
    assert_eq!(
        rig.change(Change::Resume(target("h", None)), at(2)).await,
        0
    );
    assert_eq!(sweep().await, expected[2..]);
    rig.close().await;
}

/// Checks that the change with which a backfill ends its pause keeps the handler's rate limits and paused keys.
pub async fn the_end_of_a_backfill_keeps_rate_limits<F: StoreFactory>(f: &F) {
    let Some(rig) = scheduling(f).await else {
        return;
    };
    rig.append([event("e")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(0)).await;
    let limit = RateLimit::new(handler("h"), "", at(3_600));
    let lease = worker.claim_event("e", at(0)).await.lease;
    let mut settlement = Settlement::new(lease, Verdict::Release);
    settlement.rate_limit = Some(limit.clone());
    worker.settle_many(&[settlement], at(0)).await;
    for key in [None, Some("k")] {
        rig.change(Change::Pause(pause("h", key)), at(1)).await;
    }
    for hits in [1, 0] {
        let end = Change::EndPause(target("h", None));
        assert_eq!(rig.change(end, at(2)).await, hits);
    }
    assert_eq!(rig.admin().pauses().await.unwrap(), [pause("h", Some("k"))]);
    assert_eq!(rig.admin().rate_limits().await.unwrap(), [limit]);
    rig.close().await;
}

/// A fresh store, if it has scheduling.
async fn scheduling<F: StoreFactory>(f: &F) -> Option<Rig<'_, F>> {
    let rig = Rig::open(f).await;
    if rig.store().parts().backend.capabilities().scheduling {
        return Some(rig);
    }
    assert_eq!(rig.admin().rate_limits().await.unwrap(), []);
    rig.close().await;
    None
}

fn scheduled(id: &str, priority: &str, tenant: &str) -> Draft {
    let mut draft = event(id);
    draft.envelope.headers =
        Headers::new([(TENANT_HEADER, tenant), (PRIORITY_HEADER, priority)]).unwrap();
    draft
}

fn reading(reads: &[(&str, usize)]) -> QueueClaim {
    let reads = reads
        .iter()
        .map(|&(name, limit)| QueueRead::new(QueueId::stored(name), limit));
    QueueClaim::new(handler("h"), reads.collect())
}

fn queues_of(claimed: &[Claimed]) -> Vec<&str> {
    claimed
        .iter()
        .map(|one| one.queue.as_ref().map_or("none", QueueId::as_str))
        .collect()
}

async fn send<S: EventStore>(worker: &mut Worker<S>, mut request: TurnRequest<'_>) -> Turn {
    request.renew = Some(request.now.after(LEASE));
    worker.send(&request).await.unwrap()
}

/// Makes one queued claim. Returns its deliveries, and whether the store stopped early.
async fn take<S: EventStore>(
    worker: &mut Worker<S>,
    queues: &QueueClaim,
    limit: usize,
    now: Timestamp,
) -> (Vec<Claimed>, bool) {
    let slots = [HandlerSlots::new(queues.handler.clone(), limit)];
    let mut claim = ClaimRequest::new(&slots, limit, 1);
    claim.queues = Some(queues);
    let turn = send(worker, TurnRequest::new(now).claiming(claim)).await;
    assert!(turn.runs.iter().all(|run| run.deliveries.len() == 1));
    (
        turn.runs
            .into_iter()
            .flat_map(|run| run.deliveries)
            .collect(),
        turn.more,
    )
}

async fn search<S: EventStore>(
    worker: &mut Worker<S>,
    after: Option<&str>,
    now: Timestamp,
) -> Vec<QueueEntry> {
    let searches = [QueueSearch::new(handler("h"), after.map(QueueId::stored))];
    let mut request = TurnRequest::new(now);
    request.searches = &searches;
    send(worker, request).await.found.remove(0)
}
