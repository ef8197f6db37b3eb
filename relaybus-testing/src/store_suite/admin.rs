//! Contract tests for listing and counting deliveries and events.

use std::collections::BTreeSet;

use relaybus::event::{EventType, Headers, OrderingKey};
use relaybus::store::{
    DeliveryQuery, DeliveryStatus, EventQuery, EventStore, Settled, StoreTransaction,
};

use super::StoreFactory;
use super::kit::{Rig, again, append_in, at, begin, dead_lettered, event, handler};

/// Checks that the store's statistics count the deliveries by status.
pub async fn statistics_count_by_status<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let empty = rig.statistics(at(0)).await;
    assert_eq!(
        (
            empty.pending,
            empty.processing,
            empty.completed,
            empty.dead,
            empty.oldest_due_at
        ),
        (0, 0, rig.keeps_history().then_some(0), 0, None)
    );
    rig.append((0..9).map(|n| event(&format!("e{n}"))), at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let claimed = worker.claim_all(6, at(1)).await;
    worker
        .settle(&claimed[0].lease, dead_lettered(), at(2))
        .await;
    worker.settle(&claimed[1].lease, again(at(90)), at(2)).await;
    worker.complete(&claimed[2], at(2)).await;
    let statistics = rig.statistics(at(3)).await;
    assert_eq!(
        (statistics.pending, statistics.processing, statistics.dead),
        (4, 3, 1)
    );
    assert_eq!(statistics.completed, rig.keeps_history().then_some(1));
    rig.close().await;
}

/// Checks that `oldest_due_at` in the store's statistics is the due time of the delivery that has waited longest.
/// Deliveries that are not due yet do not count as waiting.
pub async fn statistics_tell_how_long_work_waits<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("young").due(at(30)),
            event("old").due(at(10)),
            event("later").due(at(900)),
        ],
        at(0),
    )
    .await;
    assert!(
        rig.statistics(at(5))
            .await
            .oldest_due_at
            .is_none_or(|due_at| due_at > at(5)),
        "nothing is due yet"
    );
    assert_eq!(rig.statistics(at(40)).await.oldest_due_at, Some(at(10)));
    let mut worker = rig.worker(&["h"], at(40)).await;
    assert_eq!(worker.drain(at(40)).await.len(), 2);
    assert!(
        rig.statistics(at(40))
            .await
            .oldest_due_at
            .is_none_or(|due_at| due_at > at(40)),
        "the rest is not due"
    );
    assert_eq!(rig.statistics(at(901)).await.oldest_due_at, Some(at(900)));
    rig.close().await;
}

/// Checks that `list_events` returns every stored event exactly once across all pages, with all of its fields and
/// ordered by id. This includes events that have no handlers, are already handled or are delayed. It excludes events
/// that were rolled back.
pub async fn events_are_listed_whoever_handles_them<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut whole = event("d").key("k").event_type("suite.other").due(at(900));
    whole.envelope.headers = Headers::new([("tenant", "acme")]).unwrap();
    whole.envelope.correlation_id = "correlation".into();
    whole.envelope.causation_id = Some("cause".into());
    let drafts = [event("a"), event("b").to(&[]), event("c"), whole];
    rig.append(drafts.clone(), at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(worker.drain(at(1)).await.len(), 2);
    let mut transaction = begin(&**rig.store()).await;
    append_in(&**rig.store(), &mut transaction, [event("never")], at(1)).await;
    transaction.rollback().await.unwrap();

    let mut listed = Vec::new();
    let mut query = EventQuery::all().limit(3);
    loop {
        let page = rig.store().parts().admin.list_events(&query).await.unwrap();
        listed.extend(page.events);
        let Some(next) = page.next else { break };
        query = query.after(next);
    }
    assert_eq!(listed, drafts.map(|draft| draft.envelope));
    let others = EventQuery::all().event_type(EventType::from_static("suite.other"));
    let others = rig
        .store()
        .parts()
        .admin
        .list_events(&others)
        .await
        .unwrap();
    assert_eq!((others.events.len(), others.next), (1, None));
    assert_eq!(others.events[0].id, "d");
    rig.close().await;
}

/// Checks that the oldest due time includes a due delivery that waits behind another one with the same key.
pub async fn the_oldest_due_time_includes_blocked_deliveries<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").key("k").due(at(9)),
            event("e2").key("k").due(at(3)),
        ],
        at(0),
    )
    .await;
    for now in [at(3), at(20)] {
        assert_eq!(rig.statistics(now).await.oldest_due_at, Some(at(3)));
    }
    rig.close().await;
}

/// Checks that `backlog` lists every handler that has unfinished deliveries, even if no running process has registered
/// that handler.
pub async fn the_backlog_names_every_handler<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..5).map(|n| event(&format!("e{n}")).to(&["gone", "h"])),
        at(0),
    )
    .await;
    rig.append(
        [
            event("x").to(&["dead"]),
            event("y").to(&["done"]),
            event("z").key("k").due(at(900)).to(&["later"]),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["dead", "done"], at(1)).await;
    for claimed in worker.claim_all(2, at(1)).await {
        if claimed.lease.handler == "dead" {
            worker.settle(&claimed.lease, dead_lettered(), at(1)).await;
        } else {
            worker.complete(&claimed, at(1)).await;
        }
    }
    worker.close(at(1)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    worker.claim_all(2, at(1)).await;
    let backlog = rig.store().parts().admin.backlog().await.unwrap();
    let mut counts: Vec<(String, u64)> = backlog
        .iter()
        .map(|of| (of.handler.to_string(), of.unfinished))
        .filter(|(_, count)| *count > 0)
        .collect();
    counts.sort();
    assert_eq!(
        counts,
        [
            ("gone".to_owned(), 5),
            ("h".to_owned(), 5),
            ("later".to_owned(), 1)
        ]
    );
    rig.close().await;
}

/// Checks that a list of deliveries can be filtered by status, handler, event type and ordering key, alone or in
/// combination.
pub async fn lists_are_filtered<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1").key("k").to(&["a", "b"]),
            event("e2").key("K").to(&["a"]),
        ],
        at(0),
    )
    .await;
    rig.append(
        [
            event("e3").event_type("suite.other").to(&["a", "b"]),
            event("e4").key("k").to(&["b"]),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["b"], at(1)).await;
    let held = worker.claim_all(2, at(1)).await;
    let dead = held
        .iter()
        .find(|claimed| claimed.event.id == *"e3")
        .expect("e3 is unkeyed");
    worker.settle(&dead.lease, dead_lettered(), at(2)).await;
    let names = |records: Vec<relaybus::store::DeliveryRecord>| {
        records
            .iter()
            .map(|record| record.id.to_string())
            .collect::<Vec<_>>()
    };
    let all = DeliveryQuery::all;
    let list = |query| rig.deliveries(query, at(3));
    let key = |text: &str| OrderingKey::new(text).unwrap();
    assert_eq!(
        names(list(all()).await),
        ["a#e1", "b#e1", "a#e2", "a#e3", "b#e3", "b#e4"]
    );
    assert_eq!(
        names(list(all().handler(handler("b"))).await),
        ["b#e1", "b#e3", "b#e4"]
    );
    assert_eq!(
        names(list(all().key(key("k"))).await),
        ["a#e1", "b#e1", "b#e4"]
    );
    assert_eq!(
        names(list(all().event_type(EventType::from_static("suite.other"))).await),
        ["a#e3", "b#e3"]
    );
    assert_eq!(
        names(list(all().status(DeliveryStatus::Processing)).await),
        ["b#e1"]
    );
    assert_eq!(
        names(list(all().status(DeliveryStatus::Dead)).await),
        ["b#e3"]
    );
    assert_eq!(
        names(list(all().status(DeliveryStatus::Pending)).await),
        ["a#e1", "a#e2", "a#e3", "b#e4"]
    );
    let narrow = all()
        .status(DeliveryStatus::Pending)
        .handler(handler("b"))
        .key(key("k"));
    assert_eq!(names(list(narrow).await), ["b#e4"]);
    assert!(list(all().handler(handler("c"))).await.is_empty());
    rig.close().await;
}

/// Checks that pagination neither skips nor repeats a delivery, however many handlers an event has.
pub async fn pages_show_each_delivery_once<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..20).map(|n| event(&format!("e{n:02}")).to(&["a", "b", "c"])),
        at(0),
    )
    .await;
    for limit in [1, 2, 7, 59, 60, 61] {
        let all = rig
            .deliveries(DeliveryQuery::all().limit(limit), at(1))
            .await;
        let names: Vec<String> = all
            .iter()
            .map(|record| format!("{}{}", record.id.event_id(), record.id.handler()))
            .collect();
        assert_eq!(names.len(), 60, "in pages of {limit}");
        assert!(
            names.is_sorted(),
            "oldest event first, in pages of {limit}: {names:?}"
        );
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), 60);
    }
    rig.close().await;
}

/// Checks that a delivery that exists throughout a paginated listing appears exactly once, even while other deliveries
/// are added and removed.
pub async fn pages_survive_changes<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..30)
            .map(|n| event(&format!("e{n:02}")).to(&[if n % 3 == 0 { "goes" } else { "stays" }])),
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["goes"], at(1)).await;
    let mut seen = Vec::new();
    let mut query = DeliveryQuery::all().limit(4);
    let mut step = 0;
    loop {
        let page = rig
            .store()
            .parts()
            .admin
            .list_deliveries(&query, at(1))
            .await
            .unwrap();
        seen.extend(
            page.deliveries
                .into_iter()
                .filter(|record| record.id.handler().as_str() == "stays"),
        );
        for claimed in worker.claim(1, at(1)).await {
            assert_eq!(worker.complete(&claimed, at(1)).await, Settled::Applied);
        }
        rig.append([event(&format!("n{step}")).to(&["new"])], at(1))
            .await;
        step += 1;
        assert!(step < 100, "the list does not end");
        match page.next {
            Some(next) => query = DeliveryQuery::all().limit(4).after(next),
            None => break,
        }
    }
    let names: Vec<&str> = seen
        .iter()
        .map(|record| record.id.event_id().as_str())
        .collect();
    let right: Vec<String> = (0..30)
        .filter(|n| n % 3 != 0)
        .map(|n| format!("e{n:02}"))
        .collect();
    assert_eq!(names, right);
    rig.close().await;
}

/// Checks that the list of deliveries shows a running delivery with its fencing token, the value that identifies the
/// worker's current claim on it.
pub async fn a_running_delivery_shows_its_token<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for claimed in worker.claim_all(2, at(1)).await {
        let record = rig
            .delivery("h", claimed.event.id.as_str(), at(2))
            .await
            .expect("it is listed");
        assert_eq!(
            (record.status, record.attempts),
            (DeliveryStatus::Processing, 0)
        );
        assert_eq!(record.token, Some(claimed.lease.token.to_string()));
        assert_eq!((record.stored_at, record.ended_at), (at(0), None));
    }
    rig.close().await;
}
