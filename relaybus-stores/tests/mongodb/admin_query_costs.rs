//! How much each admin query reads, with 1,000 deliveries and in a large store, whose size `RELAYBUS_CROWD` sets.
//! `--nocapture` shows how much each query examined and how long it took.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Instant;

use mongodb::bson::{DateTime, doc};
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::EventStore;
use relaybus::store::operate::{
    Answer, COUNTED, Change, Count, Counting, DeadRange, ErrorId, EventSearch, Listing, Pause,
    PauseTarget,
};
use relaybus_stores::MongoStore;

use crate::kit::*;

/// Inserts five deliveries for each number, all stored at the same time: one without a key, one of a hot key, a failing
/// one, a dead letter of a shared error group, and a dead letter of one of 1,000 error groups.
async fn crowd(store: &MongoStore, numbers: Range<i32>) {
    let (now, later) = (at(0).as_micros(), at(900).as_micros());
    let (text, bucket) = (doc! { "$toString": "$n" }, doc! { "$mod": ["$n", 32] });
    for (name, state) in [
        ("due", doc! { "u": now, "l": &bucket }),
        ("hot", doc! { "d": now, "k": "hot", "l": 0 }),
        (
            "failing",
            doc! { "d": later, "k": &text, "l": &bucket, "a": 1, "c": 1, "y": true },
        ),
        ("alike", doc! { "v": now, "x": now, "e": 500 }),
        (
            "varied",
            doc! { "v": now, "x": now, "e": { "$mod": ["$n", 1_000] } },
        ),
    ] {
        let stages = [
            doc! { "$documents": [{ "at": now, "t": "a.b", "s": "s", "p": "{}", "hs": ["h"], "h": "h" }] },
            doc! { "$set": { "n": { "$range": [numbers.start, numbers.end] } } },
            doc! { "$unwind": "$n" },
            doc! { "$set": { "_id": { "$concat": [name, &text] } } },
            doc! { "$set": state },
            doc! { "$merge": { "into": "relaybus_outbox", "whenMatched": "fail" } },
        ];
        store.db().aggregate(stages).await.unwrap();
    }
}

fn dead(kind: Option<i32>) -> DeadRange {
    DeadRange {
        handler: handler("h"),
        error_id: kind.map(ErrorId),
        died: Timestamp::EPOCH..=Timestamp::MAX,
    }
}

async fn reads<T>(store: &MongoStore, what: &str, most: i32, question: Answer<'_, T>) -> T {
    let timed = async {
        let began = Instant::now();
        (question.await.unwrap(), began.elapsed())
    };
    let ((answer, took), examined) = profiled(store.db(), timed).await;
    println!("{what}: {examined} examined, {took:.1?}");
    assert!((1..=most).contains(&examined), "{what}: {examined}");
    answer
}

#[tokio::test]
async fn an_admin_query_reads_only_its_result_at_any_store_size() {
    let place = Place::new();
    let store = place.store().await;
    let size = std::env::var("RELAYBUS_CROWD").map_or(55_000, |size| size.parse().unwrap());
    for numbers in [0..200, 200..size / 5] {
        crowd(&store, numbers.clone()).await;
        pages(&store).await;
        counts(&store, numbers.end.try_into().unwrap()).await;
    }
    let (from, to) = (handler("h"), handler("i"));
    let hand_over = step(Change::HandOver {
        from,
        to,
        limit: 50,
    });
    let hand_over = store.parts().admin.step(&hand_over);
    assert_eq!(reads(&store, "hand over", 300, hand_over).await.count, 50);
}

async fn pages(store: &MongoStore) {
    let admin = &*store.parts().admin;
    for (what, listing) in [
        ("unfinished", Listing::Unfinished(handler("h"))),
        (
            "key",
            Listing::Key(handler("h"), OrderingKey::new("hot").unwrap()),
        ),
        ("failing", Listing::Failing(handler("h"))),
        ("dead", Listing::Dead(dead(None))),
        ("dead of a kind", Listing::Dead(dead(Some(500)))),
        ("dead in order", Listing::DeadInOrder(dead(None))),
    ] {
        let first = reads(store, what, 330, admin.page(&listing, None, 150)).await;
        let second = reads(
            store,
            what,
            65,
            admin.page(&listing, first.next.as_deref(), 20),
        )
        .await;
        let ids: HashSet<_> = first
            .items
            .iter()
            .chain(&second.items)
            .map(|one| &one.id)
            .collect();
        assert_eq!(ids.len(), 170, "{what}");
    }
    let hot: OrderingKey = OrderingKey::new("hot").unwrap();
    let after: Option<String> = admin.ids_of_key(&hot, None).await.unwrap().next;
    let ids = reads(
        store,
        "ids of a key",
        1_200,
        admin.ids_of_key(&hot, after.as_deref()),
    );
    assert_eq!(ids.await.items.len(), 100);
    // A later page also sorts the dead letters that have its cursor's microsecond, which here are all of them.
    let unannounced = Listing::Unannounced(at(0));
    reads(
        store,
        "unannounced",
        330,
        admin.page(&unannounced, None, 150),
    )
    .await;
    let next = admin
        .events(EventSearch::Newest(None), 102)
        .await
        .unwrap()
        .next;
    for search in [
        EventSearch::Newest(next.as_deref()),
        EventSearch::Prefix("fa"),
    ] {
        assert_eq!(
            reads(store, "events", 35, admin.events(search, 20))
                .await
                .items
                .len(),
            20
        );
    }
}

async fn counts(store: &MongoStore, each: u64) {
    let admin = &*store.parts().admin;
    let queue = &reads(
        store,
        "queues",
        30_020,
        admin.queues(Counting::Bounded, at(1)),
    )
    .await[0];
    assert_eq!(
        [queue.waiting, queue.later, queue.dead],
        [2, 1, 2].map(|parts| Count::up_to(parts * each, COUNTED))
    );
    for kind in [None, Some(500)] {
        reads(
            store,
            "count",
            10_001,
            admin.count_dead(&dead(kind), Counting::Bounded),
        )
        .await;
    }
    // The budgets allow for read-ahead: the server fetches a whole batch of error groups, even for a small limit.
    for (counted, limit, most) in [(20, 1_000, 62_100), (1, 1_000, 5_100), (20, 5, 1_320)] {
        let groups = reads(
            store,
            "groups",
            most,
            admin.dead_groups(None, counted, limit),
        )
        .await;
        assert_eq!(groups.len() as u64, (each + 1).min(limit as u64));
        for group in groups {
            let kind = u64::try_from(group.error_id.0).unwrap();
            let all = (each + 999 - kind) / 1_000 + if kind == 500 { each } else { 0 };
            assert_eq!(group.count, Count::up_to(all, counted), "{kind}");
        }
    }
    let id = EventId::new("hot100").unwrap();
    let located = reads(store, "locate", 3, admin.locate(&id)).await.unwrap();
    let chain = reads(store, "chain", 10_110, admin.chain(&located.deliveries[0])).await;
    assert_eq!(chain.unwrap().ahead, Count::Exact(100));
}

#[tokio::test]
async fn admin_features_add_no_commands_or_index_entries_for_healthy_deliveries() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    append(
        &*store,
        [event("a"), event("b").key("k")].map(|one| one.to(&["h", "i"])),
        at(0),
    )
    .await;
    let target = PauseTarget {
        handler: handler("i"),
        key: None,
    };
    let (actor, reason) = Default::default();
    let pause = step(Change::Pause(Pause {
        target,
        since: at(0),
        actor,
        reason,
    }));
    store.parts().admin.step(&pause).await.unwrap();
    let mut worker = Worker::open(&store, &["h", "i"], at(1)).await;
    assert_eq!(worker.drain(at(1)).await.len(), 2);
    proxy.take();
    assert!(!worker.turn(&[], 10, 1, at(2)).await.unwrap().more);
    assert_eq!(proxy.names(), ["aggregate", "update"], "a scan, a renewal");

    let validated = store
        .db()
        .run_command(doc! { "validate": "relaybus_outbox" })
        .await
        .unwrap();
    let entries = doc! {
        "_id_": 4, "age": 2, "next": 1, "next_keyed": 1, "order": 1,
        "dead": 0, "errors": 0, "dead_order": 0, "failing": 0, "unannounced": 0,
    };
    assert_eq!(validated.get_document("keysPerIndex").unwrap(), &entries);
}

#[tokio::test]
async fn the_lease_expiry_shown_for_a_remote_worker_is_based_on_the_last_renewal() {
    let place = Place::new();
    let store = place.store().await;
    let mut worker = Worker::open(&store, &["h"], at(1)).await;
    let far_and_old = doc! { "$set": { "ck": 1, "r": DateTime::from_millis(0) } };
    collection(&store, "relaybus_sessions")
        .update_one(doc! {}, far_and_old)
        .await
        .unwrap();
    let admin = &*store.parts().admin;
    let ends = async || admin.sessions(at(5_000), at(0)).await.unwrap()[0].expires_at;
    assert!(ends().await < at(0));
    worker.turn(&[], 1, 1, at(2)).await.unwrap();
    assert!((at(4_000)..=at(5_030)).contains(&ends().await));
}
