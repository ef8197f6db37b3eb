//! Admin queries: listing deliveries, error groups and search.

use relaybus::admin::{Count, Deliveries, DeliveryStatus};
use relaybus::clock::Clock;
use relaybus::event::EventType;

use super::shop::{Shop, handler, id, key, says};
use crate::kit::{crash_with_everything, pass, secs, start_time};

#[tokio::test(start_paused = true)]
async fn pagination_returns_the_deliveries_of_all_handlers() {
    let shop = Shop::new();
    shop.publish("b#held", "").await;
    crash_with_everything(&shop.store, shop.clock.now(), "b").await;
    for delivery in ["c#k:5", "a#k:1", "a#2", "a#k:3", "b#4", "c#6"] {
        pass(secs(1)).await;
        shop.publish(delivery, "").await;
    }
    assert_eq!(
        shop.list(|_| {}).await,
        ["k:1", "2", "k:3", "held", "4", "k:5", "6"]
    );
    assert_eq!(
        shop.list(|query| query.key = Some(key("k"))).await,
        ["k:1", "k:3", "k:5"]
    );
    assert_eq!(
        shop.list(|query| query.handler = Some(handler("c"))).await,
        ["k:5", "6"]
    );
    assert_eq!(
        shop.list(|query| query.status = Some(DeliveryStatus::Processing))
            .await,
        ["held"]
    );
    let times = [4, 5].map(|second| Some(start_time().after(secs(second))));
    assert_eq!(
        shop.list(|query| [query.since, query.until] = times).await,
        ["k:3", "4"]
    );
    for text in ["nonsense", "a#nonsense"] {
        let mut query = Deliveries::default();
        query.after = Some(text.to_owned());
        assert_eq!(
            shop.admin.deliveries(&query, 3).await.unwrap_err().code(),
            "RELAYBUS_CONFIGURATION"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_unindexed_filter_limits_its_scan_and_continues_on_the_next_page() {
    let shop = Shop::new();
    shop.publish_many("h#e", 2_100, "").await;
    let odd = EventType::from_static("odd.v1");
    shop.publish_with("h#odd", "{}", |event| {
        event.envelope.event_type = odd.clone()
    })
    .await;
    let mut query = Deliveries::default();
    query.event_type = Some(odd);
    let first = shop.admin.deliveries(&query, 500).await.unwrap();
    assert_eq!(first.items, []);
    query.after = first.next;
    assert_eq!(
        shop.admin.deliveries(&query, 500).await.unwrap().items[0].id,
        id("h#odd")
    );
}

#[tokio::test(start_paused = true)]
async fn error_groups_are_counted_and_paginated() {
    let shop = Shop::new();
    for (word, count) in [("few", 2), ("most", 40), ("many", 25), ("one", 1)] {
        for n in 0..count {
            shop.publish(
                &format!("h#{word}{n}"),
                &format!("dies {word} of order {n}"),
            )
            .await;
        }
        shop.drain("h").await;
        pass(secs(1)).await;
    }
    for (places, right) in [
        (0..3, vec![40, 25, 2]),
        (3..6, vec![1]),
        (9..usize::MAX, vec![]),
    ] {
        let errors = shop.admin.errors(None, places).await.unwrap();
        let counts: Vec<_> = errors
            .kinds
            .iter()
            .map(|kind| kind.count.number())
            .collect();
        assert_eq!((counts, errors.total), (right, Count::Exact(4)));
    }
    says(
        &shop.needs().await[0].detail,
        "4 error groups; 40 failed with “most of order <number>”",
    );
}

#[tokio::test(start_paused = true)]
async fn a_search_finds_an_event_by_any_of_its_ids_or_by_payload_text() {
    let shop = Shop::new();
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    shop.publish_with(
        "crm.sync#customer:0123456",
        r#"{"note":"say \"hi\" to C:\\Zoë"}"#,
        |event| {
            let envelope = &mut event.envelope;
            envelope.correlation_id = "checkout".into();
            envelope.headers = envelope
                .headers
                .with([("traceparent", format!("00-{trace}-00f067aa0ba902b7-01"))])
                .unwrap();
        },
    )
    .await;
    shop.publish_many("h#e", 250, "hay").await;
    let find = async |text| shop.admin.find(text, None).await.unwrap();
    for text in [
        "customer:01",
        "crm.sync#customer:0123456",
        "checkout",
        trace,
        "Zoë",
        r#"say "hi" to C:\Z"#,
    ] {
        assert_eq!(find(text).await.events.len(), 1, "{text}");
    }
    assert_eq!(find("crm").await.handlers, [handler("crm.sync")]);
    assert_eq!(find("customer").await.deliveries.len(), 1);
    for text in ["", "\0", "#", "needle"] {
        assert_eq!(find(text).await.events, []);
    }
    let mut found = find("hay").await;
    let mut count = found.events.len();
    assert!(count < 250);
    while let Some(after) = found.next {
        found = shop.admin.find("hay", Some(&after)).await.unwrap();
        count += found.events.len();
    }
    assert_eq!(count, 250);
}

#[tokio::test(start_paused = true)]
async fn only_uuid_event_ids_can_be_looked_up_by_prefix() {
    let shop = Shop::new();
    let made = ["h#0193d2b9-1c40", "h#0193d2b9-7b1e", "i#0193d2b9-7b1f"]
        .map(|stem| format!("{stem}-7000-8000-000000000000"));
    for delivery in &made {
        shop.publish(delivery, "").await;
    }
    let resolve = async |text| shop.admin.resolve(text).await;
    assert_eq!(resolve("h#0193d2b9-7").await.unwrap(), id(&made[1]));
    says(
        &resolve("h#0193d2b9").await.unwrap_err().to_string(),
        "several events",
    );
    // Custom ids must match exactly: an action on the missing `invoice-12` must not affect
    // `invoice-123`.
    shop.publish("h#invoice-123", "").await;
    assert_eq!(resolve("h#invoice-12").await.unwrap(), id("h#invoice-12"));
}

#[tokio::test(start_paused = true)]
async fn a_search_lists_an_exact_key_before_newer_events_that_only_contain_it() {
    let shop = Shop::new();
    shop.publish_many("h#c-17:", 3, "").await;
    pass(secs(1)).await;
    shop.publish_many("h#other-", 450, "customer c-170").await;
    shop.drain("h").await;
    let mut found = shop.admin.find("c-17", None).await.unwrap();
    let first: Vec<&str> = found.events[..3]
        .iter()
        .map(|one| one.id.as_str())
        .collect();
    assert_eq!(first, ["c-17:0002", "c-17:0001", "c-17:0000"]);
    while let Some(after) = found.next.clone() {
        found.append(shop.admin.find("c-17", Some(&after)).await.unwrap());
    }
    assert_eq!((found.events.len(), found.searched), (453, 453));
}

#[tokio::test(start_paused = true)]
async fn a_search_matches_a_large_payload_but_does_not_return_it() {
    let shop = Shop::new();
    shop.publish("h#large", &"hay".repeat(30_000)).await;
    let found = shop.admin.find("hay", None).await.unwrap();
    assert!(found.events[0].payload.is_none() && found.events[0].payload_bytes > 90_000);
}
