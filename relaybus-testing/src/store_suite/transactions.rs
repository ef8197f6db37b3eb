//! Contract tests for transactions: events that are appended in a transaction exist only if it commits.
//!
//! No test calls `turn` (one dispatch cycle) while a transaction is open, unless the store supports concurrent writers.
//! With other stores, the call would block until the transaction ends.

use std::sync::Arc;
use std::time::Duration;

use relaybus::store::{
    AppendOutcome, DeliveryQuery, EventStore, IsolationLevel, StoreTransaction, TransactionOptions,
};

use super::StoreFactory;
use super::kit::{Rig, Worker, append_in, at, begin, event, ids, sorted_ids};

/// Checks that all events that a committed transaction appended are delivered.
pub async fn a_committed_append_is_delivered<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut tx = begin(&**rig.store()).await;
    let outcomes = append_in(
        &**rig.store(),
        &mut tx,
        [event("e1"), event("e2").key("k").to(&["h", "i"])],
        at(0),
    )
    .await;
    assert_eq!(
        outcomes,
        [
            AppendOutcome::Stored { deliveries: 1 },
            AppendOutcome::Stored { deliveries: 2 }
        ]
    );
    assert_eq!(
        append_in(&**rig.store(), &mut tx, [event("e3").key("k")], at(0))
            .await
            .len(),
        1
    );
    tx.commit().await.expect("commit");
    let mut worker = rig.worker(&["h", "i"], at(1)).await;
    assert_eq!(
        sorted_ids(&worker.drain(at(1)).await),
        ["e1", "e2", "e2", "e3"]
    );
    rig.close().await;
}

/// Checks that a rolled-back transaction leaves no events behind, and their ids can be used again.
pub async fn a_rolled_back_append_leaves_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut tx = begin(&**rig.store()).await;
    append_in(
        &**rig.store(),
        &mut tx,
        [event("e1"), event("e2").key("k")],
        at(0),
    )
    .await;
    tx.rollback().await.expect("rollback");
    assert!(rig.deliveries(DeliveryQuery::all(), at(0)).await.is_empty());
    rig.worker(&["h"], at(1)).await.expect_nothing(at(1)).await;
    assert_eq!(
        rig.append([event("e1")], at(2)).await,
        [AppendOutcome::Stored { deliveries: 1 }]
    );
    rig.close().await;
}

/// Checks that a transaction that is dropped is rolled back, and does not block other callers.
pub async fn a_dropped_transaction_leaves_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    for _ in 0..10 {
        let mut tx = begin(&**rig.store()).await;
        append_in(
            &**rig.store(),
            &mut tx,
            [event("e1"), event("e2").key("k")],
            at(0),
        )
        .await;
        drop(tx);
    }
    drop(begin(&**rig.store()).await);
    rig.append([event("e3").key("k")], at(1)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(ids(&worker.drain(at(1)).await), ["e3"]);
    rig.close().await;
}

/// Checks that uncommitted events are invisible outside their transaction.
pub async fn an_uncommitted_append_is_invisible<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let other = rig.another().await;
    let mut worker = Worker::open(&other, &["h"], at(0)).await;
    worker.expect_nothing(at(0)).await;
    let mut tx = begin(&**rig.store()).await;
    append_in(
        &**rig.store(),
        &mut tx,
        [event("e1"), event("e2").key("k")],
        at(0),
    )
    .await;
    assert!(rig.deliveries(DeliveryQuery::all(), at(1)).await.is_empty());
    assert_eq!(rig.statistics(at(1)).await.pending, 0);
    assert!(
        other
            .parts()
            .admin
            .list_deliveries(&DeliveryQuery::all(), at(1))
            .await
            .unwrap()
            .deliveries
            .is_empty()
    );
    assert!(other.parts().admin.backlog().await.unwrap().is_empty());
    if rig
        .store()
        .parts()
        .backend
        .capabilities()
        .concurrent_writers
    {
        worker.expect_nothing(at(1)).await;
    }
    tx.commit().await.expect("commit");
    assert_eq!(sorted_ids(&worker.drain(at(2)).await), ["e1", "e2"]);
    rig.close().await;
}

/// Checks that an event whose transaction commits late is still delivered, even if newer events were handled in the
/// meantime.
pub async fn a_late_commit_is_found<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = Arc::clone(rig.store());
    let mut worker = rig.worker(&["h"], at(0)).await;
    worker.expect_nothing(at(0)).await;
    let mut tx = begin(&*store).await;
    append_in(
        &*store,
        &mut tx,
        [event("slow"), event("slow-keyed").key("s")],
        at(0),
    )
    .await;
    let young = tokio::spawn({
        let store = Arc::clone(&store);
        async move {
            super::kit::append(
                &*store,
                [event("young"), event("young-keyed").key("y")],
                at(5),
            )
            .await
        }
    });
    if store.parts().backend.capabilities().concurrent_writers {
        young.await.expect("an append beside an open transaction");
        assert_eq!(
            sorted_ids(&worker.drain(at(6)).await),
            ["young", "young-keyed"]
        );
        tx.commit().await.expect("commit");
        assert_eq!(
            sorted_ids(&worker.drain(at(400)).await),
            ["slow", "slow-keyed"]
        );
    } else {
        // The weaker behaviour: the second writer waits for the first, and nothing is lost by it.
        tx.commit().await.expect("commit");
        young.await.expect("an append that waited");
        let done = worker.drain(at(400)).await;
        assert_eq!(
            sorted_ids(&done),
            ["slow", "slow-keyed", "young", "young-keyed"]
        );
    }
    rig.close().await;
}

/// Checks that events with the same ordering key from two concurrent transactions are handled in commit order.
pub async fn the_order_of_a_key_is_that_of_commits<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    for round in 0..10_i64 {
        let key = format!("k{round}");
        let (first, second) = (format!("a{round}"), format!("b{round}"));
        let store = Arc::clone(rig.store());
        let mut tx = begin(&*store).await;
        append_in(&*store, &mut tx, [event(&first).key(&key)], at(round)).await;
        let mut rival = tokio::spawn({
            let (store, key, second) = (Arc::clone(&store), key.clone(), second.clone());
            async move {
                let mut tx = begin(&*store).await;
                append_in(&*store, &mut tx, [event(&second).key(&key)], at(round)).await;
                tx.commit().await.expect("commit");
            }
        });
        // A store either lets the second transaction pass or makes it wait for the first.
        let passed = tokio::time::timeout(Duration::from_millis(100), &mut rival)
            .await
            .is_ok();
        tx.commit().await.expect("commit");
        if !passed {
            rival.await.expect("the second transaction");
        }
        let order = if passed {
            [second, first]
        } else {
            [first, second]
        };
        let mut worker = rig.worker(&["h"], at(20)).await;
        assert_eq!(ids(&worker.drain(at(20)).await), order);
        worker.close(at(20)).await;
    }
    rig.close().await;
}

/// Checks that an event id that is appended twice in one transaction is reported as a duplicate the second time.
pub async fn a_transaction_knows_its_own_ids<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut tx = begin(&**rig.store()).await;
    append_in(&**rig.store(), &mut tx, [event("e1")], at(0)).await;
    let again = append_in(
        &**rig.store(),
        &mut tx,
        [event("e1").to(&["h", "i"])],
        at(0),
    )
    .await;
    assert_eq!(again, [AppendOutcome::Known { added: 1 }]);
    tx.commit().await.expect("commit");
    let mut worker = rig.worker(&["h", "i"], at(1)).await;
    assert_eq!(ids(&worker.drain(at(1)).await), ["e1", "e1"]);
    rig.close().await;
}

/// Checks that a store opens transactions at every isolation level that it supports, and returns an error for any other
/// level instead of ignoring it.
pub async fn isolation_levels_are_kept_or_refused<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let strictest = rig
        .store()
        .parts()
        .backend
        .capabilities()
        .strictest_isolation;
    let mut expected = 1;
    for level in [
        IsolationLevel::ReadCommitted,
        IsolationLevel::RepeatableRead,
        IsolationLevel::Serializable,
    ] {
        let mut options = TransactionOptions::default();
        options.isolation = Some(level);
        match rig.store().begin(&options).await {
            Ok(mut tx) => {
                expected += 1;
                assert!(Some(level) <= strictest, "`{}` was ignored", level.as_str());
                append_in(
                    &**rig.store(),
                    &mut tx,
                    [event(level.as_str()).key("k")],
                    at(0),
                )
                .await;
                tx.commit().await.expect("commit");
            }
            Err(error) => {
                assert!(
                    Some(level) > strictest,
                    "`{}` is refused: {error}",
                    level.as_str()
                );
                assert_eq!(error.code(), "RELAYBUS_CONFIGURATION", "{error}");
            }
        }
    }
    rig.append([event("after").key("k")], at(1)).await;
    let mut worker = rig.worker(&["h"], at(2)).await;
    assert_eq!(worker.drain(at(2)).await.len(), expected);
    rig.close().await;
}

/// Checks that handlers can access the store's transaction. The store's `handles` method lists the types that a handler
/// may take as a parameter, such as the database driver's connection type. Borrowing the transaction as any listed type
/// must succeed, and borrowing it as an unrelated type must return `None`.
pub async fn a_transaction_lends_what_it_has<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut tx = begin(&**rig.store()).await;
    for wanted in rig.store().parts().backend.handles() {
        assert!(
            tx.lend(wanted.id()).is_some(),
            "`{}` is named but not lent",
            wanted.name()
        );
    }
    assert!(tx.lend(std::any::TypeId::of::<F>()).is_none());
    tx.rollback().await.expect("rollback");
    rig.close().await;
}

/// Checks that a transaction that application code has ended stores no further event and reports no commit.
pub async fn a_transaction_that_ended_early_stores_nothing<F: StoreFactory>(f: &F) {
    let rig: Rig<F> = Rig::open(f).await;
    for way in f.early_ends() {
        let mut tx = begin(&**rig.store()).await;
        f.end_early(&mut tx, way).await;
        // A store may notice the end only at the commit.
        let late = super::kit::batch([event("late")], at(0));
        drop(
            rig.store()
                .append(relaybus::store::HandleOf::handle(&mut tx), &late)
                .await,
        );
        assert!(
            tx.commit().await.is_err(),
            "a commit was reported after {way}"
        );
    }
    let mut tx = begin(&**rig.store()).await;
    append_in(&**rig.store(), &mut tx, [event("next")], at(0)).await;
    tx.check_open().await.expect("an open transaction");
    tx.commit().await.expect("commit");
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(ids(&worker.drain(at(1)).await), ["next"]);
    rig.close().await;
}
