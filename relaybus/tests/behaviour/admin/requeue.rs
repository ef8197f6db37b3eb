//! Bulk actions on dead letters: selection, rate and order, and repeated or interrupted actions.

use relaybus::admin::{Action, Actor, Admin, Count, DeadLetters, Level, NeedKind};
use relaybus::clock::Timestamp;
use relaybus::event::EventType;
use relaybus::store::{Intercepted, Interceptor, Outbox};

use super::shop::{Shop, dead_of, id, key, maria, says};
use crate::kit::{ms, pass, secs, start_time};

/// Makes `server_time` take one second, which delays each step of an action.
struct Slow;

impl Interceptor for Slow {
    async fn server_time(&self, _: &dyn Outbox) -> relaybus::Result<Option<Timestamp>> {
        pass(secs(1)).await;
        Ok(None)
    }
}

pub(super) fn slow(shop: &Shop) -> Admin {
    Admin::over(Intercepted::new(shop.store.clone(), Slow)).clock(shop.clock)
}

async fn due_at(shop: &Shop, delivery: &str) -> Timestamp {
    shop.explain(delivery).await.delivery.unwrap().due_at
}

#[tokio::test(start_paused = true)]
async fn an_action_affects_only_deliveries_that_were_dead_when_it_was_planned() {
    let shop = Shop::new();
    shop.publish_many("h#d", 3, "dies no").await;
    shop.drain("h").await;
    let selection = dead_of("h").until(Timestamp::MAX);
    let plan = shop.plan(Action::Discard { selection }).await;
    assert_eq!(plan.count, Some(Count::Exact(3)));
    assert_eq!(shop.admin.actions(None, 5).await.unwrap(), []);
    pass(secs(1)).await;
    shop.act(Action::requeue(DeadLetters::one(&id("h#d0000"))))
        .await;
    shop.publish("h#unseen", "dies no").await;
    shop.drain("h").await;
    assert_eq!(
        shop.confirm(&plan).await.outcome,
        "2 discarded; 1 of the planned deliveries had changed meanwhile"
    );
    assert_eq!(shop.dead().await, ["d0000", "unseen"]);
}

#[tokio::test(start_paused = true)]
async fn each_filter_narrows_a_dead_letter_selection() {
    let shop = Shop::new();
    shop.publish_many("h#crowd", 600, "dies crowd").await;
    shop.drain("h").await;
    pass(secs(5)).await;
    shop.publish_many("h#k:", 2, "dies rare").await;
    shop.publish("h#j:0", "dies rare").await;
    shop.publish_with("h#odd", "{}", |event| {
        event.envelope.event_type = EventType::from_static("odd.v1")
    })
    .await;
    shop.drain("h").await;
    let rare = shop
        .explain("h#j:0")
        .await
        .delivery
        .unwrap()
        .error_id
        .unwrap();
    let [mut of_key, mut of_type, mut young] = ["h"; 3].map(dead_of);
    of_key.key = Some(key("k"));
    of_type.event_type = Some(EventType::from_static("odd.v1"));
    young.since = Some(start_time().after(secs(5)));
    let other_kind = DeadLetters::one(&id("h#odd")).error(rare);
    for (selection, count) in [
        (of_key, 2),
        (of_type, 1),
        (young, 4),
        (dead_of("h").error(rare), 3),
        (other_kind, 0),
        (dead_of("i"), 0),
    ] {
        let plan = shop.plan(Action::requeue(selection)).await;
        assert_eq!(plan.count, Some(Count::Exact(count)), "{plan:?}");
        assert_eq!(shop.confirm(&plan).await.count, count, "{plan:?}");
        shop.drain("h").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_requeue_of_the_first_ten_dead_letters_runs_once_even_if_resubmitted() {
    let shop = Shop::new();
    shop.publish_many("h#k:", 30, "dies no").await;
    shop.drain("h").await;
    let plan = shop.plan(Action::requeue(dead_of("h")).first(10)).await;
    assert_eq!(plan.summary, "The first 10 of 30 dead letters of h");
    says(&plan.warnings, "No worker runs h");
    let done = shop.confirm(&plan).await;
    assert_eq!(shop.confirm(&plan).await, done);
    assert_eq!(shop.dead().await[0], "k:0010");
    assert_eq!(shop.admin.trial(&done).await.unwrap().waiting, 10);
    shop.drain("h").await;
    assert_eq!(shop.admin.trial(&done).await.unwrap().dead, 10);
    assert_eq!(
        shop.act(Action::requeue(dead_of("h")).first(0))
            .await
            .outcome,
        "Nothing changed"
    );
    shop.mend();
    assert_eq!(
        shop.act(Action::requeue(dead_of("h")).first(u64::MAX))
            .await
            .count,
        30
    );
    shop.drain("h").await;
    assert_eq!(shop.admin.trial(&done).await.unwrap().handled, 10);
    assert!(shop.handled.all().is_sorted());
}

#[tokio::test(start_paused = true)]
async fn a_retry_that_is_due_before_its_spread_time_does_not_count_as_changed() {
    let shop = Shop::new();
    shop.publish_many("h#r", 3, "fails no").await;
    let retry = relaybus::RetryPolicy {
        initial_delay: secs(60),
        max_delay: secs(60),
        ..relaybus::RetryPolicy::default()
    };
    let bus = shop.bus().retry(retry).handler(shop.handler("h"));
    bus.build().unwrap().drain().await.unwrap();
    let retries = relaybus::admin::Retries::of(id("h#r").handler().clone());
    let action = Action::run_retries(retries).spread(secs(86_400));
    let outcome: String = shop.confirm(&shop.plan(action).await).await.outcome;
    says(&outcome, "1 retry brought forward");
    assert!(!outcome.contains("changed"), "{outcome}");
}

#[tokio::test(start_paused = true)]
async fn a_throttled_requeue_keeps_its_rate_and_key_order() {
    let shop = Shop::new();
    shop.publish_many("h#k:", 600, "dies no").await;
    shop.drain("h").await;
    shop.mend();
    let _worker = shop.worker("h").await;
    let plan = shop
        .plan(Action::requeue(dead_of("h")).spread(secs(60)))
        .await;
    says(&plan.notes, "10 per second for 1 min");
    says(
        &shop.confirm(&plan).await.outcome,
        "600 requeued, the last is due at 00:01:0",
    );
    shop.publish("h#k:newer", "").await;
    pass(secs(30)).await;
    assert!(
        (280..=301).contains(&shop.handled.count()),
        "{}",
        shop.handled.count()
    );
    shop.handled.until(601).await;
    assert!(shop.handled.all().is_sorted());
}

#[tokio::test(start_paused = true)]
async fn another_operator_can_continue_an_interrupted_requeue_at_the_same_rate() {
    let shop = Shop::new();
    shop.publish_many("h#d", 1_100, "dies no").await;
    shop.drain("h").await;
    let plan = shop
        .plan(Action::requeue(dead_of("h")).spread(secs(110)))
        .await;
    let (admin, actor) = (slow(&shop), maria());
    tokio::select! {
        done = admin.act(plan, &actor, "back") => panic!("{done:?}"),
        () = pass(ms(2_500)) => {}
    }
    let interrupted = async || {
        shop.needs()
            .await
            .into_iter()
            .find(|need| need.kind == NeedKind::Interrupted)
    };
    assert_eq!(interrupted().await, None, "it may still be at work");
    pass(secs(600)).await;
    let need = interrupted().await.unwrap();
    assert_eq!(
        (&*need.detail, &*need.command),
        (
            "500 requeued so far. Continue or abandon the action.",
            "relaybus actions continue 1"
        )
    );
    // The requeued deliveries fail again. The plan predates these new dead letters and must skip
    // them.
    shop.drain("h").await;

    let done = shop
        .admin
        .continue_action(1, &Actor::new("jonas"))
        .await
        .unwrap();
    assert_eq!((done.count, done.is_finished), (1_100, true));
    says(
        &done,
        r#""actor":"maria","continuedBy":"jonas","reason":"back""#,
    );
    assert_eq!(due_at(&shop, "h#d0500").await, done.updated_at);
    assert_eq!(
        due_at(&shop, "h#d1099").await,
        done.updated_at.after(ms(59_900))
    );
    assert_eq!(shop.admin.continue_action(1, &actor).await.unwrap(), done);
    assert_eq!(interrupted().await, None);
    for number in [0, 2, u64::MAX] {
        shop.admin
            .continue_action(number, &actor)
            .await
            .unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_plan_that_two_operators_submit_concurrently_runs_once() {
    let shop = Shop::new();
    shop.publish_many("h#d", 1_105, "dies no").await;
    shop.drain("h").await;
    let plan = shop.plan(Action::requeue(dead_of("h")).first(1_100)).await;
    let act = async |name| {
        slow(&shop)
            .act(plan.clone(), &Actor::new(name), "")
            .await
            .unwrap()
    };
    let (one, other) = tokio::join!(act("maria"), act("jonas"));
    assert_eq!((one.count, &one), (1_100, &other));
    assert_eq!(shop.admin.actions(None, 5).await.unwrap(), [one]);
    assert_eq!(shop.dead().await.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_action_skips_its_remaining_steps() {
    let shop = Shop::new();
    shop.publish_many("h#d", 1_600, "dies no").await;
    shop.drain("h").await;
    let selection = dead_of("h");
    let (plan, admin, actor) = (
        shop.plan(Action::Discard { selection }).await,
        slow(&shop),
        maria(),
    );
    let (ended, abandoned) = tokio::join!(admin.act(plan, &actor, ""), async {
        pass(ms(2_500)).await;
        assert_eq!(
            shop.admin.action(1).await.unwrap().number_to_type(),
            Some(1_100)
        );
        let reader = shop.admin.clone().at_most(Level::Read);
        reader.abandon_action(1, &actor).await.unwrap_err();
        shop.admin
            .abandon_action(1, &Actor::new("jonas"))
            .await
            .unwrap()
    });
    assert_eq!(ended.unwrap(), abandoned);
    let left = 1_600 - abandoned.count;
    assert!(left > 0 && abandoned.number_to_type().is_none());
    says(
        &abandoned.outcome,
        "discarded; the rest was skipped because jonas abandoned it",
    );
    assert_eq!(
        shop.admin.continue_action(1, &actor).await.unwrap(),
        abandoned
    );
    assert_eq!(shop.dead().await.len() as u64, left);
}

#[tokio::test(start_paused = true)]
async fn a_requeue_plan_warns_about_skipping_an_older_dead_letter_with_the_same_key() {
    let shop = Shop::new();
    for (delivery, does) in [
        ("h#k:1", "dies slow"),
        ("h#k:2", "dies down"),
        ("h#j:1", "dies down"),
    ] {
        shop.publish(delivery, does).await;
    }
    shop.drain("h").await;
    let kind_of = async |delivery| {
        let kind = shop.explain(delivery).await.delivery.unwrap().error_id;
        Action::requeue(dead_of("h").error(kind.unwrap()))
    };
    let warnings = shop.plan(kind_of("h#k:2").await).await.warnings;
    says(
        &warnings,
        "1 of them would run ahead of an older dead letter",
    );
    for action in [
        kind_of("h#k:1").await,
        Action::requeue(dead_of("h")).first(2),
    ] {
        let plan = shop.plan(action).await;
        assert_eq!(plan.warnings, ["No worker runs h at the moment"]);
        says(
            &plan.notes,
            "later events with the same keys may already have run",
        );
    }
}
