//! Admin actions: pausing, purging, and reassigning deliveries to another handler (a hand-over).
//! Also tests rejected actions and the CLI command of each action.

use relaybus::DispatcherOptions;
use relaybus::admin::{Action, Count, Why};
use relaybus::event::EventType;
use relaybus::registry::Order;

use super::requeue::slow;
use super::shop::{Shop, dead_of, hand_over, id, maria, says, started, target};
use crate::kit::{ms, pass, secs};

#[tokio::test(start_paused = true)]
async fn a_pause_takes_effect_in_the_middle_of_a_run() {
    for (order, text, slots) in [
        (Order::Strict, None, 1),
        (Order::Strict, Some("k"), 8),
        (Order::Replay, None, 8),
        (Order::Replay, Some("k"), 1),
    ] {
        let shop = Shop::new();
        shop.publish_many("h#k:", 12, "takes 3").await;
        let bus = shop
            .bus()
            .dispatcher(DispatcherOptions::default().concurrency(slots));
        let _worker = started(bus.handler(shop.handler("h").order(order))).await;
        shop.handled.until(1).await;
        pass(ms(500)).await;
        shop.act(Action::Pause(target("h", text))).await;
        shop.publish("h#z:other", "").await;
        pass(secs(60)).await;
        let ran = &["k:0000", "k:0001", "z:other"][..2 + usize::from(text.is_some())];
        let mut handled = shop.handled.all();
        handled.sort();
        assert_eq!(handled, ran, "{order:?} in {slots} slots");
        let next = shop.explain("h#k:0002").await;
        assert!(matches!(next.why, Why::Paused(_)), "{:?}", next.why);
        assert_eq!(next.delivery.unwrap().attempts, 0);
        shop.act(Action::Resume(target("h", text))).await;
        pass(secs(60)).await;
        assert_eq!(shop.handled.count(), 13);
        assert!(
            shop.handled
                .all()
                .iter()
                .filter(|id| id.starts_with('k'))
                .is_sorted()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_action_that_matched_nothing_when_planned_changes_nothing_when_executed() {
    let shop = Shop::new();
    let plan = shop.plan(Action::give_up(id("h#k:0000"))).await;
    assert_eq!(plan.count, Some(Count::Exact(0)));
    shop.publish_many("h#k:", 2, "").await;
    assert_eq!(shop.confirm(&plan).await.outcome, "Nothing changed");
    assert!(shop.dead().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn manual_dead_lettering_skips_a_delivery_that_was_claimed_after_the_action_was_planned() {
    let shop = Shop::new();
    shop.publish("h#e", "takes 5").await;
    let plan = shop.plan(Action::give_up(id("h#e"))).await;
    let _worker = shop.worker("h").await;
    assert_eq!(shop.confirm(&plan).await.outcome, "Nothing changed");
    shop.handled.until(1).await;
}

/// The reassignment can also be reversed.
#[tokio::test(start_paused = true)]
async fn reassigning_deliveries_to_another_handler_keeps_key_order() {
    let shop = Shop::new();
    shop.publish_many("old#k:", 600, "").await;
    let plan = shop.plan(hand_over("old", "typo")).await;
    assert_eq!(plan.summary, "600 deliveries of old, to typo");
    says(&plan.warnings, "No worker runs typo");
    assert_eq!(shop.confirm(&plan).await.outcome, "600 handed over");
    assert_eq!(shop.act(hand_over("typo", "old")).await.count, 600);
    shop.drain("old").await;
    assert!(shop.handled.count() == 600 && shop.handled.all().is_sorted());
}

#[tokio::test(start_paused = true)]
async fn a_plan_to_reassign_deliveries_warns_about_duplicates_unhandled_types_and_pauses() {
    let shop = Shop::new();
    shop.publish("old#both", "").await;
    shop.publish("new#both", "").await;
    shop.publish_with("old#k:odd", "{}", |event| {
        event.envelope.event_type = EventType::from_static("odd.v1")
    })
    .await;
    shop.act(Action::Pause(target("old", Some("k")))).await;
    shop.act(Action::Pause(target("old", None))).await;
    let _worker = shop.worker("new").await;
    let warnings = shop.plan(hand_over("old", "new")).await.warnings;
    says(&warnings, "new already received 1 of the first 2 events");
    says(&warnings, "new does not handle odd.v1");
    says(&warnings, "old is paused but new is not");
    says(&warnings, "The key k is paused in old but not in new");
}

#[tokio::test(start_paused = true)]
async fn reassigning_deliveries_needs_confirmation_to_delete_many_dead_letters() {
    let shop = Shop::new();
    shop.publish_many("old#a", 600, "dies no").await;
    shop.publish_many("old#both", 101, "dies no").await;
    shop.publish_many("new#both", 101, "dies no").await;
    shop.drain("old").await;
    let plan = shop.plan(hand_over("old", "new")).await;
    says(
        &plan.warnings,
        "new already received 101 of the first 701 events",
    );
    assert_eq!(plan.number_to_type(), Some(101));
    says(
        &shop.confirm(&plan).await.outcome,
        "or deleted where it had already received the event",
    );
}

#[tokio::test(start_paused = true)]
async fn resuming_a_key_warns_if_the_whole_handler_is_still_paused() {
    let shop = Shop::new();
    for text in [None, Some("k")] {
        shop.act(Action::Pause(target("h", text))).await;
    }
    says(
        &shop.plan(Action::Pause(target("h", None))).await.warnings,
        "already paused",
    );
    says(
        &shop
            .plan(Action::Resume(target("h", Some("j"))))
            .await
            .warnings,
        "not paused",
    );
    says(
        &shop
            .plan(Action::Resume(target("h", Some("k"))))
            .await
            .warnings,
        "h is paused",
    );
}

#[tokio::test(start_paused = true)]
async fn unsafe_actions_are_rejected_at_planning_and_at_execution() {
    let shop = Shop::new();
    shop.publish("h#e", "fails no").await;
    let old = shop.plan(hand_over("h", "i")).await;
    let worker = shop.worker("h").await;
    let endless = Action::requeue(dead_of("h")).spread(std::time::Duration::MAX);
    for action in [
        hand_over("h", "i"),
        hand_over("i", "i"),
        endless,
        Action::Purge {
            completed: None,
            dead: None,
        },
    ] {
        let refused = shop.admin.plan(action.clone()).await.unwrap_err();
        assert_eq!(refused.code(), "RELAYBUS_CONFIGURATION");
        let mut forged = old.clone();
        forged.action = action;
        shop.admin.act(forged, &maria(), "").await.unwrap_err();
    }
    assert_eq!(shop.admin.actions(None, 5).await.unwrap(), []);
    shop.act(Action::Pause(target("h", None))).await;
    // A pause does not make the hand-over safe, because the worker may not have seen the pause yet.
    shop.admin.act(old.clone(), &maria(), "").await.unwrap_err();
    worker.stop().await.unwrap();
    let mut renamed = old.clone();
    renamed.id = "'".repeat(32);
    shop.admin.act(renamed, &maria(), "").await.unwrap_err();
    assert_eq!(shop.confirm(&old).await.count, 1);
}

#[tokio::test(start_paused = true)]
async fn the_cutoff_time_of_a_purge_is_fixed_when_the_purge_is_planned() {
    let shop = Shop::new();
    shop.publish_many("h#old", 600, "").await;
    shop.publish("h#dead", "dies no").await;
    shop.drain("h").await;
    pass(secs(100)).await;
    shop.publish("h#young", "").await;
    shop.drain("h").await;
    let plan = shop
        .plan(Action::Purge {
            completed: Some(secs(50)),
            dead: Some(std::time::Duration::MAX),
        })
        .await;
    pass(secs(100)).await;
    assert_eq!(shop.confirm(&plan).await.outcome, "600 purged");
    assert_eq!(shop.dead().await, ["dead"]);
}

#[test]
fn suggested_cli_commands_are_safe_to_paste_into_a_shell() {
    let of_key = |text| Action::Pause(target("h", Some(text))).command();
    assert_eq!(of_key("--yes"), "relaybus pause h --key=--yes");
    assert_eq!(
        of_key("it's $(x)"),
        r"relaybus pause h --key 'it'\''s $(x)'"
    );
    assert_eq!(
        of_key("a\n'\u{202e}"),
        r"relaybus pause h --key $'a\012\047\342\200\256'"
    );
    let requeue = Action::requeue(dead_of("h")).first(10).spread(secs(90));
    assert_eq!(
        requeue.command(),
        "relaybus dead requeue h --first 10 --spread 90s"
    );
}

#[tokio::test(start_paused = true)]
async fn reassigning_deliveries_stops_when_a_worker_starts_with_the_old_handler() {
    let shop = Shop::new();
    shop.publish_many("old#e", 1_100, "takes 400").await;
    let plan = shop.plan(hand_over("old", "new")).await;
    let (admin, actor) = (slow(&shop), maria());
    let (refused, _worker) = tokio::join!(admin.act(plan, &actor, ""), async {
        while shop.admin.action(1).await.is_err() {
            pass(ms(100)).await;
        }
        shop.worker("old").await
    });
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("still runs `old`")
    );
    let record = shop.admin.action(1).await.unwrap();
    assert_eq!((record.count, record.is_finished), (500, true));
    says(
        &record.outcome,
        "500 handed over; the rest was skipped because a worker runs the old handler again",
    );
}
