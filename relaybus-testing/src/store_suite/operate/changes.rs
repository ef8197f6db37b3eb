//! Contract tests for admin actions that change deliveries or end workers' sessions.

use relaybus::store::DeliveryStatus::{Dead, Pending};
use relaybus::store::operate::{Change, Delivery, Listing};
use relaybus::store::{AppendOutcome, PurgeRequest, Settled, Settlement, Verdict};

use super::desk::{
    all_dead, delivery, dies_of, discard, give_up, hand_over, key, keyed, kind, names, only,
    requeue, run_now, sorted, step,
};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{
    LEASE, Rig, after_the_lease, again, at, dead_lettered, event, handler, ids, sorted_ids,
};

/// Checks that dead letters with the same ordering key are listed in event order, regardless of when and why they
/// failed. After a requeue, each one must return to its original position in that order, with the requested due time.
pub async fn requeued_deliveries_keep_their_places<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled("h", keyed(["k1", "k2"]), dies_of("one"), at(0))
        .await;
    rig.settled(
        "h",
        [event("k3").key("k"), event("plain")],
        dies_of("other"),
        at(1),
    )
    .await;
    rig.change(requeue(&rig.seen("h", "k2").await, at(2)), at(2))
        .await;
    let mut worker = rig.worker(&["h"], at(2)).await;
    let old = worker.claim_event("k2", at(2)).await;
    worker.settle(&old.lease, dies_of("third"), at(2)).await;
    rig.append(keyed(["k4"]), at(3)).await;
    let dead = rig.list(Listing::DeadInOrder(all_dead("h"))).await;
    assert_eq!(only("k", names(&dead)), ["k1", "k2", "k3"]);

    let mut back = Vec::new();
    for (id, due) in [("k3", 4), ("plain", 15), ("k1", 10), ("k2", 20)] {
        back.push((rig.seen("h", id).await, at(due)));
    }
    assert_eq!(rig.change(Change::Requeue(back.clone()), at(4)).await, 4);
    for (before, due_at) in back {
        let now = rig.seen("h", before.id.event_id().as_str()).await;
        assert_eq!((now.status, now.attempts, now.due_at), (Pending, 0, due_at));
        assert_eq!((now.died_at, now.error_id), (None, None));
    }
    assert_eq!(rig.admin().dead_groups(None, 5, 5).await.unwrap(), []);
    worker.expect_nothing(at(9)).await;
    assert_eq!(ids(&worker.drain(at(10)).await), ["k1"]);
    assert_eq!(ids(&worker.drain(at(15)).await), ["plain"]);
    assert_eq!(worker.complete(&old, at(16)).await, Settled::Lost);
    assert_eq!(ids(&worker.drain(at(20)).await), ["k2", "k3", "k4"]);
    rig.close().await;
}

/// Checks that an operator can deliver an event to a handler that never had a delivery for it, but not to a handler
/// whose delivery was discarded.
pub async fn an_event_remembers_what_was_discarded_and_delivered<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled(
        "h",
        [event("k1").key("k"), event("free").key("k").unordered()],
        dead_lettered(),
        at(0),
    )
    .await;
    let deliver = async |name, id, now| rig.change(Change::deliver(delivery(name, id)), now).await;
    assert_eq!(deliver("new", "never", at(1)).await, 0);
    for (id, in_order) in [("k1", Some(key("k"))), ("free", None)] {
        assert_eq!(deliver("new", id, at(1)).await, 1);
        assert_eq!(deliver("new", id, at(1)).await, 0);
        assert_eq!(deliver("h", id, at(1)).await, 0);
        assert_eq!(
            rig.change(discard(&rig.seen("h", id).await), at(1)).await,
            1
        );
        assert_eq!(deliver("h", id, at(1)).await, 0);
        let located = rig.locate(id).await.expect(id);
        assert_eq!(sorted(located.event.handlers), ["h", "new"].map(handler));
        assert_eq!(located.deliveries, [rig.seen("new", id).await]);
        assert_eq!(located.deliveries[0].key, in_order);
    }
    let mut worker = rig.worker(&["h", "new"], at(2)).await;
    assert_eq!(sorted_ids(&worker.drain(at(2)).await), ["free", "k1"]);
    assert_eq!(deliver("new", "k1", at(3)).await, 0);
    let repeated = rig
        .append([event("k1").key("k").to(&["h", "new"])], at(3))
        .await;
    assert_eq!(repeated, [AppendOutcome::Known { added: 0 }]);
    assert_eq!(rig.statistics(at(3)).await.dead, 0);
    rig.close().await;
}

/// Checks that every removal of an unhandled delivery is recorded with its event, unlike a completion or a change that missed.
pub async fn a_removal_is_recorded_with_its_event<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let all = ["dead", "done", "missed", "old", "pending", "purged", "too"];
    rig.append([event("e").key("k").to(&all)], at(0)).await;
    let mut worker = rig.worker(&["done"], at(0)).await;
    worker.drain(at(0)).await;
    worker.close(at(0)).await;
    for (name, now) in [
        ("purged", at(1)),
        ("dead", at(5)),
        ("too", at(5)),
        ("missed", at(5)),
    ] {
        let pending = rig.seen(name, "e").await;
        rig.change(give_up(&pending), now).await;
        assert_eq!(
            rig.change(Change::DiscardPending(vec![pending]), now).await,
            0
        );
    }
    let outdated = rig.seen("missed", "e").await;
    rig.change(requeue(&outdated, at(6)), at(6)).await;
    let letters = vec![
        rig.seen("dead", "e").await,
        rig.seen("too", "e").await,
        outdated,
    ];
    assert_eq!(rig.change(Change::Discard(letters), at(6)).await, 2);
    let pending = vec![rig.seen("pending", "e").await];
    assert_eq!(rig.change(Change::DiscardPending(pending), at(6)).await, 1);
    let mut request = PurgeRequest::new(10);
    request.dead_before = Some(at(2));
    assert_eq!(rig.finish(Change::Purge(request), at(6)).await.count, 1);
    rig.finish(hand_over("old", "new", 10), at(6)).await;
    let stored = rig.locate("e").await.expect("the event stays").event;
    assert_eq!(
        sorted(stored.removed),
        ["dead", "pending", "purged", "too"].map(handler)
    );
    assert_eq!(stored.handed_over, [handler("old")]);
    rig.close().await;
}

/// Checks changes to a delayed event's deliveries that were read before one of them joined its key. The change to the
/// other handler's delivery applies, and that to the joined one does not strand the key's next delivery.
pub async fn a_change_that_races_with_a_join_strands_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let delayed = event("delayed").key("k").to(&["h", "i"]).due(at(900));
    rig.append([delayed.unordered()], at(0)).await;
    let early = run_now(&rig.seen("h", "delayed").await);
    assert_eq!(rig.change(early, at(1)).await, 1);
    let (own, other) = (
        rig.seen("h", "delayed").await,
        rig.seen("i", "delayed").await,
    );
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_all(1, at(1)).await.remove(0);
    let join = Settlement::new(claimed.lease, Verdict::Join { key: key("k") });
    worker.settle_many(&[join], at(2)).await;
    worker.close(at(2)).await;
    rig.append([event("next").key("k")], at(2)).await;

    assert_eq!(rig.change(run_now(&other), at(3)).await, 1);
    rig.change(give_up(&own), at(3)).await;
    let mut worker = rig.worker(&["h"], at(4)).await;
    assert!(ids(&worker.drain(at(4)).await).contains(&"next"));
    rig.close().await;
}

/// Checks that the admin action `Change::RunNow` makes a delivery due immediately. The delivery keeps its attempt
/// count, and does not overtake earlier deliveries with the same ordering key.
pub async fn what_runs_now_keeps_its_attempts_and_its_place<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled("h", keyed(["k1"]), again(at(900)), at(0)).await;
    rig.append(
        [
            event("k2").key("k").due(at(900)),
            event("k3").key("k"),
            event("later").due(at(900)),
        ],
        at(1),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(2)).await;
    worker.expect_nothing(at(2)).await;
    for (id, hits, due) in [("k2", 1, 3), ("k3", 0, 1), ("later", 1, 3)] {
        let before = rig.seen("h", id).await;
        assert_eq!(rig.change(run_now(&before), at(3)).await, hits, "{id}");
        let after = rig.seen("h", id).await;
        assert_eq!(after.due_at, at(due), "{id}");
        assert_eq!(after.claims > before.claims, hits == 1, "{id}");
    }
    assert_eq!(ids(&worker.drain(at(3)).await), ["later"]);
    assert_eq!(
        rig.change(run_now(&rig.seen("h", "k1").await), at(4)).await,
        1
    );
    let done = worker.drain(at(4)).await;
    assert_eq!((ids(&done), done[0].attempts), (vec!["k1", "k2", "k3"], 1));
    rig.close().await;
}

/// Checks that the admin action `Change::GiveUp` moves a delivery to the dead-letter queue without counting an attempt,
/// and unblocks later deliveries with the same ordering key.
pub async fn giving_up_frees_the_key<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled("h", keyed(["k1"]), again(at(900)), at(0)).await;
    rig.append(keyed(["k2", "k3", "k4"]), at(1)).await;
    rig.append([event("later").due(at(900))], at(1)).await;
    let mut worker = rig.worker(&["h"], at(2)).await;
    for (second, id) in (2..).zip(["k3", "later", "k1"]) {
        worker.expect_nothing(at(second)).await;
        let before = rig.seen("h", id).await;
        assert_eq!(rig.change(give_up(&before), at(second)).await, 1);
        let dead = rig.seen("h", id).await;
        assert_eq!((dead.status, dead.died_at), (Dead, Some(at(second))));
        assert_eq!(dead.error_id, Some(kind("h", "given up")));
        assert_eq!(dead.error.unwrap().message, "given up");
        assert_eq!(
            (dead.attempts, dead.failures),
            (before.attempts, before.failures)
        );
        assert!(dead.claims > before.claims);
    }
    assert_eq!(ids(&worker.drain(at(5)).await), ["k2", "k4"]);
    assert_eq!(
        names(&rig.list(Listing::Dead(all_dead("h"))).await),
        ["k1", "later", "k3"]
    );
    rig.close().await;
}

/// Checks that an admin action skips a delivery in three cases: a worker has claimed the delivery, the delivery has
/// changed since the operator read it, or its status does not allow the action. For example, only a dead letter can be
/// requeued.
pub async fn what_a_worker_did_meanwhile_stands<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let expect_no_hit = async |changes: &[Change], now| {
        for change in changes {
            assert_eq!(rig.change(change.clone(), now).await, 0, "{change:?}");
        }
    };
    let any = |seen: &Delivery| {
        [
            give_up(seen),
            run_now(seen),
            requeue(seen, at(0)),
            discard(seen),
        ]
    };
    let mut worker = rig.worker(&["h"], at(0)).await;
    for (start, id, draft) in [(0, "e1", event("e1")), (10, "k1", event("k1").key("k"))] {
        let (now, later) = (at(start), at(start + 5));
        rig.append([draft], now).await;
        let fresh = rig.seen("h", id).await;
        expect_no_hit(&[requeue(&fresh, now), discard(&fresh)], now).await;
        let lease = worker.claim_event(id, now).await.lease;
        expect_no_hit(&[give_up(&fresh), give_up(&rig.seen("h", id).await)], now).await;
        assert_eq!(
            worker.settle(&lease, again(later), now).await,
            Settled::Applied
        );
        expect_no_hit(&any(&fresh), now).await;

        let lease = worker.claim_event(id, later).await.lease;
        worker.settle(&lease, dead_lettered(), later).await;
        let dead = rig.seen("h", id).await;
        expect_no_hit(&[give_up(&dead), run_now(&dead)], later).await;
        assert_eq!(rig.change(requeue(&dead, later), later).await, 1);
        let lease = worker.claim_event(id, later).await.lease;
        worker.settle(&lease, dead_lettered(), later).await;
        expect_no_hit(&any(&dead), later).await;
    }
    assert_eq!(rig.statistics(at(20)).await.dead, 2);
    rig.close().await;
}

/// Checks that a worker's session (its registration with the store) is listed until it ends. When an operator ends the
/// session, an attempt is counted for the worker's running deliveries, as after a crash.
pub async fn a_session_is_listed_until_it_is_ended<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let sessions = async |now| rig.admin().sessions(now, now).await.unwrap();
    rig.worker(&["h"], at(0)).await.close(at(0)).await;
    assert_eq!(sessions(at(0)).await, []);
    rig.append(keyed(["k1", "k2"]), at(0)).await;
    let mut victim = rig.worker(&["h", "idle"], at(0)).await;
    let run = victim.claim_run(5, &["k1", "k2"], at(20)).await;
    let [session] = sessions(at(21)).await.try_into().unwrap();
    assert_eq!(sorted(session.handlers), ["h", "idle"].map(handler));
    assert_eq!(session.expires_at, at(20).after(LEASE));
    let overdue = sessions(after_the_lease()).await;
    assert_eq!(overdue[0].expires_at, session.expires_at);

    let mut heir = rig.worker(&["h"], at(21)).await;
    assert_eq!(
        rig.change(Change::EndSession("no'body".to_owned()), at(22))
            .await,
        0
    );
    assert_eq!(
        rig.change(Change::EndSession(session.owner.clone()), at(22))
            .await,
        1
    );
    let lost = victim
        .turn(&[], 5, 1, at(23))
        .await
        .expect_err("it renews no more");
    assert!(matches!(lost, relaybus::Error::SessionLost), "{lost}");
    let first = heir.claim_event("k1", at(24)).await;
    assert!(first.attempts == 1 && first.lease.token != run[0].lease.token);
    assert_eq!(rig.seen("h", "k1").await.failures, []);
    assert_eq!(heir.complete(&first, at(25)).await, Settled::Applied);
    assert_eq!(heir.claim_event("k2", at(25)).await.attempts, 0);
    let [left] = sessions(at(26)).await.try_into().unwrap();
    assert_ne!(left.owner, session.owner);
    rig.close().await;
}

/// Checks that a manual purge of old events continues in batches until it is finished. The audit log must record how
/// many events and dead letters the purge deleted.
pub async fn a_purge_is_recorded<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let day = |n: i64| at(n * 86_400);
    rig.settled("h", ["d1", "d2", "d3"].map(event), dead_lettered(), day(0))
        .await;
    rig.append((0..6).map(|n| event(&format!("e{n}"))), day(0))
        .await;
    let mut worker = rig.worker(&["h"], day(0)).await;
    worker.drain(day(0)).await;
    worker.close(day(0)).await;
    rig.settled("h", [event("young")], dead_lettered(), day(9))
        .await;
    let mut request = PurgeRequest::new(2);
    request.dead_before = Some(day(5));
    assert_eq!(rig.finish(Change::Purge(request), day(9)).await.count, 3);
    let mut request = PurgeRequest::new(2);
    request.completed_before = Some(day(5));
    let record = rig.finish(Change::Purge(request), day(9)).await;
    assert!(record.count == 9 && record.steps > 1, "{record:?}");
    assert_eq!(rig.locate("e0").await, None);
    assert_eq!(
        names(&rig.list(Listing::Dead(all_dead("h"))).await),
        ["young"]
    );
    rig.close().await;
}

/// Checks that a manual purge starts at the oldest event, instead of resuming where the previous purge stopped. The
/// previous purge may have skipped events that were still unhandled. If those have been handled since, the manual purge
/// must delete them.
pub async fn an_operators_purge_begins_at_the_beginning<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let day = |n: i64| at(n * 86_400);
    rig.append((0..6).map(|n| event(&format!("e{n}"))), day(0))
        .await;
    rig.append([event("young").to(&["other"])], day(9)).await;
    let mut request = PurgeRequest::new(2);
    request.completed_before = Some(day(5));
    let earlier = step(Change::Purge(request), day(9));
    assert_eq!(rig.admin().step(&earlier).await.unwrap().count, 0);
    let mut worker = rig.worker(&["h"], day(0)).await;
    worker.drain(day(0)).await;
    worker.close(day(0)).await;
    assert_eq!(rig.finish(Change::Purge(request), day(9)).await.count, 6);
    rig.close().await;
}
