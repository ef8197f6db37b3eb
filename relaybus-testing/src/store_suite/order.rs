//! Contract tests for ordering: deliveries with the same handler and ordering key run one at a time, in commit order.

use relaybus::store::{
    AppendOutcome, Claimed, Completed, DeliveryId, DeliveryQuery, PurgeRequest, Requeued, RunPart,
    Settled, Settlement, StoreTransaction, Verdict,
};
use relaybus::{event::OrderingKey, store::EventStore};

use super::StoreFactory;
use super::kit::{
    Rig, Worker, after_the_lease, again, at, begin, dead_lettered, event, handler, ids, sorted_ids,
};

/// Checks that deliveries with the same ordering key are claimed one at a time.
pub async fn one_delivery_of_a_key_at_a_time<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    rig.append((0..4).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let other = rig.another().await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut neighbour = Worker::open(&other, &["h"], at(1)).await;
    for n in 0..4 {
        let head = worker.claim_event(&format!("e{n}"), at(1)).await;
        worker.expect_nothing(at(1)).await;
        neighbour.expect_nothing(at(1)).await;
        assert_eq!(worker.complete(&head, at(1)).await, Settled::Applied);
    }
    rig.close().await;
}

/// Checks that deliveries with the same ordering key run in the order in which they were stored, regardless of their
/// ids and due times.
pub async fn the_order_is_that_of_storing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut names = Vec::new();
    for n in (0..120_i64).rev() {
        let name = format!("e{n}");
        // Later ones became due earlier.
        rig.append([event(&name).key("k").due(at(n))], at(130))
            .await;
        names.push(name);
    }
    let mut worker = rig.worker(&["h"], at(200)).await;
    assert_eq!(ids(&worker.drain(at(200)).await), names);
    rig.close().await;
}

/// Checks that a delivery that is waiting for a retry blocks later deliveries with the same ordering key, but no
/// others.
pub async fn a_retrying_head_blocks_its_key<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").key("k"),
            event("e2").key("k"),
            event("other").key("l"),
            event("none"),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_all(3, at(1)).await;
    for claimed in &claimed {
        let answer = match claimed.event.id.as_str() {
            "e1" => worker.settle(&claimed.lease, again(at(60)), at(2)).await,
            "other" | "none" => worker.complete(claimed, at(2)).await,
            other => panic!("{other} was handed out beside its head"),
        };
        assert_eq!(answer, Settled::Applied);
    }
    worker.expect_nothing(at(59)).await;
    assert_eq!(ids(&worker.drain(at(60)).await), ["e1", "e2"]);
    rig.close().await;
}

/// Checks that, if the first delivery of an ordering key is not due yet, it blocks later deliveries of that key even if
/// they are due.
pub async fn a_delayed_head_blocks_its_key<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [event("e1").key("k").due(at(50)), event("e2").key("k")],
        at(0),
    )
    .await;
    rig.append([event("e3").key("k")], at(1)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    worker.expect_nothing(at(49)).await;
    assert_eq!(ids(&worker.drain(at(50)).await), ["e1", "e2", "e3"]);
    rig.close().await;
}

/// Checks that dead-lettering the first delivery of an ordering key unblocks the later deliveries of that key.
pub async fn a_dead_head_releases_its_key<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=3).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for dead in ["e1", "e2"] {
        let head = worker.claim_event(dead, at(1)).await;
        assert_eq!(
            worker.settle(&head.lease, dead_lettered(), at(2)).await,
            Settled::Applied
        );
    }
    assert_eq!(ids(&worker.drain(at(3)).await), ["e3"]);
    rig.close().await;
}

/// Checks that a delivery that a worker returns to the queue unprocessed still runs before later deliveries with the
/// same ordering key.
pub async fn a_released_head_keeps_its_place<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=3).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for _ in 0..3 {
        let head = worker.claim_event("e1", at(1)).await;
        assert_eq!(
            worker.settle(&head.lease, Verdict::Release, at(1)).await,
            Settled::Applied
        );
    }
    assert_eq!(ids(&worker.drain(at(2)).await), ["e1", "e2", "e3"]);
    rig.close().await;
}

/// Checks that deliveries with the same ordering key stay in order when their worker crashes and another worker takes
/// over.
pub async fn a_takeover_keeps_the_order<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=4).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut dead = rig.worker(&["h"], at(1)).await;
    let first = dead.claim_event("e1", at(1)).await;
    dead.complete(&first, at(1)).await;
    dead.claim_event("e2", at(1)).await;
    dead.crash();
    let now = after_the_lease();
    rig.append([event("e5").key("k")], now).await;
    let mut heir = rig.worker(&["h"], now).await;
    let done = heir.drain(now).await;
    assert_eq!(ids(&done), ["e2", "e3", "e4", "e5"]);
    let attempts: Vec<u32> = done.iter().map(|claimed| claimed.attempts).collect();
    assert_eq!(attempts, [1, 0, 0, 0]);
    rig.close().await;
}

/// Checks that a requeued dead letter runs before later deliveries of its ordering key that have not started yet.
pub async fn a_requeued_head_goes_before_waiting_followers<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=3).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let head = worker.claim_event("e1", at(1)).await;
    worker.settle(&head.lease, dead_lettered(), at(2)).await;
    assert_eq!(
        rig.store()
            .parts()
            .requeue(&[head.lease.delivery_id()], at(3))
            .await
            .unwrap(),
        [Requeued::Requeued]
    );
    assert_eq!(ids(&worker.drain(at(4)).await), ["e1", "e2", "e3"]);
    rig.close().await;
}

/// Checks that a requeued dead letter waits while a later delivery of its ordering key is running, so two deliveries of
/// one key never run concurrently.
pub async fn a_requeued_head_waits_for_a_running_follower<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=4).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let head = worker.claim_event("e1", at(1)).await;
    worker.settle(&head.lease, dead_lettered(), at(2)).await;
    let follower = worker.claim_event("e2", at(3)).await;
    assert_eq!(
        rig.store()
            .parts()
            .requeue(&[head.lease.delivery_id()], at(4))
            .await
            .unwrap(),
        [Requeued::Requeued]
    );
    worker.expect_nothing(at(5)).await;
    assert_eq!(worker.complete(&follower, at(6)).await, Settled::Applied);
    assert_eq!(ids(&worker.drain(at(7)).await), ["e1", "e3", "e4"]);
    rig.close().await;
}

/// Checks that a retry does not overtake a requeued dead letter. The test requeues a dead letter while a later delivery
/// with the same ordering key is running. The later delivery then fails, and its retry must wait for the requeued dead
/// letter.
pub async fn a_failed_follower_waits_for_a_requeued_head<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=3).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let head = worker.claim_event("e1", at(1)).await;
    worker.settle(&head.lease, dead_lettered(), at(2)).await;
    let follower = worker.claim_event("e2", at(3)).await;
    rig.store()
        .parts()
        .requeue(&[head.lease.delivery_id()], at(4))
        .await
        .unwrap();
    assert_eq!(
        worker.settle(&follower.lease, again(at(5)), at(5)).await,
        Settled::Applied
    );
    assert_eq!(ids(&worker.drain(at(6)).await), ["e1", "e2", "e3"]);
    rig.close().await;
}

/// Checks that ordering is per handler: an ordering key that is blocked for one handler is not blocked for another.
pub async fn handlers_of_a_key_are_independent<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (1..=3).map(|n| event(&format!("e{n}")).key("k").to(&["a", "b"])),
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["a", "b"], at(1)).await;
    let heads = worker.claim_all(2, at(1)).await;
    assert_eq!(ids(&heads), ["e1", "e1"]);
    for head in &heads {
        if head.lease.handler == "a" {
            worker.settle(&head.lease, again(at(500)), at(2)).await;
        } else {
            worker.complete(head, at(2)).await;
        }
    }
    let done = worker.drain(at(3)).await;
    assert_eq!(ids(&done), ["e2", "e3"]);
    assert!(done.iter().all(|claimed| claimed.lease.handler == "b"));
    assert_eq!(ids(&worker.drain(at(500)).await), ["e1", "e2", "e3"]);
    rig.close().await;
}

/// Checks that different ordering keys do not block each other, and deliveries without a key are never blocked.
pub async fn keys_are_independent<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let drafts = (0..20).map(|n| event(&format!("head{n:02}")).key(&format!("k{n}")));
    rig.append(
        drafts.chain((0..20).map(|n| event(&format!("none{n:02}")))),
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(
        worker.claim_all(40, at(1)).await.len(),
        40,
        "all of them at once"
    );
    rig.close().await;
}

/// Checks ordering when a stored event is appended again with an additional handler. The new handler must receive that
/// event before later events with the same ordering key.
pub async fn a_handler_added_later_gets_the_earlier_event_first<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").key("k").to(&["a"]),
            event("e2").key("k").to(&["a", "b"]),
        ],
        at(0),
    )
    .await;
    rig.append([event("e3").key("k").to(&["a", "b"])], at(1))
        .await;
    rig.append([event("e1").key("k").to(&["a", "b"])], at(2))
        .await;
    let mut worker = rig.worker(&["b"], at(3)).await;
    assert_eq!(ids(&worker.drain(at(3)).await), ["e1", "e2", "e3"]);
    rig.close().await;
}

/// Checks ordering when an old event is appended again with an additional handler. If that handler is already
/// processing a newer event with the same ordering key, the old event must wait until the handler finishes.
pub async fn a_delivery_added_later_waits_for_a_running_one<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").key("k").to(&["a"]),
            event("e2").key("k").to(&["b"]),
        ],
        at(0),
    )
    .await;
    rig.append([event("e3").key("k").to(&["b"])], at(0)).await;
    let mut worker = rig.worker(&["b"], at(1)).await;
    let running = worker.claim_event("e2", at(1)).await;
    rig.append([event("e1").key("k").to(&["b"])], at(2)).await;
    worker.expect_nothing(at(3)).await;
    assert_eq!(worker.complete(&running, at(4)).await, Settled::Applied);
    assert_eq!(ids(&worker.drain(at(5)).await), ["e1", "e3"]);
    rig.close().await;
}

/// Checks that events with the same ordering key stay in order when they are appended through different store
/// instances.
pub async fn the_order_holds_across_instances<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let other = rig.another().await;
    let mut names = Vec::new();
    for n in 0..20 {
        let name = format!("e{}", 20 - n);
        let store = if n % 2 == 0 { rig.store() } else { &other };
        super::kit::append(&**store, [event(&name).key("k")], at(n)).await;
        names.push(name);
    }
    let mut worker = Worker::open(&other, &["h"], at(30)).await;
    assert_eq!(ids(&worker.drain(at(30)).await), names);
    rig.close().await;
}

/// Checks that, when several dead letters with the same ordering key are requeued, they run in their original order.
pub async fn requeued_deliveries_run_in_their_order<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=4).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for name in ["e1", "e2", "e3"] {
        let head = worker.claim_event(name, at(1)).await;
        worker.settle(&head.lease, dead_lettered(), at(1)).await;
    }
    let wanted: Vec<DeliveryId> = ["e3", "e1", "e2"]
        .map(|id| DeliveryId::new(handler("h"), relaybus::event::EventId::new(id).unwrap()))
        .into();
    assert_eq!(
        rig.store().parts().requeue(&wanted, at(2)).await.unwrap(),
        [Requeued::Requeued; 3]
    );
    assert_eq!(ids(&worker.drain(at(3)).await), ["e1", "e2", "e3", "e4"]);
    rig.close().await;
}

/// Checks that an event that is marked as unordered keeps its ordering key, but neither waits for nor blocks other
/// events with that key.
pub async fn an_event_outside_the_order_holds_nothing_up<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let later = || event("later").key("k").due(at(50)).unordered();
    rig.append([event("e1").key("k"), later(), event("e2").key("k")], at(0))
        .await;
    rig.append(
        [event("alone").key("k").due(at(60)).unordered().fresh()],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(ids(&worker.drain(at(1)).await), ["e1", "e2"]);
    rig.append([event("e3").key("k")], at(49)).await;
    let head = worker.claim_event("e3", at(49)).await;
    let beside = worker.claim_event("later", at(50)).await;
    assert_eq!(
        (beside.event.key.as_ref(), &beside.lease.key),
        (head.lease.key.as_ref(), &None)
    );
    assert_eq!(*beside.event, later().envelope);
    // A handler's transaction completes it as any other.
    let mut tx = begin(&**rig.store()).await;
    let completed = Completed::new(beside.lease.clone(), RunPart::Last);
    assert_eq!(
        rig.store()
            .complete_in(&mut tx, &completed, at(51))
            .await
            .unwrap(),
        Settled::Applied
    );
    tx.commit().await.expect("commit");
    worker.finish(&beside.lease);
    assert_eq!(ids(&worker.claim(10, at(61)).await), ["alone"]);
    assert_eq!(worker.complete(&head, at(61)).await, Settled::Applied);
    rig.close().await;
}

/// Checks that each handler's delivery of an unordered event joins behind its key's unfinished deliveries and before
/// later ones. A repeated join changes nothing, even while the delivery is claimed again, and a purge keeps the event.
pub async fn a_joined_delivery_takes_the_last_place_of_its_key<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let of_both = |id| event(id).key("k").to(&["h", "i"]);
    rig.append(
        [
            of_both("delayed").due(at(10)).unordered(),
            of_both("e1").due(at(20)),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h", "i"], at(10)).await;
    let joins = Vec::from_iter(
        worker
            .claim_all(2, at(10))
            .await
            .into_iter()
            .map(|claimed| {
                let key = claimed
                    .event
                    .key
                    .clone()
                    .expect("the envelope keeps its key");
                Settlement::new(claimed.lease, Verdict::Join { key })
            }),
    );
    worker.settle_many(&joins, at(10)).await;
    rig.append([of_both("e2")], at(11)).await;
    worker.expect_nothing(at(12)).await;
    let mut purge = PurgeRequest::new(100);
    purge.completed_before = Some(at(1_000_000));
    assert_eq!(
        rig.store()
            .parts()
            .retention
            .purge(&purge)
            .await
            .unwrap()
            .events,
        0
    );

    for expected in ["e1", "delayed", "e2"] {
        let claimed = worker.claim_all(2, at(20)).await;
        assert_eq!(ids(&claimed), [expected; 2]);
        worker.settle_many(&joins, at(20)).await;
        worker.expect_nothing(at(20)).await;
        for one in &claimed {
            assert_eq!((one.attempts, one.lease.token.claims), (0, 0));
            assert_eq!(worker.complete(one, at(20)).await, Settled::Applied);
        }
    }
    rig.close().await;
}

/// Checks that delayed events of one key keep their order if the worker that holds the later one joins it first, or if
/// one handler is ahead of another.
pub async fn delayed_events_of_a_key_join_it_in_order<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let delayed = |id| event(id).key("k").to(&["h", "i"]).due(at(10)).unordered();
    rig.append(["e1", "e2", "e3"].map(delayed), at(0)).await;
    let join = |claimed: &Claimed| {
        let key = claimed
            .event
            .key
            .clone()
            .expect("the envelope keeps its key");
        Settlement::new(claimed.lease.clone(), Verdict::Join { key })
    };
    let mut workers = [
        rig.worker(&["h"], at(10)).await,
        rig.worker(&["h"], at(10)).await,
        rig.worker(&["i"], at(10)).await,
    ];
    let mut handled = [Vec::new(), Vec::new()];
    for _ in 0..30 {
        let mut claims = Vec::new();
        for worker in &mut workers {
            claims.push(worker.claim(1, at(10)).await);
        }
        for (index, claimed) in claims.iter().enumerate().rev() {
            for one in claimed {
                if one.lease.key.is_none() {
                    workers[index].settle_many(&[join(one)], at(10)).await;
                } else {
                    workers[index].complete(one, at(10)).await;
                    handled[index / 2].push(one.event.id.to_string());
                }
            }
        }
    }
    assert_eq!(handled, [["e1", "e2", "e3"]; 2]);
    rig.close().await;
}

/// Checks that an event that is marked as unordered never waits for other events with its ordering key. This must still
/// hold after a failure, after a requeue, and when a handler is added to the event later. Filtering by its ordering key
/// must still find it.
pub async fn an_event_outside_the_order_stays_outside<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("loose").key("k").unordered(),
            event("e1").key("k").to(&["h", "i"]),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let both = worker.claim_all(2, at(1)).await;
    let loose = both
        .iter()
        .find(|claimed| claimed.event.id.as_str() == "loose")
        .expect("beside the other");
    assert_eq!(
        worker.settle(&loose.lease, again(at(2)), at(1)).await,
        Settled::Applied
    );
    let loose = worker.claim_event("loose", at(2)).await;
    assert_eq!(
        worker.settle(&loose.lease, dead_lettered(), at(2)).await,
        Settled::Applied
    );
    let id = loose.lease.delivery_id();
    assert_eq!(
        rig.store()
            .parts()
            .requeue(std::slice::from_ref(&id), at(3))
            .await
            .unwrap(),
        [Requeued::Requeued]
    );
    assert_eq!(
        rig.store()
            .parts()
            .requeue(std::slice::from_ref(&id), at(3))
            .await
            .unwrap(),
        [Requeued::NotDead]
    );
    worker.claim_event("loose", at(3)).await;
    let outcomes = rig
        .append([event("loose").key("k").to(&["h", "i"])], at(4))
        .await;
    assert_eq!(outcomes, [AppendOutcome::Known { added: 1 }]);
    let mut other = rig.worker(&["i"], at(5)).await;
    assert_eq!(
        sorted_ids(&other.claim_all(2, at(5)).await),
        ["e1", "loose"]
    );
    let of_key = rig
        .deliveries(
            DeliveryQuery::all().key(OrderingKey::new("k").unwrap()),
            at(6),
        )
        .await;
    assert_eq!(of_key.len(), 4);
    assert!(
        of_key
            .iter()
            .all(|record| record.key.as_ref().is_some_and(|key| key.as_str() == "k")),
        "{of_key:?}"
    );
    assert!(
        rig.deliveries(
            DeliveryQuery::all().key(OrderingKey::new("l").unwrap()),
            at(6)
        )
        .await
        .is_empty()
    );
    rig.close().await;
}
