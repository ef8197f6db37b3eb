//! Contract tests for `complete_in`, which completes a delivery inside its handler's transaction. The completion takes
//! effect at commit, requires that the worker still holds the delivery's lease, and applies only once.
//!
//! No test calls `turn` (one dispatch cycle) while a transaction is open, unless the store supports concurrent writers.
//! With other stores, the call would block until the transaction ends.

use std::sync::Arc;
use std::time::Duration;

use relaybus::Error;
use relaybus::store::{
    CommitError, CommitRequest, Completed, CompletionError, DeliveryQuery, EventStore, LeaseState,
    RunPart, Settled, StoreTransaction, Verdict,
};

use super::StoreFactory;
use super::kit::{
    Rig, Worker, after_the_lease, append_in, at, begin, dead_lettered, event, handler, ids,
    sorted_ids,
};

/// Checks that a delivery that is completed in its handler's transaction is removed when that transaction commits.
pub async fn complete_in_takes_effect_with_the_commit<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [event("e1"), event("e2").key("k"), event("e3").key("k")],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for claimed in worker.claim_all(2, at(1)).await {
        let mut tx = begin(&**rig.store()).await;
        append_in(
            &**rig.store(),
            &mut tx,
            [event(&format!("of-{}", claimed.event.id)).to(&["x"])],
            at(2),
        )
        .await;
        let completed = Completed::new(claimed.lease.clone(), RunPart::Last);
        assert_eq!(
            rig.store()
                .complete_in(&mut tx, &completed, at(2))
                .await
                .unwrap(),
            Settled::Applied
        );
        tx.commit().await.expect("commit");
        assert_eq!(
            rig.store()
                .parts()
                .outbox
                .inspect(&claimed.lease)
                .await
                .unwrap(),
            LeaseState::Gone
        );
        worker.finish(&claimed.lease);
        assert_eq!(worker.complete(&claimed, at(3)).await, Settled::Gone);
    }
    assert_eq!(ids(&worker.drain(at(3)).await), ["e3"]);
    let mut effects = rig.worker(&["x"], at(4)).await;
    assert_eq!(sorted_ids(&effects.drain(at(4)).await), ["of-e1", "of-e2"]);
    rig.close().await;
}

/// Checks that a worker still holds its delivery after the handler's transaction rolls back, and can complete the
/// delivery later.
pub async fn a_rolled_back_complete_in_changes_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [event("e1"), event("e2").key("k"), event("e3").key("k")],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_all(2, at(1)).await;
    for (n, claimed) in claimed.iter().enumerate() {
        let mut tx = begin(&**rig.store()).await;
        let completed = Completed::new(claimed.lease.clone(), RunPart::Last);
        assert_eq!(
            rig.store()
                .complete_in(&mut tx, &completed, at(2))
                .await
                .unwrap(),
            Settled::Applied
        );
        if n == 0 {
            tx.rollback().await.expect("rollback");
        } else {
            drop(tx);
        }
    }
    worker.expect_nothing(at(3)).await;
    for claimed in &claimed {
        assert_eq!(
            rig.store()
                .parts()
                .outbox
                .inspect(&claimed.lease)
                .await
                .unwrap(),
            LeaseState::Held
        );
        assert_eq!(worker.complete(claimed, at(4)).await, Settled::Applied);
    }
    assert_eq!(ids(&worker.drain(at(5)).await), ["e3"]);
    rig.close().await;
}

/// Checks that a worker cannot complete a delivery inside a transaction after it has lost its lease on that delivery.
/// The store's `complete_in` method must report the lost lease and change nothing.
pub async fn complete_in_is_fenced<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("taken"), event("released"), event("done")], at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut claimed = worker.claim_all(3, at(1)).await;
    claimed.sort_by(|a, b| a.event.id.cmp(&b.event.id));
    assert_eq!(worker.complete(&claimed[0], at(2)).await, Settled::Applied);
    assert_eq!(
        worker
            .settle(&claimed[1].lease, Verdict::Release, at(2))
            .await,
        Settled::Applied
    );
    worker.crash();
    let now = after_the_lease();
    let mut heir = rig.worker(&["h"], now).await;
    let new = heir.claim_all(2, now).await;
    for (stale, answer) in claimed
        .iter()
        .zip([Settled::Gone, Settled::Lost, Settled::Lost])
    {
        let mut tx = begin(&**rig.store()).await;
        let completed = Completed::new(stale.lease.clone(), RunPart::Last);
        assert_eq!(
            rig.store()
                .complete_in(&mut tx, &completed, now)
                .await
                .unwrap(),
            answer,
            "{}",
            stale.event.id
        );
        tx.rollback().await.expect("rollback");
    }
    for fresh in &new {
        assert_eq!(heir.complete(fresh, now).await, Settled::Applied);
    }
    rig.close().await;
}

/// Checks that only one transaction can complete a delivery. If a second transaction calls the store's `complete_in`
/// method for the same delivery, the store must report that the delivery no longer exists.
pub async fn complete_in_applies_once<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_event("e1", at(1)).await;
    let completed = Completed::new(claimed.lease.clone(), RunPart::Last);
    for answer in [Settled::Applied, Settled::Gone] {
        let mut tx = begin(&**rig.store()).await;
        assert_eq!(
            rig.store()
                .complete_in(&mut tx, &completed, at(2))
                .await
                .unwrap(),
            answer
        );
        tx.commit().await.expect("commit");
    }
    rig.close().await;
}

/// Checks that a worker can claim a batch of deliveries with the same ordering key and then complete them one after
/// another, each in its own transaction.
pub async fn a_run_is_completed_by_transactions<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=4).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let run = worker.claim_run(3, &["e1", "e2", "e3"], at(1)).await;
    for (n, claimed) in run.iter().enumerate() {
        let part = if n == 2 {
            RunPart::Last
        } else {
            RunPart::Continues
        };
        let mut tx = begin(&**rig.store()).await;
        let completed = Completed::new(claimed.lease.clone(), part);
        assert_eq!(
            rig.store()
                .complete_in(&mut tx, &completed, at(2))
                .await
                .unwrap(),
            Settled::Applied
        );
        tx.commit().await.expect("commit");
        worker.finish(&claimed.lease);
        if n < 2 {
            worker.expect_nothing(at(2)).await;
        }
    }
    assert_eq!(ids(&worker.drain(at(3)).await), ["e4"]);
    rig.close().await;
}

/// Checks that one transaction completes deliveries with and without keys, and only if it holds the lease of each.
pub async fn a_batch_commits_with_all_of_its_leases_or_not_at_all<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &**rig.store();
    rig.append((1..=4).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let run = worker.claim_run(3, &["e1", "e2", "e3"], at(1)).await;
    rig.append([event("alone")], at(1)).await;
    let alone = worker.claim_all(1, at(1)).await;
    let parts = [
        RunPart::Continues,
        RunPart::Continues,
        RunPart::Last,
        RunPart::Last,
    ];
    let valid: Vec<Completed> = (run.iter().chain(&alone).zip(parts))
        .map(|(claimed, part)| Completed::new(claimed.lease.clone(), part))
        .collect();
    let mut stale = valid.clone();
    stale[3].lease.token.claims += 1;
    for (effect, completed, state) in [
        ("lost", &stale, LeaseState::Held),
        ("kept", &valid, LeaseState::Gone),
    ] {
        let mut tx = begin(store).await;
        append_in(store, &mut tx, [event(effect).to(&["x"])], at(2)).await;
        let mut request = CommitRequest::new(completed, at(2));
        request.chains = true;
        match store.complete_and_commit(tx, &request).await {
            Ok(Some(next)) => next.rollback().await.expect("rollback"),
            Ok(None) | Err(CompletionError::Commit(CommitError::RolledBack(Error::LeaseLost))) => {}
            Err(error) => panic!("{effect}: {error:?}"),
        }
        // A store need not report the later deliveries of a run as held.
        for one in [&valid[0], &valid[3]] {
            assert_eq!(
                store.parts().outbox.inspect(&one.lease).await.unwrap(),
                state,
                "{effect}"
            );
        }
    }
    valid.iter().for_each(|one| worker.finish(&one.lease));
    assert_eq!(ids(&worker.drain(at(3)).await), ["e4"]);
    let mut effects = rig.worker(&["x"], at(4)).await;
    assert_eq!(ids(&effects.drain(at(4)).await), ["kept"]);
    rig.close().await;
}

/// Checks how attempts are counted when a worker claims several deliveries of one ordering key, completes the first in
/// a transaction, and then crashes. The crash must count as an attempt only for the second delivery, because the later
/// ones cannot have started.
pub async fn a_takeover_after_complete_in_counts_the_next_element<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((1..=3).map(|n| event(&format!("e{n}")).key("k")), at(0))
        .await;
    let mut dead = rig.worker(&["h"], at(1)).await;
    let run = dead.claim_run(3, &["e1", "e2", "e3"], at(1)).await;
    let mut tx = begin(&**rig.store()).await;
    let completed = Completed::new(run[0].lease.clone(), RunPart::Continues);
    assert_eq!(
        rig.store()
            .complete_in(&mut tx, &completed, at(2))
            .await
            .unwrap(),
        Settled::Applied
    );
    tx.commit().await.expect("commit");
    dead.crash();
    let now = after_the_lease();
    let mut heir = rig.worker(&["h"], now).await;
    let done = heir.drain(now).await;
    assert_eq!(ids(&done), ["e2", "e3"]);
    let attempts: Vec<u32> = done.iter().map(|claimed| claimed.attempts).collect();
    assert_eq!(attempts, [1, 0]);
    rig.close().await;
}

/// Checks that a delivery cannot be both completed by its handler's transaction and taken over by another worker. When
/// the commit races with the takeover, only one of them may succeed.
pub async fn a_takeover_and_a_commit_exclude_each_other<F: StoreFactory>(f: &F) {
    for round in 0..5 {
        let rig = Rig::open(f).await;
        let store = Arc::clone(rig.store());
        rig.append([event("e1").key("k")], at(0)).await;
        let mut stalled = rig.worker(&["h"], at(1)).await;
        let claimed = stalled.claim_event("e1", at(1)).await;
        let now = after_the_lease();
        let mut tx = begin(&*store).await;
        append_in(&*store, &mut tx, [event("effect").to(&["x"])], now).await;
        let completed = Completed::new(claimed.lease.clone(), RunPart::Last);
        assert_eq!(
            store.complete_in(&mut tx, &completed, now).await.unwrap(),
            Settled::Applied
        );
        let heir = tokio::spawn({
            let store = Arc::clone(&store);
            async move {
                let mut heir = Worker::open(&store, &["h"], now).await;
                let got = heir.claim(1, now).await;
                (heir, got)
            }
        });
        tokio::time::sleep(Duration::from_millis(5 * round)).await;
        let committed = tx.commit().await;
        let (mut heir, mut got) = heir.await.expect("the heir");
        if got.is_empty() {
            got = heir.claim(1, now).await;
        }
        let effects = rig
            .deliveries(DeliveryQuery::all().handler(handler("x")), now)
            .await
            .len();
        match committed {
            Ok(()) => assert_eq!((effects, ids(&got)), (1, vec![]), "the commit won"),
            Err(CommitError::RolledBack(_)) => {
                assert_eq!((effects, ids(&got)), (0, vec!["e1"]), "the heir won")
            }
            Err(CommitError::InDoubt(error)) => panic!("nothing was lost on the way: {error}"),
        }
        rig.close().await;
    }
}

/// Checks that `inspect` reports what happened to a claimed delivery: the worker still holds it (`Held`), it has
/// completed (`Gone`), or the worker's lease on it has ended (`Lost`).
pub async fn inspect_tells_what_became_of_a_lease<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let names = ["again", "dead", "done", "held", "released"];
    rig.append(names.map(event), at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut claimed = worker.claim_all(5, at(1)).await;
    claimed.sort_by(|a, b| a.event.id.cmp(&b.event.id));
    for claimed in &claimed {
        assert_eq!(
            rig.store()
                .parts()
                .outbox
                .inspect(&claimed.lease)
                .await
                .unwrap(),
            LeaseState::Held
        );
    }
    worker
        .settle(&claimed[0].lease, super::kit::again(at(50)), at(2))
        .await;
    worker
        .settle(&claimed[1].lease, dead_lettered(), at(2))
        .await;
    worker.complete(&claimed[2], at(2)).await;
    worker
        .settle(&claimed[4].lease, Verdict::Release, at(2))
        .await;
    let mut states = Vec::new();
    for claimed in &claimed {
        states.push(
            rig.store()
                .parts()
                .outbox
                .inspect(&claimed.lease)
                .await
                .unwrap(),
        );
    }
    assert_ne!(
        states.remove(1),
        LeaseState::Held,
        "a dead delivery is not held"
    );
    assert_eq!(
        states,
        [
            LeaseState::Lost,
            LeaseState::Gone,
            LeaseState::Held,
            LeaseState::Lost
        ]
    );
    rig.close().await;
}

/// Checks that a transaction that its handler has ended does not complete the delivery.
pub async fn a_transaction_that_ended_early_completes_nothing<F: StoreFactory>(f: &F) {
    let rig: Rig<F> = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let lease = worker.claim_all(1, at(1)).await.remove(0).lease;
    let completed: [Completed; 1] = [Completed::new(lease.clone(), RunPart::Last)];
    for way in f.early_ends() {
        let options = relaybus::store::TransactionOptions::of_handler();
        let mut tx = rig.store().begin(&options).await.expect("begin");
        f.end_early(&mut tx, way).await;
        let request: CommitRequest<'_> = CommitRequest::new(&completed, at(2));
        let committed = rig.store().complete_and_commit(tx, &request).await;
        assert!(committed.is_err(), "a commit was reported after {way}");
        let state: LeaseState = rig
            .store()
            .parts()
            .outbox
            .inspect(&lease)
            .await
            .expect("inspect");
        assert_eq!(state, LeaseState::Held, "after {way}");
    }
    rig.close().await;
}
