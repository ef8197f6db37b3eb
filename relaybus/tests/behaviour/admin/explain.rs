//! `Admin::explain`: every reason for a delivery's state, and that the suggested remedy works.

use relaybus::admin::{Action, Count, Why};
use relaybus::clock::Clock;

use super::shop::{Shop, dead_of, id, says, started, target};
use crate::kit::{Fault, Probe, builder, crash_with_everything, pass, secs};

/// Asserts that the explanation contains `words`, and runs its first remedy.
async fn remedy(shop: &Shop, delivery: &str, words: &str) {
    let mut found = shop.explain(delivery).await;
    says(&found.sentence, words);
    assert_eq!(shop.act(found.remedies.remove(0)).await.count, 1);
    pass(secs(3)).await;
}

#[tokio::test(start_paused = true)]
async fn following_the_suggested_remedies_completes_a_delivery() {
    let shop = Shop::new();
    assert_eq!(shop.explain("search.reindex#e").await.why, Why::Unknown);
    shop.publish("other#e", "fails index is locked").await;
    let _worker = shop.worker("search.index").await;
    shop.act(Action::Pause(target("search.index", None))).await;
    assert_eq!(
        shop.explain("other#e").await.why,
        Why::NoWorker { similar: None }
    );
    remedy(&shop, "search.reindex#e", "stored for other handlers").await;
    remedy(
        &shop,
        "search.reindex#e",
        "may have been renamed to search.index",
    )
    .await;
    says(
        &shop.explain("search.reindex#e").await.sentence,
        "handed over to another handler",
    );
    remedy(
        &shop,
        "search.index#e",
        "paused by maria at 00:00:01: on call",
    )
    .await;
    remedy(&shop, "search.index#e", "failed 1 of 5 allowed attempts").await;
    let mut found = shop.explain("search.index#e").await;
    assert_eq!(found.delivery.unwrap().failures.len(), 2);
    assert_eq!(found.others[0].id, id("other#e"));
    shop.act(found.remedies.remove(1)).await;
    says(
        &shop.admin.errors(None, 0..1).await.unwrap().kinds[0].pattern,
        "index is locked",
    );
    shop.mend();
    remedy(
        &shop,
        "search.index#e",
        "dead-lettered at 00:00:13 after 2 attempts",
    )
    .await;
    assert_eq!(shop.explain("search.index#e").await.why, Why::Done);
    assert_eq!(shop.handled.all(), ["e"]);
}

#[tokio::test(start_paused = true)]
async fn the_explanation_of_a_blocked_delivery_describes_the_blocking_delivery() {
    let shop = Shop::new();
    shop.publish("h#k:first", "fails locked").await;
    shop.publish_many("h#k:", 4, "").await;
    let _worker = shop.worker("h").await;
    let (of_first, mut found) = (
        shop.explain("h#k:first").await,
        shop.explain("h#k:0001").await,
    );
    let (first, because) = (Box::new(of_first.delivery.unwrap()), Box::new(of_first.why));
    assert_eq!(
        found.why,
        Why::Behind {
            first,
            because,
            ahead: Count::Exact(2),
            behind: Count::Exact(2)
        }
    );
    assert_eq!(found.remedies, of_first.remedies);
    let plan = shop.plan(found.remedies.remove(1)).await;
    says(
        &plan.warnings,
        "4 later events with the same key will run without waiting for it",
    );
    shop.confirm(&plan).await;
    shop.handled.until(4).await;
    assert_eq!(shop.dead().await, ["k:first"]);
}

#[tokio::test(start_paused = true)]
async fn the_explanation_of_a_waiting_delivery_says_when_all_slots_are_busy() {
    let shop = Shop::new();
    shop.publish_many("h#e", 5, "takes 900").await;
    let _worker = started(shop.bus().handler(shop.handler("h").concurrency(2))).await;
    pass(secs(70)).await;
    assert_eq!(
        shop.explain("h#e0004").await.why,
        Why::Busy {
            slots: 2,
            ahead: Count::Exact(2)
        }
    );
    let mut found = shop.explain("h#e0000").await;
    says(
        &shop.plan(found.remedies.remove(0)).await.warnings,
        "The lease has not expired",
    );
    shop.mend();
    remedy(&shop, "h#e0000", "since 00:00:00").await;
    pass(secs(60)).await;
    assert_eq!(shop.handled.count(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_crashed_worker_is_detected_when_its_lease_expires() {
    let shop = Shop::new();
    shop.publish("h#held", "").await;
    crash_with_everything(&shop.store, shop.clock.now(), "h").await;
    shop.publish("h#due", "").await;
    shop.publish_with("h#later", "{}", |event| {
        event.due_at = event.due_at.after(secs(90))
    })
    .await;
    assert_eq!(
        shop.explain("h#due").await.why,
        Why::Next { is_late: false }
    );
    says(
        &shop.explain("h#held").await.sentence,
        "Attempt 1 is running on worker doomed, leased until 00:00:30",
    );
    says(
        &shop.explain("h#later").await.sentence,
        "due at 00:01:30, in 1 min 30 s",
    );
    pass(secs(30)).await;
    assert_eq!(
        shop.explain("h#due").await.why,
        Why::NoWorker { similar: None }
    );
    remedy(&shop, "h#held", "lease of worker doomed has expired").await;
    assert_eq!(shop.explain("h#held").await.delivery.unwrap().attempts, 1);
}

#[tokio::test(start_paused = true)]
async fn a_due_delivery_that_an_idle_worker_does_not_claim_is_reported_as_late() {
    let shop = Shop::new();
    let probe = Probe::new(shop.store.clone());
    let bus = builder(probe.clone())
        .handler(shop.handler("h"))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    pass(secs(1)).await;
    probe.always("turn", Fault::Hang);
    shop.publish("h#e", "").await;
    assert_eq!(shop.explain("h#e").await.why, Why::Next { is_late: false });
    pass(secs(5)).await;
    assert_eq!(shop.explain("h#e").await.why, Why::Next { is_late: true });
}

#[tokio::test(start_paused = true)]
async fn a_large_discard_shows_only_its_own_deliveries_as_removed() {
    let shop = Shop::new();
    shop.publish("h#handled", "").await;
    shop.publish_many("h#dead", 501, "dies closed").await;
    shop.drain("h").await;
    let selection = dead_of("h");
    shop.act(Action::Discard { selection }).await;
    for delivery in ["h#dead0000", "h#dead0500"] {
        assert_eq!(shop.explain(delivery).await.why, Why::Removed);
    }
    assert_eq!(shop.explain("h#handled").await.why, Why::Done);
}
