//! Admin actions that unsubscribe a handler, reassign its deliveries or backfill its events.

use relaybus::admin::{
    Action, ActionRecord, Actor, DeadLetters, DeliveryId, NeedKind, PauseTarget,
};
use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::event::EventType;
use relaybus::store::RateLimit;
use relaybus::{Backfill, Error, EventBatch, Handler, OnDead, RelayBus, Route};

use super::{PLACED, SHIPPED, Service, id, recording, started};
use crate::kit::{Broker, Fault, Placed, Probe, pass, placed, secs, shipped};

fn unsubscribe(event_type: Option<&'static str>, discard: bool) -> Action {
    let event_type = event_type.map(EventType::from_static);
    Action::Unsubscribe {
        handler: id("h"),
        event_type,
        discard,
    }
}

fn backfill(handler: &str) -> Action {
    Action::Backfill {
        handler: id(handler),
        since: None,
    }
}

fn whole(handler: &str) -> PauseTarget {
    PauseTarget {
        handler: id(handler),
        key: None,
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_handler_is_reported_as_a_problem_until_it_is_unsubscribed() {
    let service = Service::new();
    let api = service.api();
    service.subscribe("h", &[PLACED, SHIPPED]).await;
    api.publish_detached(placed("o", 1)).await.unwrap();
    api.publish_detached(shipped("o")).await.unwrap();
    let down = api.admin().needs().await.unwrap().remove(0);
    assert_eq!(
        (&*down.headline, down.remedy),
        ("No worker is running", None)
    );
    let plan = api.admin().plan(unsubscribe(None, false)).await.unwrap();
    assert!(plan.warnings[0].contains("only down"), "{plan:?}");

    let other = Handler::new(
        "other",
        async |_: relaybus::Envelope<crate::kit::Note>, _| (),
    );
    let _worker = started(service.builder().handler(other)).await;
    pass(secs(1)).await;
    let need = api.admin().needs().await.unwrap().remove(0);
    assert_eq!(
        (need.kind, &*need.command),
        (NeedKind::NoWorker, "relaybus handlers h")
    );
    assert!(need.detail.contains("last seen"), "{need:?}");

    let done = service.act(unsubscribe(Some(SHIPPED), true)).await.unwrap();
    assert_eq!(
        done.outcome,
        "1 subscription removed and 1 delivery discarded"
    );
    api.publish_detached(shipped("o")).await.unwrap();
    assert_eq!(
        (service.pending().await, service.subscribed().await.len()),
        (1, 2)
    );
    service.act(need.remedy.unwrap()).await.unwrap();
    api.publish_detached(placed("o", 2)).await.unwrap();
    assert_eq!(
        (service.pending().await, service.subscribed().await.len()),
        (1, 1)
    );
    let left = api.admin().needs().await.unwrap().remove(0);
    assert!(
        left.detail.contains("`relaybus unsubscribe h --discard`") && left.remedy.is_none(),
        "{left:?}"
    );
    service.act(unsubscribe(None, true)).await.unwrap();
    assert_eq!(api.admin().needs().await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_subscription_can_be_removed_only_if_no_worker_handles_it() {
    let service = Service::new();
    service.subscribe("h", &[PLACED, SHIPPED]).await;
    let _worker = started(service.builder().handler(recording("h", &[PLACED]).0)).await;
    pass(secs(1)).await;
    for event_type in [None, Some(PLACED)] {
        let error = service
            .act(unsubscribe(event_type, false))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("still runs `h`"), "{error}");
    }
    service
        .act(unsubscribe(Some(SHIPPED), false))
        .await
        .unwrap();
    pass(secs(30)).await;
    assert_eq!(service.subscribed().await, ["h order.placed.v1"]);
}

#[tokio::test(start_paused = true)]
async fn reassigning_deliveries_to_a_new_handler_unsubscribes_the_old_handler() {
    for events in [0, 3] {
        let service = Service::new();
        service.subscribe("old", &[PLACED]).await;
        let batch: EventBatch = (0..events).map(|number| placed("o", number)).collect();
        service.api().publish_all_detached(batch).await.unwrap();
        service.subscribe("new", &[PLACED]).await;
        let done = service
            .act(Action::HandOver {
                from: id("old"),
                to: id("new"),
            })
            .await
            .unwrap();
        assert_eq!((done.count, done.is_finished), (events.into(), true));
        assert_eq!(service.subscribed().await, ["new order.placed.v1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_configured_backfill_runs_only_once_when_several_workers_start() {
    let service = Service::new();
    let api = service.api();
    api.publish_detached(placed("too old", 0)).await.unwrap();
    pass(secs(120)).await;
    api.publish_detached(placed("o", 1)).await.unwrap();
    api.publish_detached(shipped("of another type"))
        .await
        .unwrap();
    api.publish_detached(placed("delayed", 2))
        .delay("1h")
        .await
        .unwrap();
    let worker = || {
        let (handler, handled) = recording("h", &[PLACED]);
        (
            started(
                service
                    .builder()
                    .handler(handler.backfill(Backfill::Last(secs(60)))),
            ),
            handled,
        )
    };
    let ((one, first), (other, second)) = (worker(), worker());
    let _workers = tokio::join!(one, other);
    pass(secs(30)).await;
    let (third, later) = worker();
    let _third = third.await;
    let handled = || first.count() + second.count() + later.count();
    assert_eq!(handled(), 1);
    pass(secs(3_600)).await;
    assert_eq!(handled(), 2);
    let actions = api.admin().actions(None, 10).await.unwrap();
    let outcomes: Vec<&str> = actions.iter().map(|action| &*action.outcome).collect();
    assert_eq!(outcomes, ["2 deliveries added after scanning 4 events"]);
}

#[tokio::test(start_paused = true)]
async fn a_backfill_does_not_resume_a_handler_that_an_operator_paused() {
    let service = Service::new();
    service.subscribe("earlier", &[PLACED]).await;
    service
        .api()
        .publish_detached(placed("o", 1))
        .await
        .unwrap();
    service.subscribe("h", &[PLACED]).await;
    service.act(Action::Pause(whole("h"))).await.unwrap();
    assert_eq!(service.act(backfill("h")).await.unwrap().count, 1);
    assert_eq!(service.api().admin().pauses().await.unwrap().len(), 1);
    let route = Route::to("kafka", "orders").event::<Placed>();
    let relay = service.builder().transport(Broker::new("kafka").shared());
    let _relay = started(relay.source(relaybus::bus::DEFAULT_SOURCE).route(route)).await;
    for (handler, why) in [
        ("typo", "no subscription"),
        (
            "relaybus.transport:kafka:orders",
            "no recent event was routed",
        ),
    ] {
        let error = service.act(backfill(handler)).await.unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_stays_paused_while_its_backfill_is_unfinished() {
    let service = Service::new();
    let (api, admin) = (service.api(), service.api().admin());
    let _earlier = started(service.builder().handler(recording("earlier", &[PLACED]).0)).await;
    api.publish_detached(placed("o", 1)).await.unwrap();
    let (handler, handled) = recording("h", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    pass(secs(1)).await;
    let planned_earlier = admin.plan(backfill("h")).await.unwrap();
    tokio::select! {
        _ = service.act(backfill("h")) => panic!("the scan did not wait for the worker to notice the pause"),
        () = pass(secs(1)) => {}
    }
    assert_eq!(
        admin.needs().await.unwrap()[0].headline,
        "h is paused for a backfill"
    );
    let error = admin
        .act(planned_earlier, &Actor::new("maria"), "")
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("already has an unfinished backfill"),
        "{error}"
    );
    // Push the unfinished backfill off the first page of the audit log. It must still block the actions
    // below. Pausing a key, unlike a whole handler, does not read the log each time.
    let key = PauseTarget {
        key: Some(relaybus::event::OrderingKey::new("k").unwrap()),
        ..whole("other")
    };
    let other = admin.plan(Action::Pause(key)).await.unwrap();
    for number in 0..=relaybus::store::MAX_PAGE {
        let mut plan = other.clone();
        plan.id = format!("{number:032x}");
        admin.act(plan, &Actor::new("maria"), "").await.unwrap();
    }
    let needs = admin.needs().await.unwrap();
    assert_eq!(needs[0].headline, "h is paused for a backfill");
    for action in [
        Action::Pause(whole("h")),
        Action::Resume(whole("h")),
        backfill("h"),
    ] {
        let error = service.act(action).await.unwrap_err();
        assert!(
            error.to_string().contains("relaybus actions abandon 1"),
            "{error}"
        );
    }
    let abandoned = admin.abandon_action(1, &Actor::new("maria")).await.unwrap();
    assert!(abandoned.outcome.contains("stays paused"), "{abandoned:?}");
    service.act(Action::Resume(whole("h"))).await.unwrap();
    pass(secs(30)).await;
    assert_eq!(handled.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_paused_handler_can_be_paused_again_during_a_backfill_and_stays_paused() {
    let service = Service::new();
    let _worker = started(service.builder().handler(recording("h", &[PLACED]).0)).await;
    pass(secs(1)).await;
    service.act(Action::Pause(whole("h"))).await.unwrap();
    let (done, paused) = tokio::join!(service.act(backfill("h")), async {
        pass(secs(1)).await;
        service.act(Action::Pause(whole("h"))).await
    });
    assert!(done.unwrap().number < paused.unwrap().number);
    assert_eq!(service.api().admin().pauses().await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pause_is_rejected_if_a_backfill_starts_concurrently() {
    let service = Service::new();
    let _worker = started(service.builder().handler(recording("h", &[PLACED]).0)).await;
    pass(secs(1)).await;
    let store = Probe::new(service.store.clone());
    let operator = RelayBus::builder(store.clone()).clock(service.clock);
    let (admin, actor) = (operator.build().unwrap().admin(), Actor::new("maria"));
    let plan = admin.plan(Action::Pause(whole("h"))).await.unwrap();
    // Delay the second `server_time` call, so that the backfill starts after the pause is validated but
    // before it is stored.
    store.once("server_time", Fault::Delay(secs(0)));
    store.once("server_time", Fault::Delay(secs(2)));
    let (paused, done) = tokio::join!(admin.act(plan.clone(), &actor, ""), async {
        pass(secs(1)).await;
        service.act(backfill("h")).await
    });
    done.unwrap();
    let error = paused.unwrap_err().to_string();
    assert!(error.contains("during its backfill"), "{error}");
    // Resubmitting the pause plan after the backfill has finished fails too.
    let error = admin.act(plan, &actor, "").await.unwrap_err().to_string();
    assert!(error.contains("pause it again"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_backfill_keeps_the_rate_limits_of_its_handler() {
    let service = Service::new();
    let limited = Handler::raw("h", [PLACED], |_, _| async {
        Err::<(), _>(Error::rate_limited(secs(3_600)))
    });
    let worker = started(service.builder().handler(limited)).await;
    worker.publish_detached(placed("o", 1)).await.unwrap();
    pass(secs(2)).await;
    let limits: Vec<RateLimit> = worker.admin().rate_limits().await.unwrap();
    assert_eq!(limits.len(), 1);
    service.act(backfill("h")).await.unwrap();
    assert_eq!(worker.admin().pauses().await.unwrap(), []);
    assert_eq!(worker.admin().rate_limits().await.unwrap(), limits);
}

#[tokio::test(start_paused = true)]
async fn a_backfill_skips_events_whose_payloads_were_erased() {
    let service = Service::new();
    let failing = Handler::raw("old", [PLACED], |_, _| async {
        Err::<(), _>(Error::non_retryable("no"))
    });
    let erasing = RetentionOptions::default().payloads(RetainPayloads::None);
    let old = service
        .builder()
        .retention(erasing)
        .handler(failing.on_dead(OnDead::Release))
        .build()
        .unwrap();
    let erased = old
        .publish_all_detached([0, 1].map(|number| placed("o", number)))
        .await
        .unwrap();
    old.drain().await.unwrap();
    let (admin, requeue) = (old.admin(), Action::requeue(DeadLetters::of(id("old"))));
    let warnings = async |action: &Action| -> String {
        admin.plan(action.clone()).await.unwrap().warnings.concat()
    };
    assert!(!warnings(&requeue).await.contains("erased"));
    old.purge_expired().await.unwrap();
    old.publish_detached(placed("o", 2)).await.unwrap();
    assert!(
        warnings(&requeue)
            .await
            .contains("2 of the first 2 cannot run")
    );
    assert!(
        warnings(&requeue.first(1))
            .await
            .contains("1 of the first 1 cannot run")
    );

    let (handler, handled) = recording("h", &[PLACED]);
    let parking: Handler = handler.backfill(Backfill::All).on_dead(OnDead::Park);
    let worker = started(service.builder().handler(parking)).await;
    worker.publish_detached(placed("o", 3)).await.unwrap();
    pass(secs(30)).await;
    assert_eq!(handled.count(), 2);
    let done: ActionRecord = admin.actions(None, 1).await.unwrap().remove(0);
    assert_eq!((done.count, done.skipped), (1, 2));
    assert!(
        done.outcome.contains("events, 2 erased events skipped"),
        "{done:?}"
    );

    let delivery = DeliveryId::new(id("h"), erased[0].id.clone());
    assert_eq!(admin.explain(&delivery).await.unwrap().remedies, []);
    let deliver = Action::Deliver { delivery };
    assert!(warnings(&deliver).await.ends_with("cannot be delivered"));
}

#[tokio::test(start_paused = true)]
async fn operators_are_not_advised_to_deliver_an_event_to_a_handler_of_other_types() {
    let service = Service::new();
    let _worker = started(service.builder().handler(recording("h", &[PLACED]).0)).await;
    pass(secs(1)).await;
    let (api, admin) = (service.api(), service.api().admin());
    let event = api.publish_detached(shipped("o")).await.unwrap().id;
    let delivery = DeliveryId::new(id("h"), event);
    let explained = admin.explain(&delivery).await.unwrap();
    assert_eq!(
        explained.sentence,
        "h does not take events of type order.shipped.v1"
    );
    assert_eq!(explained.remedies, []);
    let plan = admin.plan(Action::Deliver { delivery }).await.unwrap();
    assert!(
        plan.warnings[0].ends_with("will become a dead letter"),
        "{plan:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_preview_of_an_admin_action_explains_the_effect_on_a_parked_key() {
    let service = Service::new();
    let failing = Handler::raw("h", [PLACED], |_, _| async {
        Err::<(), _>(Error::non_retryable("no"))
    });
    let worker = started(service.builder().handler(failing.on_dead(OnDead::Park))).await;
    let receipts = worker
        .publish_all_detached([0, 1, 2].map(|number| placed("o", number)))
        .await
        .unwrap();
    pass(secs(2)).await;
    let (admin, letters) = (worker.admin(), DeadLetters::of(id("h")));
    let delivery = DeliveryId::new(id("h"), receipts[1].id.clone());
    let give_up = admin.plan(Action::give_up(delivery)).await.unwrap();
    assert!(
        matches!(&give_up.warnings[..], [only] if only.contains("stays blocked")),
        "{give_up:?}"
    );
    let requeue = admin.plan(Action::requeue(letters.clone())).await.unwrap();
    assert!(
        !requeue.notes.concat().contains("may already have run"),
        "{requeue:?}"
    );
    let discard = admin
        .plan(Action::Discard { selection: letters })
        .await
        .unwrap();
    assert!(
        discard.warnings.concat().contains("run without it"),
        "{discard:?}"
    );
}

#[test]
fn unsubscribe_and_backfill_actions_deserialize_without_their_optional_fields() {
    let read = |json: &str| serde_json::from_str::<Action>(json).unwrap();
    assert_eq!(
        read(r#"{"do":"unsubscribe","handler":"h"}"#),
        unsubscribe(None, false)
    );
    assert_eq!(read(r#"{"do":"backfill","handler":"h"}"#), backfill("h"));
}

#[tokio::test(start_paused = true)]
async fn a_backfill_after_a_purge_says_from_when_events_exist() {
    let service = Service::new();
    let api = service.api();
    for number in 0..14 {
        api.publish_detached(placed("k", number)).await.unwrap();
        pass(secs(86_399)).await;
    }
    let purge = Action::Purge {
        completed: Some(secs(7 * 86_400)),
        dead: None,
    };
    service.act(purge).await.unwrap();
    let log = crate::kit::Logged::up_to(tracing::Level::INFO);
    let handler = recording("h", &[PLACED]).0.backfill(Backfill::All);
    let worker = service.builder().handler(handler).build().unwrap();
    assert_eq!(worker.drain().await.unwrap(), 7);
    let outcome: String = api
        .admin()
        .actions(None, 1)
        .await
        .unwrap()
        .remove(0)
        .outcome;
    let expected = "7 deliveries added after scanning 7 events, and no event of its types is stored from before";
    assert!(outcome.starts_with(expected), "{outcome}");
    assert_eq!(log.with(&outcome).len(), 1);
    let warnings: Vec<String> = api.admin().plan(backfill("h")).await.unwrap().warnings;
    assert!(
        warnings[0].starts_with("Retention keeps finished events since"),
        "{warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_backfills_of_many_new_handlers_share_one_scan() {
    // The reads that 5,000 further events cost, which are ten pages.
    let reads = async |handlers: usize| {
        let mut counts: Vec<usize> = Vec::new();
        for events in [500, 5_500] {
            let service = Service::new();
            let api = service.plain().build().unwrap();
            let others: EventBatch = (1..events).map(|_| shipped("o")).collect();
            api.publish_all_detached(others).await.unwrap();
            api.publish_detached(placed("o", 1)).await.unwrap();
            let probe = Probe::new(service.store.clone());
            let (mut builder, mut seen) = (
                RelayBus::builder(probe.clone()).clock(service.clock),
                Vec::new(),
            );
            for number in 0..handlers {
                let (handler, handled) = recording(&format!("h{number}"), &[PLACED]);
                builder = builder.handler(handler.backfill(Backfill::All));
                seen.push(handled);
            }
            let _worker = started(builder).await;
            pass(secs(30)).await;
            assert!(seen.iter().all(|handled| handled.count() == 1));
            counts.push(probe.subscription_uses() + probe.admin_uses());
        }
        counts[1] - counts[0]
    };
    assert_eq!(reads(30).await, reads(3).await);
}
