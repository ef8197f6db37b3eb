//! Durable subscriptions and state, and the changes that backfills and unsubscribe actions apply.

use relaybus::Error;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType};
use relaybus::store::operate::{Change, Existing, Listing, Step};
use relaybus::store::subscriptions::{Decision, Scan, Subscription, SubscriptionStore};
use relaybus::store::{
    AppendBatch, DeliveryQuery, EventStore, HandleOf, StateKind, StoreTransaction,
};

use super::StoreFactory;
use super::kit::{Draft, Rig, at, batch, begin, event, handler, ids};

/// A change replaces only what it lists and advances the version only if asked, a renewal skips what does not exist, and
/// removing touches nothing else.
pub async fn subscriptions_are_changed_renewed_and_removed<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &*rig.store().parts().subscriptions;
    let first = [of("h", "a", 0), of("h", "b", 0), of("i", "a", 0)];
    let before: i64 = store.version().await.unwrap();
    put(store, &first, true).await;
    let version: i64 = store.version().await.unwrap();
    assert_ne!(version, before);
    let described = |second: i64| of("h", "a", second).stored(true, Some(r#"{"origin":"a::B"}"#));
    put(store, &[described(0)], false).await;
    assert_eq!(store.version().await.unwrap(), version);
    let seen = [of("h", "a", 1), of("i", "a", 1), of("never", "a", 1)];
    store.renew_subscriptions(&seen).await.unwrap();
    store.remove_subscriptions(&first[1..2]).await.unwrap();
    let mut stored = store.subscriptions().await.unwrap();
    stored.sort_by_key(|one| one.handler.clone());
    assert_eq!(stored, [described(1), of("i", "a", 1)]);
    rig.close().await;
}

/// Of several changes that each add a subscription only if none exists, exactly one does.
pub async fn concurrent_changes_of_subscriptions_see_each_other<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let (other, third) = (rig.another().await, rig.another().await);
    for event_type in ["a", "b", "c", "d", "e"] {
        let add_first = async |store: &dyn SubscriptionStore, name: &str| {
            let own: Subscription = of(name, event_type, 0);
            store.prepare_handlers(&[handler(name)]).await.unwrap();
            let mut decide = |stored: Vec<Subscription>, _: &str| {
                let is_first: bool = stored.iter().all(|one| one.event_type != event_type);
                Decision {
                    changed: Vec::from_iter(is_first.then(|| own.clone())),
                    concerns_publishers: is_first,
                }
            };
            store.change_subscriptions(&mut decide).await.unwrap();
        };
        tokio::join!(
            add_first(&*rig.store().parts().subscriptions, "h"),
            add_first(&*other.parts().subscriptions, "i"),
            add_first(&*third.parts().subscriptions, "j"),
        );
    }
    let stored = rig.store().parts().subscriptions.subscriptions().await;
    assert_eq!(stored.unwrap().len(), 5);
    rig.close().await;
}

/// An event that was appended under an earlier version is found exactly if it commits after the mark.
pub async fn a_scan_finds_the_events_that_commit_after_a_mark<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let (store, subscriptions) = (rig.store(), &*rig.store().parts().subscriptions);
    let outdated: i64 = subscriptions.version().await.unwrap();
    rig.append([event("past")], at(0)).await;
    let mark: String = put(subscriptions, &[of("new", "a", 0)], true).await;
    let mut late: String = String::new();
    for id in ["a", "b", "c"] {
        let mut batch: AppendBatch = batch([event(id)], at(0));
        batch.subscriptions_version = Some(outdated);
        if store.parts().outbox.append_alone(&batch).await.is_ok() {
            late += id;
        }
    }
    assert_eq!(
        scanned(subscriptions, Scan::CommittedAfter(&mark)).await,
        late
    );
    rig.close().await;
}

/// A record is replaced only if asked, and neither another name nor another kind sees it.
pub async fn durable_state_is_kept_by_kind_and_name<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &*rig.store().parts().state;
    for (kind, records, existing) in [
        (StateKind::Position, &[("kept", "1")][..], Existing::Keep),
        (
            StateKind::Position,
            &[("kept", "2"), ("", "3")],
            Existing::Keep,
        ),
        (
            StateKind::Position,
            &[("gone", "5"), ("", "4")],
            Existing::Replace,
        ),
        (StateKind::Retention, &[("gone", "6")], Existing::Replace),
    ] {
        store.write_state(kind, records, existing).await.unwrap();
    }
    let deleted = store.delete_state(StateKind::Position, "gone");
    deleted.await.unwrap();
    for (kind, prefix, expected) in [
        (StateKind::Position, "", "=4 kept=1"),
        (StateKind::Position, "ke", "kept=1"),
        (StateKind::Position, "g", ""),
        (StateKind::Retention, "gone", "gone=6"),
    ] {
        let records = store.read_state(kind, prefix).await.unwrap().into_iter();
        let mut records = Vec::from_iter(records.map(|(name, body)| format!("{name}={body}")));
        records.sort();
        assert_eq!(records.join(" "), expected);
    }
    rig.close().await;
}

fn of(name: &str, event_type: &'static str, second: i64) -> Subscription {
    Subscription::new(
        handler(name),
        EventType::from_static(event_type),
        at(second),
    )
}

/// Stores subscriptions, and returns the store's text for their mark.
async fn put(
    store: &dyn SubscriptionStore,
    changed: &[Subscription],
    concerns_publishers: bool,
) -> String {
    let handlers = Vec::from_iter(changed.iter().map(|one| one.handler.clone()));
    store.prepare_handlers(&handlers).await.unwrap();
    let mut mark: String = String::new();
    let mut decide = |_: Vec<Subscription>, commits: &str| {
        commits.clone_into(&mut mark);
        Decision {
            changed: changed.to_vec(),
            concerns_publishers,
        }
    };
    store.change_subscriptions(&mut decide).await.unwrap();
    mark
}

/// The sorted ids of all pages of a scan.
async fn scanned(store: &dyn SubscriptionStore, scan: Scan<'_>) -> String {
    let (mut ids, mut after): (Vec<String>, Option<String>) = (Vec::new(), None);
    loop {
        let page = store.scan_events(scan, after.as_deref(), 2).await.unwrap();
        assert!(page.items.len() <= 2);
        ids.extend(page.items.iter().map(|event| event.id.to_string()));
        after = page.next;
        if after.is_none() {
            ids.sort();
            return ids.concat();
        }
    }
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

/// A scan visits each selected event once, also behind pages without any.
pub async fn a_scan_selects_its_events<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &*rig.store().parts().subscriptions;
    rig.append([event("a").to(&[])], at(0)).await;
    rig.append(["b", "c", "d"].map(event), at(0)).await;
    rig.append([event("e"), event("f"), event("g").to(&[])], at(10))
        .await;
    let types = ["other", "suite.happened"].map(EventType::from_static);
    for (scan, expected) in [
        (Scan::All, "abcdefg"),
        (Scan::Since(at(10)), "efg"),
        (Scan::Since(at(11)), ""),
        (Scan::Waiting(&types), "ag"),
        (Scan::Waiting(&types[..1]), ""),
    ] {
        assert_eq!(scanned(store, scan).await, expected, "{scan:?}");
    }
    rig.close().await;
}

/// Overdue delayed events run in the order of their due times, whatever the order in which they were published or added.
pub async fn overdue_added_deliveries_keep_their_due_order<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let due = [("b", 2), ("c", 3), ("a", 1)].map(|(id, second)| event(id).to(&[]).due(at(second)));
    rig.append(due, at(0)).await;
    for (plan, id) in [(1, "c"), (2, "b"), (3, "a")] {
        let change = Change::Deliver(handler("h"), vec![EventId::new(id).unwrap()]);
        apply(&**rig.store(), plan, change, at(10 + i64::from(plan))).await;
    }
    let mut worker = rig.worker(&["h"], at(20)).await;
    assert_eq!(ids(&worker.drain(at(20)).await), ["a", "b", "c"]);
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
