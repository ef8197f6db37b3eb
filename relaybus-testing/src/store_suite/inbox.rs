//! Contract tests for deduplication. An event id is stored only once, and each handler gets at most one delivery for
//! it. An event that reuses a stored id with a different event type is rejected, whatever the state of the first event.

use relaybus::store::{
    AppendOutcome, DeliveryQuery, DeliveryStatus, HandleOf, Settled, StoreTransaction,
};
use relaybus::{Error, store::EventStore};

use super::StoreFactory;
use super::kit::{
    Draft, Rig, append, append_in, at, batch, begin, dead_lettered, event, handler, ids, refused,
    refused_in, sorted_ids,
};

/// Checks that appending an event id again reports it as a duplicate and stores nothing.
pub async fn an_id_is_stored_once<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    for second in 1..4 {
        let outcomes = rig
            .append([event("e1"), event("e2").key("k")], at(second))
            .await;
        assert_eq!(outcomes, [AppendOutcome::Known { added: 0 }; 2]);
    }
    let mut worker = rig.worker(&["h"], at(5)).await;
    assert_eq!(worker.drain(at(5)).await.len(), 2);
    rig.close().await;
}

/// Checks that a handler that has completed an event gets no new delivery when the event is appended again.
pub async fn a_completed_handler_gets_nothing_again<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(worker.drain(at(1)).await.len(), 2);
    let outcomes = rig
        .append([event("e1"), event("e2").key("k"), event("e1")], at(2))
        .await;
    assert_eq!(outcomes, [AppendOutcome::Known { added: 0 }; 3]);
    worker.expect_nothing(at(3)).await;
    rig.close().await;
}

/// Checks that appending an event again with additional handlers creates deliveries only for the new handlers, whether
/// or not the existing deliveries have completed.
pub async fn a_handler_added_later_gets_the_event<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").to(&["done", "open"])], at(0)).await;
    let mut worker = rig.worker(&["done"], at(1)).await;
    assert_eq!(ids(&worker.drain(at(1)).await), ["e1"]);
    worker.close(at(1)).await;
    let outcomes = rig
        .append([event("e1").to(&["done", "open", "new", "newer"])], at(2))
        .await;
    assert_eq!(outcomes, [AppendOutcome::Known { added: 2 }]);
    let outcomes = rig
        .append([event("e1").to(&["newer", "newest"])], at(3))
        .await;
    assert_eq!(outcomes, [AppendOutcome::Known { added: 1 }]);
    let mut worker = rig
        .worker(&["done", "open", "new", "newer", "newest"], at(4))
        .await;
    let done = worker.drain(at(4)).await;
    let mut handlers: Vec<&str> = done
        .iter()
        .map(|claimed| claimed.lease.handler.as_str())
        .collect();
    handlers.sort_unstable();
    assert_eq!(handlers, ["new", "newer", "newest", "open"]);
    rig.close().await;
}

/// Checks that handlers can be added to an event that was stored without any. Appending the event again with a list of
/// handlers must create a delivery for each of them.
pub async fn handlers_may_come_after_an_event<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").to(&[])], at(0)).await;
    assert_eq!(
        rig.append([event("e1")], at(1)).await,
        [AppendOutcome::Known { added: 1 }]
    );
    let mut worker = rig.worker(&["h"], at(2)).await;
    assert_eq!(ids(&worker.drain(at(2)).await), ["e1"]);
    rig.close().await;
}

/// Checks that appending an event again does not duplicate a delivery that is running.
pub async fn a_running_delivery_is_not_doubled<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let held = worker.claim_all(2, at(1)).await;
    let outcomes = rig.append([event("e1"), event("e2").key("k")], at(2)).await;
    assert_eq!(outcomes, [AppendOutcome::Known { added: 0 }; 2]);
    worker.expect_nothing(at(3)).await;
    for claimed in &held {
        assert_eq!(worker.complete(claimed, at(4)).await, Settled::Applied);
    }
    worker.expect_nothing(at(5)).await;
    rig.close().await;
}

/// Checks that a dead letter stays in the dead-letter queue when its event is appended again.
pub async fn a_dead_delivery_is_not_revived<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_event("e1", at(1)).await;
    worker.settle(&claimed.lease, dead_lettered(), at(2)).await;
    assert_eq!(
        rig.append([event("e1")], at(3)).await,
        [AppendOutcome::Known { added: 0 }]
    );
    worker.expect_nothing(at(4)).await;
    let all = rig.deliveries(DeliveryQuery::all(), at(4)).await;
    assert_eq!(
        all.iter().map(|record| record.status).collect::<Vec<_>>(),
        [DeliveryStatus::Dead]
    );
    rig.close().await;
}

/// Checks that an event id that appears twice in one batch is stored once.
pub async fn duplicates_within_a_batch_are_known<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let drafts = [
        event("e1").key("k"),
        event("e2").key("k"),
        event("e1").key("k"),
        event("e2").key("k").to(&["h", "i"]),
    ];
    let outcomes = rig.append(drafts, at(0)).await;
    assert_eq!(
        outcomes,
        [
            AppendOutcome::Stored { deliveries: 1 },
            AppendOutcome::Stored { deliveries: 1 },
            AppendOutcome::Known { added: 0 },
            AppendOutcome::Known { added: 1 },
        ]
    );
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(ids(&worker.drain(at(1)).await), ["e1", "e2"]);
    rig.close().await;
}

/// Checks that the first event stored under an id is kept. A later duplicate does not change it.
pub async fn the_first_copy_stays<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").key("k").payload(r#"{"copy":1}"#)], at(0))
        .await;
    let copy = event("e1")
        .key("l")
        .payload(r#"{"copy":2}"#)
        .to(&["h", "i"]);
    assert_eq!(
        rig.append([copy], at(1)).await,
        [AppendOutcome::Known { added: 1 }]
    );
    let mut worker = rig.worker(&["h", "i"], at(2)).await;
    for claimed in worker.drain(at(2)).await {
        assert_eq!(
            *claimed.event,
            event("e1").key("k").payload(r#"{"copy":1}"#).envelope
        );
        assert_eq!(claimed.stored_at, at(0));
    }
    rig.close().await;
}

/// Checks that an event id can be used again after the transaction that appended it rolls back.
pub async fn a_rolled_back_id_is_free<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").to(&["a"])], at(0)).await;
    let mut tx = begin(&**rig.store()).await;
    let outcomes = append_in(
        &**rig.store(),
        &mut tx,
        [event("e1").to(&["a", "b"]), event("e2")],
        at(1),
    )
    .await;
    assert_eq!(
        outcomes,
        [
            AppendOutcome::Known { added: 1 },
            AppendOutcome::Stored { deliveries: 1 }
        ]
    );
    tx.rollback().await.expect("rollback");
    let outcomes = rig
        .append([event("e1").to(&["a", "b"]), event("e2")], at(2))
        .await;
    assert_eq!(
        outcomes,
        [
            AppendOutcome::Known { added: 1 },
            AppendOutcome::Stored { deliveries: 1 }
        ]
    );
    rig.close().await;
}

/// Checks that concurrent appends of the same event id store the event once, and create one delivery per handler.
pub async fn racing_appends_store_an_id_once<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let stores = [
        rig.store().clone(),
        rig.another().await,
        rig.another().await,
    ];
    for round in 0..5_i64 {
        let id = format!("e{round}");
        let mut tasks = Vec::new();
        for n in 0..15 {
            let (store, id) = (stores[n % 3].clone(), id.clone());
            let own = format!("own{}", n % 5);
            tasks.push(tokio::spawn(async move {
                append(&*store, [event(&id).key("k").to(&["h", &own])], at(round)).await[0]
            }));
        }
        let mut stored = 0;
        let mut deliveries = 0;
        for task in tasks {
            let outcome = task.await.expect("an append");
            stored += usize::from(matches!(outcome, AppendOutcome::Stored { .. }));
            deliveries += outcome.deliveries();
        }
        assert_eq!(
            (stored, deliveries),
            (1, 6),
            "stored once, for `h` and five others"
        );
        let of_h = rig
            .deliveries(DeliveryQuery::all().handler(handler("h")), at(round))
            .await;
        assert_eq!(of_h.len(), usize::try_from(round).unwrap() + 1);
    }
    let mut worker = rig.worker(&["h"], at(10)).await;
    assert_eq!(
        ids(&worker.drain(at(10)).await),
        ["e0", "e1", "e2", "e3", "e4"]
    );
    rig.close().await;
}

/// Checks that a key's events keep their order when overlapping batches are appended concurrently, each without gaps
/// and starting at or before the first new event. Several receivers of one NATS stream append such batches.
pub async fn racing_overlapping_batches_keep_their_order<F: StoreFactory>(f: &F) {
    const ROUNDS: usize = 6;
    const NEW_EACH_ROUND: usize = 9;
    // The order of the ids differs from that of the events, because a store may sort ids to lock them.
    let id = |number: usize| format!("e{}", number * 37 % 101);
    let mut rig = Rig::open(f).await;
    let stores = [
        rig.store().clone(),
        rig.another().await,
        rig.another().await,
    ];
    for round in 0..ROUNDS {
        let first_new = round * NEW_EACH_ROUND;
        let mut tasks = Vec::new();
        for (member, store) in stores.iter().cloned().enumerate() {
            let (known, new) = [(4, 3), (1, 6), (2, NEW_EACH_ROUND)][(member + round) % 3];
            let numbers = first_new.saturating_sub(known)..first_new + new;
            let drafts = numbers.map(|number| event(&id(number)).key("k"));
            let drafts: Vec<Draft> = drafts.collect();
            tasks.push(tokio::spawn(
                async move { append(&*store, drafts, at(0)).await },
            ));
        }
        for task in tasks {
            task.await.expect("an append");
        }
    }
    let mut worker = rig.worker(&["h"], at(1)).await;
    let expected: Vec<String> = (0..ROUNDS * NEW_EACH_ROUND).map(id).collect();
    assert_eq!(ids(&worker.drain(at(1)).await), expected);
    rig.close().await;
}

/// An event of another type.
fn other(id: &str) -> Draft {
    event(id).event_type("suite.other").to(&["other"])
}

/// Checks that an event that reuses a stored id with a different event type is rejected, whether the first event is
/// pending, dead-lettered or completed. A handler therefore never receives the wrong event.
pub async fn an_id_of_another_type_is_refused<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &**rig.store();
    rig.append([event("e3")], at(0)).await;
    let mut worker = rig.worker(&["h", "other"], at(1)).await;
    let dead = worker.claim_event("e3", at(1)).await;
    worker.settle(&dead.lease, dead_lettered(), at(1)).await;
    rig.append(
        [
            event("e1"),
            event("e2").key("k"),
            event("e4").to(&[]),
            event("e5").fresh(),
        ],
        at(1),
    )
    .await;
    for second in 2..4 {
        for id in ["e1", "e3", "e4", "e5"] {
            refused(store, [other(id)], at(second)).await;
            refused(store, [other(id).key("k")], at(second)).await;
        }
        refused(store, [other("e2").key("k")], at(second)).await;
        assert_eq!(
            rig.append([event("e1")], at(second)).await,
            [AppendOutcome::Known { added: 0 }]
        );
        // Then once more, when all of them are done.
        for claimed in worker.drain(at(second)).await {
            assert_eq!(
                (
                    claimed.lease.handler.as_str(),
                    claimed.event.event_type.as_str()
                ),
                ("h", "suite.happened")
            );
        }
    }
    assert!(
        rig.deliveries(DeliveryQuery::all().handler(handler("other")), at(4))
            .await
            .is_empty()
    );
    rig.close().await;
}

/// Checks that an event is still recognized as a duplicate after its type has been renamed. The stored event keeps the
/// old type name.
pub async fn an_id_of_a_renamed_type_is_known<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").event_type("suite.before"),
            event("e2").event_type("suite.other"),
        ],
        at(0),
    )
    .await;
    let renamed = |id: &str| {
        event(id)
            .also_named("suite.before")
            .also_named("suite.earlier")
            .to(&["h", "i"])
    };
    assert_eq!(
        rig.append([renamed("e1")], at(1)).await,
        [AppendOutcome::Known { added: 1 }]
    );
    refused(&**rig.store(), [renamed("e2")], at(1)).await;
    let mut tx = begin(&**rig.store()).await;
    let outcomes = append_in(
        &**rig.store(),
        &mut tx,
        [renamed("e1"), renamed("e3")],
        at(1),
    )
    .await;
    assert_eq!(
        outcomes,
        [
            AppendOutcome::Known { added: 0 },
            AppendOutcome::Stored { deliveries: 2 }
        ]
    );
    tx.commit().await.expect("commit");
    let mut worker = rig.worker(&["i"], at(2)).await;
    let done = worker.drain(at(2)).await;
    let types: Vec<&str> = done
        .iter()
        .map(|claimed| claimed.event.event_type.as_str())
        .collect();
    assert_eq!(types, ["suite.before", "suite.happened"]);
    rig.close().await;
}

/// Checks that a transaction stays unchanged and usable after the store rejects an event for reusing the id of an event
/// of another type.
pub async fn a_refused_event_leaves_its_transaction_usable<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &**rig.store();
    rig.append([event("e1")], at(0)).await;
    let mut tx = begin(store).await;
    append_in(store, &mut tx, [event("e2")], at(1)).await;
    refused_in(store, &mut tx, [other("e1")], at(1)).await;
    refused_in(store, &mut tx, [other("e2").key("k")], at(1)).await;
    refused_in(
        store,
        &mut tx,
        [other("e3"), other("e2"), other("e4")],
        at(1),
    )
    .await;
    append_in(store, &mut tx, [event("e3").key("k"), event("e5")], at(1)).await;
    tx.commit().await.expect("commit");
    let mut worker = rig.worker(&["h", "other"], at(2)).await;
    assert_eq!(
        sorted_ids(&worker.drain(at(2)).await),
        ["e1", "e2", "e3", "e5"]
    );
    rig.close().await;
}

/// Checks that the store rejects a whole batch if one of its event ids is already used by an event of another type. The
/// conflicting event may be in the store or in the same batch. The rejected batch must not create any events or
/// deliveries.
pub async fn a_refused_batch_stores_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &**rig.store();
    rig.append([event("e1"), event("e2")], at(0)).await;
    let refusals = || {
        let added = || event("e2").to(&["h", "added"]);
        [
            vec![
                event("a"),
                event("b").fresh(),
                added(),
                other("e1"),
                event("c").key("k"),
            ],
            vec![other("e1"), event("a"), added(), event("b").key("k")],
            vec![event("a"), added(), event("b").key("k"), other("a")],
        ]
    };
    for drafts in refusals() {
        refused(store, drafts, at(1)).await;
    }
    for drafts in refusals() {
        let mut tx = begin(store).await;
        refused_in(store, &mut tx, drafts, at(1)).await;
        tx.commit().await.expect("commit");
    }
    assert_eq!(rig.deliveries(DeliveryQuery::all(), at(2)).await.len(), 2);
    let stored = rig
        .append([event("a"), event("b"), event("c")], at(2))
        .await;
    assert_eq!(stored, [AppendOutcome::Stored { deliveries: 1 }; 3]);
    rig.close().await;
}

/// Checks that only one event type wins when concurrent transactions append events of two different types under one id.
/// The store must reject the other type at the append, or at the commit if it cannot detect the conflict earlier.
pub async fn racing_types_of_an_id_exclude_each_other<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let stores = [
        rig.store().clone(),
        rig.another().await,
        rig.another().await,
    ];
    for round in 0..5_i64 {
        let id = format!("e{round}");
        let tasks: Vec<_> = (0..6)
            .map(|n| {
                let (store, id) = (stores[n % 3].clone(), id.clone());
                tokio::spawn(async move {
                    let draft = if n % 2 == 0 {
                        event(&id)
                    } else {
                        other(&id).to(&["h"])
                    };
                    let mut tx = begin(&*store).await;
                    store
                        .append(tx.handle(), &batch([draft], at(round)))
                        .await?;
                    tx.commit().await.map_err(Error::from)
                })
            })
            .collect();
        let mut won = [0, 0];
        for (n, task) in tasks.into_iter().enumerate() {
            match task.await.expect("a transaction") {
                Ok(()) => won[n % 2] += 1,
                Err(error) => assert_eq!(error.code(), "RELAYBUS_EVENT_ID_CONFLICT", "{error}"),
            }
        }
        assert!(won == [3, 0] || won == [0, 3], "{won:?}");
        let of_h = rig
            .deliveries(DeliveryQuery::all().handler(handler("h")), at(round))
            .await;
        assert_eq!(of_h.len(), usize::try_from(round).unwrap() + 1);
    }
    rig.close().await;
}
