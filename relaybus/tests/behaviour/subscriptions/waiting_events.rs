//! The events that wait for the first handler of their type. `tests/tests/features` runs the main cases on every store.

use relaybus::admin::{Action, NeedKind};
use relaybus::event::{EventId, EventType, RawPayload};
use relaybus::transport::ReceiveOutcome;
use relaybus::{Backfill, Envelope, Route};

use super::{PLACED, SHIPPED, Service, id, recording, started};
use crate::kit::{Broker, Logged, Placed, pass, placed, secs, shipped, start_time};

/// A service that already has a handler, and one `Placed` event that has waited for `seconds`.
async fn with_waiting_event(seconds: u64) -> Service {
    let service = Service::new();
    service.subscribe("other", &[SHIPPED]).await;
    service
        .api()
        .publish_detached(placed("o", 1))
        .await
        .unwrap();
    pass(secs(seconds)).await;
    service
}

#[tokio::test(start_paused = true)]
async fn the_first_worker_of_a_store_takes_every_waiting_event_and_a_second_takes_none() {
    let service = Service::new();
    let api = service.api();
    for number in 1..=2 {
        api.publish_detached(placed("o", number)).await.unwrap();
        pass(secs(70 * 3_600)).await;
    }
    for (name, expected) in [("first", 2), ("second", 0)] {
        let (handler, handled) = recording(name, &[PLACED]);
        let worker = started(service.builder().handler(handler)).await;
        worker.until_idle().await.unwrap();
        assert_eq!(handled.count(), expected);
        assert_eq!(api.admin().needs().await.unwrap(), []);
    }
    assert_eq!(api.admin().actions(None, 9).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_later_handler_takes_recent_waiting_events_unless_it_declines_them() {
    for (backfill, expected) in [(None, 1), (Some(Backfill::None), 0)] {
        let service = with_waiting_event(3_500).await;
        let (handler, handled) = recording("h", &[PLACED]);
        let handler = backfill
            .into_iter()
            .fold(handler, |one, it| one.backfill(it));
        let worker = started(service.builder().handler(handler)).await;
        worker.until_idle().await.unwrap();
        assert_eq!(handled.count(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn old_waiting_events_hold_a_new_handler_until_an_operator_answers() {
    for takes in [true, false] {
        let (service, log) = (with_waiting_event(3_700).await, Logged::capture());
        let ((handler, handled), (other, by_other)) =
            (recording("h", &[PLACED]), recording("new", &[SHIPPED]));
        let worker = started(service.builder().handler(handler).handler(other)).await;
        worker.publish_detached(placed("o", 2)).await.unwrap();
        worker.publish_detached(shipped("o")).await.unwrap();
        for error in [
            worker.until_idle().await.unwrap_err(),
            worker.drain().await.unwrap_err(),
        ] {
            assert!(
                error.to_string().contains("`relaybus backfill h --none`"),
                "{error}"
            );
        }
        pass(secs(60)).await;
        assert_eq!((handled.count(), by_other.count()), (0, 1));
        assert_eq!(log.with("runs nothing yet").len(), 1);
        let mut needs = worker.admin().needs().await.unwrap();
        let need = needs.remove(0);
        assert_eq!(need.headline, "h needs an answer about past events");
        let skip = Action::SkipBackfill { handler: id("h") };
        assert!(need.detail.contains(&skip.command()), "{need:?}");
        service
            .act(if takes { need.remedy.unwrap() } else { skip })
            .await
            .unwrap();
        worker.until_idle().await.unwrap();
        let numbers = handled
            .all()
            .into_iter()
            .map(|one| one.payload.as_str().contains('1'));
        assert_eq!(
            Vec::from_iter(numbers),
            [true, false][usize::from(!takes)..]
        );
        let needs = worker.admin().needs().await.unwrap();
        assert!(
            needs.iter().all(|need| need.handler != Some(id("h"))),
            "{needs:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_deployment_with_a_backfill_setting_answers_for_a_held_handler() {
    for (backfill, expected) in [(Backfill::All, 2), (Backfill::None, 1)] {
        let service = with_waiting_event(3_700).await;
        service.subscribe("h", &[PLACED]).await;
        service
            .api()
            .publish_detached(placed("o", 2))
            .await
            .unwrap();
        let (handler, handled) = recording("h", &[PLACED]);
        let log = Logged::capture();
        let worker = started(service.builder().handler(handler.backfill(backfill))).await;
        worker.until_idle().await.unwrap();
        assert_eq!(handled.count(), expected);
        assert_eq!(log.with("runs nothing yet"), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_handler_asks_if_only_some_of_its_types_have_had_a_handler() {
    let service = with_waiting_event(1).await;
    let job = service
        .builder()
        .handler(recording("h", &[PLACED, SHIPPED]).0);
    pass(secs(5)).await;
    let error = job.build().unwrap().drain().await.unwrap_err();
    assert!(error.to_string().contains("--none"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_running_handler_is_never_asked_and_status_names_the_events_that_it_left() {
    for (waited, own_type, takes) in [
        (3_500, SHIPPED, true),
        (3_700, SHIPPED, false),
        (1, "order.placed.v0", false),
    ] {
        let service = with_waiting_event(waited).await;
        service.subscribe("other", &[own_type]).await;
        let (handler, handled) = recording("other", &[own_type, PLACED]);
        let worker = started(service.builder().handler(handler)).await;
        worker.until_idle().await.unwrap();
        assert_eq!(handled.count(), usize::from(takes));
        if let Some(need) = worker.admin().needs().await.unwrap().pop() {
            assert_eq!(
                (need.kind, &*need.headline),
                (NeedKind::Missed, "other has not taken 1 event")
            );
            service.act(need.remedy.unwrap()).await.unwrap();
        }
        worker.until_idle().await.unwrap();
        assert_eq!(
            (handled.count(), worker.admin().needs().await.unwrap()),
            (1, vec![])
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_route_takes_the_published_events_and_a_first_handler_the_received_ones() {
    let (service, broker) = (Service::new(), Broker::new("kafka"));
    let api = service.api();
    let published = api.publish_detached(placed("o", 1)).await.unwrap().id;
    let (id, payload) = (EventId::new("r").unwrap(), RawPayload::stored("{}"));
    let event = Envelope::new(
        id,
        EventType::from_static(PLACED),
        "elsewhere",
        payload,
        start_time(),
    );
    assert_eq!(api.receive(event).await.unwrap(), ReceiveOutcome::Accepted);
    let relay = service
        .builder()
        .source("orders")
        .transport(broker.shared());
    let _relay = started(relay.route(Route::to("kafka", "orders").event::<Placed>())).await;
    let (handler, handled) = recording("h", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    pass(secs(5)).await;
    let sent = broker.sent().all().into_iter().map(|(_, event)| event.id);
    assert_eq!(Vec::from_iter(sent), [published]);
    let handled = handled
        .all()
        .into_iter()
        .map(|event| (event.id.to_string(), event.headers.is_empty()));
    assert_eq!(Vec::from_iter(handled), [("r".to_owned(), true)]);
}

#[tokio::test(start_paused = true)]
async fn workers_restart_beside_a_long_transaction_and_get_its_event_first() {
    let service = Service::new();
    let api = service.api();
    let mut open = api.begin().await.unwrap();
    api.publish(open.store_transaction(), placed("o", 1))
        .await
        .unwrap();
    service.subscribe("h", &[PLACED]).await;
    let (handler, handled) = recording("h", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    pass(secs(25)).await;
    open.commit().await.unwrap();
    let second = api.publish_detached(placed("o", 2)).await.unwrap().id;
    pass(secs(15)).await;
    assert_eq!((handled.count(), &handled.all()[1].id), (2, &second));
    assert!(api.admin().subscriptions().await.unwrap()[0].is_ready);
}

#[tokio::test(start_paused = true)]
async fn a_bus_without_a_dispatcher_subscribes_when_it_first_runs_its_handlers() {
    let service = Service::new();
    let disabled = relaybus::DispatcherOptions::default().enabled(false);
    let builder = |id| {
        service
            .builder()
            .dispatcher(disabled.clone())
            .handler(recording(id, &[PLACED]).0)
    };
    let job = started(builder("job")).await;
    assert_eq!(service.subscribed().await, [""; 0]);
    job.drain().await.unwrap();
    started(builder("explicit").durable_subscriptions(true)).await;
    assert_eq!(service.subscribed().await.len(), 2);
}
