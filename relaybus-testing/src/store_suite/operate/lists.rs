//! Contract tests for the admin queries that list deliveries and that group dead letters by error.

use relaybus::clock::Timestamp;
use relaybus::store::DeliveryStatus::Dead;
use relaybus::store::operate::{Count, Counting, DeadGroup, DeadRange, Listing};

use super::desk::{all_dead, dies_of, discard, give_up, key, keyed, kind, names, sorted};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, again, at, dead_lettered, event, handler};

/// Checks three admin queries that list a handler's unfinished deliveries. The first lists all of them, sorted by due
/// time. The second lists the deliveries of one ordering key, in event order. The third lists failed deliveries that
/// block an ordering key.
pub async fn the_unfinished_are_listed_in_their_orders<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled("h", keyed(["k0"]), dead_lettered(), at(0))
        .await;
    for (id, due) in [("k1", 70), ("j1", 50), ("m1", 60)] {
        rig.settled("h", keyed([id]), again(at(due)), at(1)).await;
    }
    rig.settled("h", [event("fails")], again(at(55)), at(1))
        .await;
    rig.append([event("held")], at(2)).await;
    let mut worker = rig.worker(&["h"], at(2)).await;
    worker.claim_event("held", at(2)).await;
    rig.append(
        [
            event("k2").key("k").due(at(80)),
            event("later").due(at(65)),
            event("other").key("k").to(&["i"]),
        ],
        at(3),
    )
    .await;
    rig.append(keyed(["k3", "k4", "k5", "n1"]), at(3)).await;
    rig.append([event("free").key("k").unordered()], at(4))
        .await;

    let all = rig.list(Listing::Unfinished(handler("h"))).await;
    let behind = ["k2", "k3", "k4", "k5"];
    let (followers, heads): (Vec<_>, Vec<_>) =
        names(&all).into_iter().partition(|id| behind.contains(id));
    assert_eq!(
        heads,
        ["held", "n1", "free", "j1", "fails", "m1", "later", "k1"]
    );
    assert_eq!(sorted(followers), behind);
    for own in &all {
        assert_eq!(*own, rig.seen("h", own.id.event_id().as_str()).await);
    }
    let of_key = rig.list(Listing::Key(handler("h"), key("k"))).await;
    assert_eq!(names(&of_key), ["k1", "k2", "k3", "k4", "k5"]);
    let failing = rig.list(Listing::Failing(handler("h"))).await;
    assert_eq!(names(&failing), ["j1", "m1", "k1"]);
    rig.close().await;
}

/// Checks that dead letters are grouped by handler and error fingerprint (a value that similar errors share), and can
/// be counted and listed by group and time range.
pub async fn dead_letters_are_grouped_by_their_kind<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    for (second, id) in (1..).zip(["a1", "b2", "a3", "b4", "a5"]) {
        let message = format!("{} failed for order {second}", &id[..1]);
        rig.settled("h", [event(id)], dies_of(&message), at(second))
            .await;
    }
    rig.settled("i", keyed(["k6"]), dies_of("no"), at(6)).await;
    rig.settled("h", [event("lives")], again(at(90)), at(7))
        .await;
    let [a, b] = ["a failed for order 0", "b failed for order 0"].map(|message| kind("h", message));
    let group = |name, error_id, count, first, last| DeadGroup {
        handler: handler(name),
        error_id,
        count,
        first_at: at(first),
        last_at: at(last),
    };
    let groups = async |name: Option<&str>, counted, limit| {
        let name = name.map(handler);
        let mut found = rig
            .admin()
            .dead_groups(name.as_ref(), counted, limit)
            .await
            .unwrap();
        found.sort_by_key(|own| own.first_at);
        found
    };
    let right = [
        group("h", a, Count::Exact(3), 1, 5),
        group("h", b, Count::Exact(2), 2, 4),
        group("i", kind("i", "no"), Count::Exact(1), 6, 6),
    ];
    assert_eq!(groups(None, 4, 10).await, right);
    assert_eq!(groups(Some("h"), 4, 10).await, right[..2]);
    assert_eq!(groups(None, 4, 2).await.len(), 2);
    assert_eq!(
        groups(None, 2, 10).await[0],
        group("h", a, Count::AtLeast(2), 1, 5)
    );
    for (error_id, died, of_a, of_b) in [
        (
            None,
            all_dead("h").died,
            vec!["a5", "a3", "a1"],
            vec!["b4", "b2"],
        ),
        (None, at(2)..=at(4), vec!["a3"], vec!["b4", "b2"]),
        (Some(a), at(1)..=at(3), vec!["a3", "a1"], vec![]),
        (Some(b), at(5)..=Timestamp::MAX, vec![], vec![]),
        (None, at(4)..=at(2), vec![], vec![]),
    ] {
        let range = DeadRange {
            handler: handler("h"),
            error_id,
            died,
        };
        let listed = rig.list(Listing::Dead(range.clone())).await;
        let either = [[&of_a[..], &of_b].concat(), [of_b, of_a].concat()];
        assert!(either.contains(&names(&listed)), "{range:?}: {listed:?}");
        for counting in [Counting::Bounded, Counting::Exact] {
            let count = rig.admin().count_dead(&range, counting).await.unwrap();
            assert_eq!(count, Count::Exact(listed.len() as u64), "{range:?}");
        }
        let in_order = rig.list(Listing::DeadInOrder(range)).await;
        assert_eq!(sorted(names(&in_order)), sorted(names(&listed)));
    }
    rig.close().await;
}

/// Checks that pagination returns each delivery once even if all timestamps are equal, and continues even if the last
/// row of a page was deleted. An invalid cursor is rejected, and the list for an unknown handler is empty.
pub async fn a_page_goes_on_where_the_last_one_ended<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let all = ["k1", "k2", "k3", "k4", "k5", "k6", "k7"];
    rig.settled("h", keyed(all), dead_lettered(), at(0)).await;
    let plain = ["p1", "p2", "p3", "p4", "p5"];
    rig.settled("h", plain.map(event), dead_lettered(), at(0))
        .await;
    rig.settled(
        "h",
        keyed(["a1", "b1", "c1", "d1", "e1"]),
        again(at(90)),
        at(1),
    )
    .await;
    rig.append(keyed(["w1", "w2", "w3", "w4", "w5"]), at(2))
        .await;
    rig.append(["u1", "u2", "u3"].map(event), at(2)).await;
    let listings = |name| {
        [
            Listing::Dead(all_dead(name)),
            Listing::DeadInOrder(all_dead(name)),
            Listing::Failing(handler(name)),
            Listing::Key(handler(name), key("w")),
        ]
    };
    let unfinished = rig.list(Listing::Unfinished(handler("h"))).await;
    assert_eq!(
        sorted(names(&unfinished)).join(" "),
        "a1 b1 c1 d1 e1 u1 u2 u3 w1 w2 w3 w4 w5"
    );
    for (listing, least) in listings("h").iter().zip([12, 10, 5, 5]) {
        let whole = rig.list(listing.clone()).await;
        assert!(whole.len() >= least, "{listing:?}: {:?}", names(&whole));
        let mut page = rig.admin().page(listing, None, 2).await.unwrap();
        for own in &page.items {
            let change = if own.status == Dead {
                discard(own)
            } else {
                give_up(own)
            };
            assert_eq!(rig.change(change, at(3)).await, 1, "{own:?}");
        }
        page.items.extend(rig.list_behind(listing, page.next).await);
        assert_eq!(names(&page.items), names(&whole), "{listing:?}");
        for text in ["nonsense", "'; --\0😀", &"9".repeat(41)] {
            let refused = rig
                .admin()
                .page(listing, Some(text), 2)
                .await
                .expect_err(text);
            assert_eq!(refused.code(), "RELAYBUS_CONFIGURATION", "{refused}");
        }
    }
    for listing in listings("x")
        .into_iter()
        .chain([Listing::Unfinished(handler("x"))])
    {
        assert_eq!(rig.list(listing).await, []);
    }
    let (admin, range) = (rig.admin(), all_dead("x"));
    assert_eq!(
        admin.dead_groups(Some(&range.handler), 5, 5).await.unwrap(),
        []
    );
    assert_eq!(
        admin.count_dead(&range, Counting::Exact).await.unwrap(),
        Count::Exact(0)
    );
    rig.close().await;
}
