//! Durable subscriptions, and the changes that backfills and unsubscribe actions apply.

use relaybus::Error;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType};
use relaybus::store::operate::{Change, Listing, Step};
use relaybus::store::subscriptions::Subscription;
use relaybus::store::{AppendBatch, DeliveryQuery, EventStore, HandleOf, StoreTransaction};

use super::StoreFactory;
use super::kit::{Draft, Rig, at, batch, begin, event, handler, ids};

/// Adding keeps what exists, confirming skips what does not exist, and removing touches nothing else.
pub async fn subscriptions_are_added_confirmed_and_removed<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &*rig.store().parts().subscriptions;
    let of = |name: &str, event_type: &'static str, second: i64| {
        Subscription::new(
            handler(name),
            EventType::from_static(event_type),
            at(second),
        )
    };
    let first = [of("h", "a", 0), of("h", "b", 0), of("i", "a", 0)];
    store.add_subscriptions(&first).await.unwrap();
    let seen = [of("h", "a", 1), of("never", "a", 1)];
    store.confirm_subscriptions(&seen).await.unwrap();
    store.add_subscriptions(&[of("h", "a", 2)]).await.unwrap();
    store.remove_subscriptions(&first[1..2]).await.unwrap();
    let mut stored = store.subscriptions().await.unwrap();
    stored.sort_by_key(|one| one.handler.clone());
    let mut ready = of("h", "a", 1);
    ready.is_ready = true;
    assert_eq!(stored, [ready, of("i", "a", 0)]);
    rig.close().await;
}

/// Batches of every shape are rejected under an outdated version and stored under the current one, in the same
/// transaction.
pub async fn an_outdated_version_stores_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = rig.store();
    let subscriptions = &*store.parts().subscriptions;
    let outdated = subscriptions.version().await.unwrap();
    subscriptions.advance_version().await.unwrap();
    let current = subscriptions.version().await.unwrap();
    let is_rejected = |error: Error| matches!(error, Error::SubscriptionsChanged { stored, .. } if stored.is_empty());
    let mut transaction = begin(&**store).await;
    for mut batch in shapes("in") {
        batch.subscriptions_version = Some(outdated);
        let answer = store.append(transaction.handle(), &batch).await;
        assert!(answer.is_err_and(is_rejected), "{:?}", batch.events[0]);
        batch.subscriptions_version = Some(current);
        let appended = store.append(transaction.handle(), &batch).await.unwrap();
        assert_eq!(appended.outcomes, all_stored(&batch));
    }
    transaction.commit().await.unwrap();
    for mut batch in shapes("alone") {
        batch.subscriptions_version = Some(outdated);
        let answer = store.parts().outbox.append_alone(&batch).await;
        assert!(answer.is_err_and(is_rejected), "{:?}", batch.events[0]);
        batch.subscriptions_version = Some(current);
        let appended = store.parts().outbox.append_alone(&batch).await.unwrap();
        assert_eq!(appended.outcomes, all_stored(&batch));
    }
    rig.close().await;
}

/// Batches with and without keys, handlers and fresh ids, of one event, a few, and more keys than a store locks singly.
fn shapes(prefix: &str) -> Vec<AppendBatch> {
    let sizes = (0..16_u8).map(|bits| (bits, if bits & 8 == 0 { 1 } else { 2 }));
    let shapes = sizes
        .chain([(3, 130)])
        .enumerate()
        .map(|(shape, (bits, size))| {
            let drafts = (0..size).map(|n| {
                let mut draft = event(&format!("{prefix}-{shape}-{n}"));
                if bits & 1 != 0 {
                    draft = draft.fresh();
                }
                if bits & 2 != 0 {
                    draft = draft.key(&format!("k{n}"));
                }
                if bits & 4 != 0 { draft.to(&[]) } else { draft }
            });
            batch(drafts, at(0))
        });
    shapes.collect()
}

fn all_stored(batch: &AppendBatch) -> Vec<relaybus::store::AppendOutcome> {
    let counts = batch.events.iter().map(|event| event.handlers.len());
    counts
        .map(|deliveries| relaybus::store::AppendOutcome::Stored { deliveries })
        .collect()
}

/// A scan visits each event once, and a sample has only recent events and respects its limit.
pub async fn events_are_scanned_and_sampled<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &*rig.store().parts().subscriptions;
    rig.append(["a", "b", "c", "d"].map(event), at(0)).await;
    let recent = ["e", "f", "g"].map(|id| event(id).to(&["i"]));
    rig.append(recent, at(10)).await;
    for (since, expected) in [
        (None, "abcdefg"),
        (Some(at(0)), "abcdefg"),
        (Some(at(10)), "efg"),
        (Some(at(11)), ""),
    ] {
        let (mut scanned, mut after): (Vec<String>, Option<String>) = (Vec::new(), None);
        loop {
            let page = store.scan_events(since, after.as_deref(), 2).await.unwrap();
            assert!(page.items.len() <= 2);
            scanned.extend(page.items.iter().map(|event| event.id.to_string()));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        scanned.sort();
        assert_eq!(scanned.concat(), expected);
    }
    assert_eq!(store.recent_events(at(10), 10).await.unwrap().len(), 3);
    let sample = store.recent_events(at(10), 2).await.unwrap();
    assert_eq!(sample.len(), 2);
    for event in sample {
        assert_eq!(
            (event.stored_at, event.handlers),
            (at(10), vec![handler("i")])
        );
        assert_eq!(event.event_type, "suite.happened");
    }
    rig.close().await;
}

/// Deliveries that are added in reverse order run in the order of their key, a delay is kept, and a repetition adds
/// nothing.
pub async fn added_deliveries_keep_order_and_delays<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let past = |id: &str| -> Draft { event(id).to(&["old"]) };
    rig.append(["a", "b"].map(|id| past(id).key("k")), at(0))
        .await;
    rig.append([past("later").due(at(20))], at(0)).await;
    rig.append([past("x").due(at(1)), past("y").due(at(20))], at(0))
        .await;
    rig.append([event("c").key("k")], at(1)).await;
    let deliver = |names: &[&str]| {
        let events = names.iter().map(|id| EventId::new(*id).unwrap());
        Change::Deliver(handler("h"), events.collect())
    };
    assert_eq!(
        apply(
            &**rig.store(),
            1,
            deliver(&["c", "b", "later", "y", "gone"]),
            at(2)
        )
        .await,
        3
    );
    assert_eq!(
        apply(&**rig.store(), 2, deliver(&["a", "b"]), at(3)).await,
        1
    );
    assert_eq!(apply(&**rig.store(), 3, deliver(&[]), at(3)).await, 0);
    let mut worker = rig.worker(&["h"], at(4)).await;
    assert_eq!(ids(&worker.drain(at(4)).await), ["a", "b", "c"]);
    assert_eq!(
        apply(&**rig.store(), 4, deliver(&["a", "x"]), at(5)).await,
        1
    );
    assert_eq!(ids(&worker.drain(at(19)).await), ["x"]);
    assert_eq!(worker.drain(at(20)).await.len(), 2);
    rig.close().await;
}

/// Discarding deletes the listed deliveries, skips a claimed one, and lets the rest of a key go on.
pub async fn pending_deliveries_are_discarded<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let admin = &*rig.store().parts().admin;
    rig.append([event("claimed")], at(0)).await;
    let keyed = ["a", "b", "c"].map(|id| event(id).key("k").due(at(5)));
    rig.append(keyed, at(0)).await;
    rig.append([event("loose").to(&["h", "i"]).due(at(5))], at(0))
        .await;
    let listing = Listing::Unfinished(handler("h"));
    let mut listed = admin.page(&listing, None, 10).await.unwrap().items;
    listed.retain(|delivery| *delivery.id.event_id() != "c");
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_event("claimed", at(1)).await;
    let discard = Change::DiscardPending(listed);
    assert_eq!(apply(&**rig.store(), 1, discard, at(2)).await, 3);
    let left = rig.deliveries(DeliveryQuery::all(), at(2)).await;
    let mut left: Vec<String> = left
        .iter()
        .map(|one| format!("{} {}", one.id.handler(), one.id.event_id()))
        .collect();
    left.sort();
    assert_eq!(left, ["h c", "h claimed", "i loose"]);
    worker.complete(&claimed, at(3)).await;
    assert_eq!(ids(&worker.drain(at(6)).await), ["c"]);
    rig.close().await;
}

/// Applies a change as an action of one step, and returns the number of changed rows.
async fn apply(store: &impl EventStore, plan: u8, change: Change, now: Timestamp) -> u64 {
    let step = Step {
        plan: format!("{plan:032x}"),
        steps_before: 0,
        body: "{}".to_owned(),
        changes: vec![(change, now)],
        is_last: true,
        now,
    };
    store.parts().admin.step(&step).await.unwrap().count
}
