//! `Admin::needs`: which situations are reported as problems that need an operator.

use relaybus::admin::{Action, Count, NeedKind};
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::store::operate::{Existing, Report, ReportKind};
use relaybus::{Envelope, Error, Event, Handler};

use super::shop::{Shop, dead_of, id, says, started, target};
use crate::kit::{pass, secs};

async fn kinds(shop: &Shop) -> Vec<NeedKind> {
    shop.needs().await.iter().map(|need| need.kind).collect()
}

#[tokio::test(start_paused = true)]
async fn delays_and_a_few_retries_are_not_reported_as_problems() {
    let shop = Shop::new();
    assert_eq!(shop.needs().await, []);
    let _worker = shop.worker("h").await;
    shop.publish_many("h#fine", 20, "").await;
    shop.publish_many("h#retry", 12, "fails no").await;
    shop.publish("h#k:alone", "fails no").await;
    shop.publish_with("h#later", "{}", |event| event.due_at = Timestamp::MAX)
        .await;
    for _ in 0..20 {
        pass(secs(20)).await;
        assert_eq!(shop.needs().await, []);
    }
    says(
        &shop.admin.overview().await.unwrap().all_clear(),
        "13 deliveries are waiting for a retry",
    );
}

#[tokio::test(start_paused = true)]
async fn pending_retries_are_still_reported_as_a_problem_minutes_after_the_last_failure() {
    let shop = Shop::new();
    let _worker = shop.worker("h").await;
    shop.publish_many("h#e", 7, "fails down").await;
    pass(secs(400)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Failing]);
    shop.publish_many("h#more", 100, "fails down").await;
    pass(secs(200)).await;
    shop.publish_many("h#fine", 1, "").await;
    pass(secs(15)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Retrying]);
    shop.mend();
    shop.act(shop.needs().await.remove(0).remedy.unwrap()).await;
    shop.handled.until(108).await;
    pass(secs(15)).await;
    assert_eq!(kinds(&shop).await, []);
}

#[tokio::test(start_paused = true)]
async fn problems_are_sorted_by_severity_and_their_remedies_resolve_them() {
    let shop = Shop::new();
    shop.act(Action::Pause(target("daily", None))).await;
    let names = ["billing", "crm", "daily", "search.index"];
    let _worker = started(
        names
            .iter()
            .fold(shop.bus().version("2.14.0"), |bus, name| {
                bus.handler(shop.handler(name))
            }),
    )
    .await;
    pass(secs(120)).await;
    shop.publish_many("billing#b", 3, "dies tax service answered 503")
        .await;
    shop.publish_many("crm#k:", 4, "fails locked").await;
    shop.publish_many("search.reindex#s", 2, "").await;
    shop.publish("daily#d", "").await;
    pass(secs(430)).await;
    let mut overview = shop.admin.overview().await.unwrap();
    // Ignore reports of missed events. They arise because the fixture delivers each event to only
    // one of the handlers of its type.
    overview
        .needs
        .retain(|need| need.kind != relaybus::admin::NeedKind::Missed);
    let totals = &overview.totals;
    assert_eq!(
        [totals.waiting, totals.later, totals.dead],
        [6, 1, 3].map(Count::Exact)
    );
    let states: Vec<_> = overview
        .handlers
        .iter()
        .map(|one| one.state.as_str())
        .collect();
    assert_eq!(
        states,
        ["key blocked", "no worker", "paused", "running", "running"]
    );
    let right = [
        (
            "relaybus dead billing",
            "answered 503”. The first was dead-lettered 2 min after version 2.14.0 started. The last was dead-lettered 7 min",
        ),
        (
            "relaybus handlers search.reindex",
            "2 deliveries are waiting, the oldest for 7 min",
        ),
        (
            "relaybus explain crm#k:0000",
            "3 events are waiting behind a delivery that has failed 1 of 5 allowed attempts",
        ),
        (
            "relaybus resume daily",
            "Paused by maria at 00:00:00: “on call”. 1 delivery is waiting",
        ),
    ];
    assert_eq!(overview.needs.len(), right.len(), "{:?}", overview.needs);
    shop.mend();
    for (need, (command, detail)) in overview.needs.into_iter().zip(right) {
        assert_eq!(need.command, command);
        says(&need.detail, detail);
        shop.act(need.remedy.unwrap()).await;
    }
    shop.handled.until(10).await;
    let left = shop.needs().await;
    assert!(
        left.iter()
            .all(|need| need.kind == relaybus::admin::NeedKind::Missed),
        "{left:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_handler_is_reported_as_failing_while_most_attempts_fail() {
    let shop = Shop::new();
    let _worker = shop.worker("h").await;
    shop.publish_many("h#e", 12, "fails down").await;
    pass(secs(15)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Failing]);
    assert_eq!(
        shop.needs().await[0].remedy,
        Some(Action::Pause(target("h", None)))
    );
    shop.publish_many("h#fine", 12, "").await;
    pass(secs(15)).await;
    assert_eq!(kinds(&shop).await, []);
}

#[tokio::test(start_paused = true)]
async fn the_suggested_remedies_stop_a_hung_attempt() {
    let shop = Shop::new();
    shop.publish("h#k:0", "takes 4000").await;
    shop.publish_many("h#k:1", 2, "").await;
    let _worker = shop.worker("h").await;
    pass(secs(290)).await;
    assert_eq!(kinds(&shop).await, []);
    pass(secs(20)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Overdue]);
    assert_eq!(shop.needs().await[0].delivery, Some(id("h#k:0")));
    for limit in [1, 10] {
        let page = shop.admin.held_keys(None, None, limit).await.unwrap();
        assert_eq!(
            (page.items.len(), page.items[0].behind),
            (1, Count::Exact(2))
        );
        if let Some(next) = &page.next {
            assert_eq!(
                shop.admin
                    .held_keys(None, Some(next), 1)
                    .await
                    .unwrap()
                    .items,
                []
            );
        }
    }
    let steps: Vec<Action> = shop.explain("h#k:10000").await.remedies;
    assert_eq!(
        Vec::from_iter(steps.iter().map(Action::verb)),
        ["Pause", "End session", "Give up", "Resume"]
    );
    for step in steps {
        assert_eq!(shop.act(step).await.count, 1);
    }
    shop.handled.until(2).await;
    pass(secs(15)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Dead]);
    assert_eq!(shop.dead().await, ["k:0"]);
}

#[tokio::test(start_paused = true)]
async fn the_report_of_a_starved_handler_names_the_handler_that_holds_the_slots() {
    let shop = Shop::new();
    shop.publish_many("slow#e", 12, "takes 4000").await;
    let _worker = started(
        shop.bus()
            .handler(shop.handler("slow"))
            .handler(shop.handler("quick")),
    )
    .await;
    shop.publish("quick#q", "").await;
    pass(secs(310)).await;
    says(
        &shop.explain("quick#q").await.sentence,
        "slow holds 10 of them. If its long calls pile up, limit it with `concurrency`",
    );
    assert!(!shop.explain("slow#e0011").await.sentence.contains("holds"));
    assert!(!kinds(&shop).await.contains(&NeedKind::Behind));
}

#[tokio::test(start_paused = true)]
async fn an_explanation_mentions_slot_sharing_only_while_the_handler_cannot_use_all_slots() {
    let shop = Shop::new();
    let bus = shop.bus().handler(shop.handler("slow"));
    let _worker = started(bus.handler(shop.handler("quick"))).await;
    shop.publish("quick#q", "").await;
    pass(secs(1)).await;
    shop.publish_many("slow#e", 12, "takes 4000").await;
    pass(secs(20)).await;
    let sentence = shop.explain("slow#e0011").await.sentence;
    says(&sentence, "are taken (9)");
    says(&sentence, "only a share of the 10 slots");
    pass(secs(30)).await;
    let sentence = shop.explain("slow#e0011").await.sentence;
    says(&sentence, "are taken (10)");
    assert!(!sentence.contains("share"), "{sentence}");
}

#[tokio::test(start_paused = true)]
async fn the_handlers_of_a_stopped_service_are_not_reported_as_removed() {
    let shop = Shop::new();
    let billing = started(
        shop.bus()
            .source("billing")
            .handler(shop.handler("mail.send")),
    )
    .await;
    billing.stop().await.unwrap();
    let _other = started(
        shop.bus()
            .source("crm")
            .handler(shop.handler("mail.sender")),
    )
    .await;
    shop.publish("mail.send#e", "").await;
    let need = shop.needs().await.remove(0);
    assert_eq!(
        (&*need.command, need.remedy),
        ("relaybus handlers mail.send", None)
    );
    says(&need.detail, "No worker of billing is running");
    // Give `mail.sender` the event too, so that the overview does not assume that the stopped
    // handler was renamed to `mail.sender`.
    shop.publish("mail.sender#e", "").await;
    let need = shop.needs().await.remove(0);
    assert_eq!(
        (&*need.headline, need.remedy),
        ("No worker of billing is running", None)
    );
    assert!(!need.detail.contains("unsubscribe"), "{}", need.detail);
}

#[tokio::test(start_paused = true)]
async fn a_blocked_key_is_reported_even_among_many_other_failing_deliveries() {
    let shop = Shop::new();
    for n in 0..40 {
        shop.publish(&format!("h#k{n}:0"), "fails no").await;
    }
    shop.drain("h").await;
    // Retry one delivery until it is no longer among the ten that are due next.
    let last = shop.list(|_| {}).await.remove(0);
    while shop.list(|_| {}).await[..10].contains(&last) {
        shop.act(Action::RunNow {
            delivery: id(&format!("h#{last}")),
        })
        .await;
        shop.drain("h").await;
    }
    pass(secs(5)).await;
    shop.publish(&format!("h#{last}1"), "").await;
    let _worker = shop.worker("h").await;
    pass(secs(310)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Failing, NeedKind::HeldUp]);
    assert_eq!(
        shop.needs().await[1].delivery,
        Some(id(&format!("h#{last}")))
    );
}

#[tokio::test(start_paused = true)]
async fn reassigning_a_delivery_is_not_suggested_if_the_other_handler_also_received_the_event() {
    let shop = Shop::new();
    shop.publish("mail.confirm#e", "").await;
    shop.publish("mail.confirmed#e", "").await;
    let _worker = shop.worker("mail.confirmed").await;
    assert_eq!(kinds(&shop).await, [NeedKind::NoWorker]);
    assert_eq!(shop.needs().await[0].remedy, None);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_dead_letters_its_backlog_is_reported_as_failing() {
    let shop = Shop::new();
    let _worker = shop.worker("h").await;
    shop.publish_many("h#e", 12, "dies no").await;
    shop.publish("h#waits", "fails no").await;
    pass(secs(15)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Failing, NeedKind::Dead]);
}

#[derive(Event, Clone, serde::Serialize, serde::Deserialize)]
#[event("mail.v1", tenant = tenant)]
struct Mail {
    tenant: String,
}

#[tokio::test(start_paused = true)]
async fn a_rate_limited_tenant_does_not_hide_the_backlog_of_another() {
    let mails = |tenant: &str, count: usize| {
        vec![
            Mail {
                tenant: tenant.to_owned()
            };
            count
        ]
    };
    // The overview reads only a sample of the deliveries, and 150 exceeds the sample size.
    for limited in [3, 150] {
        let shop = Shop::new();
        let send = Handler::new("h", |mail: Envelope<Mail>, _| async move {
            if mail.payload.tenant == "limited" {
                return Err(Error::tenant_rate_limited(secs(3_600)));
            }
            pass(secs(20)).await;
            Ok(())
        });
        let bus = started(shop.bus().handler(send.concurrency(1))).await;
        bus.publish_all_detached(mails("limited", limited))
            .await
            .unwrap();
        pass(secs(310)).await;
        assert_eq!(kinds(&shop).await, []);
        bus.publish_all_detached(mails("other", 20)).await.unwrap();
        pass(secs(310)).await;
        assert_eq!(kinds(&shop).await, [NeedKind::Behind]);
        pass(secs(120)).await;
        assert_eq!(kinds(&shop).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_key_does_not_hide_the_backlog_of_other_keys() {
    let shop = Shop::new();
    shop.publish("h#k:0", "").await;
    shop.act(Action::Pause(target("h", Some("k")))).await;
    let _worker = started(shop.bus().handler(shop.handler("h").concurrency(1))).await;
    pass(secs(310)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Paused]);
    shop.publish_many("h#e", 20, "takes 20").await;
    pass(secs(310)).await;
    assert_eq!(kinds(&shop).await, [NeedKind::Behind, NeedKind::Paused]);
}

/// Leaves the report of a worker that started now and never shut down.
async fn leave_a_crashed_worker(shop: &Shop, number: u32) {
    let now: Timestamp = shop.admin.now().await.unwrap();
    let body = serde_json::json!({ "id": format!("shop-{number}"), "service": "shop", "startedAt": now, "seenAt": now, "handlers": { "h": {} } });
    let report = Report {
        kind: ReportKind::Worker,
        at: now,
        name: number.to_string(),
        body: body.to_string(),
    };
    let store = &*shop.store.parts().admin;
    store
        .put_reports(&[report], Existing::Replace)
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_crash_loop_is_reported_only_if_workers_crash_one_after_another() {
    let shop = Shop::new();
    shop.publish("h#e", "").await;
    for number in 0..5 {
        leave_a_crashed_worker(&shop, number).await;
    }
    for (number, kind) in [(5, NeedKind::NoWorker), (6, NeedKind::Crashing)] {
        pass(secs(20)).await;
        leave_a_crashed_worker(&shop, number).await;
        assert_eq!(kinds(&shop).await, [kind]);
    }
    says(&shop.needs().await, "No delivery stands out");
    let _worker = shop.worker("h").await;
    assert_eq!(kinds(&shop).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_waits_for_a_spread_requeue_is_blocked_and_not_behind() {
    let shop = Shop::new();
    shop.publish_many("h#k:dead", 2, "dies closed").await;
    shop.drain("h").await;
    shop.mend();
    shop.act(Action::requeue(dead_of("h")).spread(secs(3_600)))
        .await;
    shop.publish_many("h#k:new", 381, "").await;
    let _worker = shop.worker("h").await;
    pass(secs(400)).await;
    let needs = shop.needs().await;
    assert_eq!(needs.len(), 1, "{needs:?}");
    assert_eq!(needs[0].headline, "Key k is blocked in h");
    says(&needs[0].detail, "381 events are waiting");
    says(&needs[0].detail, "its requeue was spread");
}
