//! The past events that a subscription takes by itself. `tests/tests/features` runs the main cases on every store.

use relaybus::admin::NeedKind;
use relaybus::event::{EventId, EventType, RawPayload};
use relaybus::transport::ReceiveOutcome;
use relaybus::{Envelope, Route};

use super::{PLACED, SHIPPED, Service, recording, started};
use crate::kit::{Broker, Logged, Placed, pass, placed, secs, shipped, start_time};

#[tokio::test(start_paused = true)]
async fn a_new_handler_adopts_an_hour_of_events_and_status_names_older_ones() {
    let service = Service::new();
    let api = service.api();
    api.publish_detached(placed("o", 1)).await.unwrap();
    pass(secs(7_200)).await;
    for number in 2..300 {
        api.publish_detached(placed("o", number)).await.unwrap();
    }
    pass(secs(3_500)).await;
    let (handler, handled) = recording("h", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    pass(secs(30)).await;
    assert_eq!(handled.count(), 298);
    let need = api.admin().needs().await.unwrap().remove(0);
    assert_eq!(need.kind, NeedKind::Missed);
    service.act(need.remedy.unwrap()).await.unwrap();
    pass(secs(5)).await;
    assert_eq!(handled.count(), 299);
}

#[tokio::test(start_paused = true)]
async fn adopted_events_are_not_reported_as_missed() {
    let (service, log) = (Service::new(), Logged::capture());
    service
        .api()
        .publish_detached(placed("o", 1))
        .await
        .unwrap();
    let (handler, handled) = recording("h", &[PLACED]);
    let worker = started(service.builder().handler(handler)).await;
    pass(secs(60)).await;
    assert_eq!(
        (handled.count(), log.with("is missing events").len()),
        (1, 0)
    );
    assert!(worker.admin().needs().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_added_type_and_a_handler_that_ran_before_adopt_nothing() {
    let service = Service::new();
    service.subscribe("typed", &[PLACED]).await;
    started(service.plain().handler(recording("upgraded", &[SHIPPED]).0)).await;
    service.api().publish_detached(shipped("o")).await.unwrap();
    service.subscribe("typed", &[PLACED, SHIPPED]).await;
    service.subscribe("upgraded", &[SHIPPED]).await;
    assert_eq!(service.api().admin().actions(None, 9).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_new_route_adopts_published_events_but_no_received_ones() {
    for handles_another_version in [false, true] {
        let (service, broker) = (Service::new(), Broker::new("kafka"));
        let own = service.builder().source("orders").build().unwrap();
        let mut expected = vec![own.publish_detached(placed("o", 1)).await.unwrap().id];
        if handles_another_version {
            service.subscribe("h", &["order.placed.v2"]).await;
        } else {
            expected.push(
                service
                    .api()
                    .publish_detached(placed("o", 2))
                    .await
                    .unwrap()
                    .id,
            );
        }
        let (id, payload) = (EventId::new("r").unwrap(), RawPayload::stored("{}"));
        let event = Envelope::new(
            id,
            EventType::from_static(PLACED),
            "elsewhere",
            payload,
            start_time(),
        );
        assert_eq!(own.receive(event).await.unwrap(), ReceiveOutcome::Accepted);
        let relay = service
            .builder()
            .source("orders")
            .transport(broker.shared());
        let _relay = started(relay.route(Route::to("kafka", "orders").event::<Placed>())).await;
        pass(secs(5)).await;
        let sent = broker.sent().all().into_iter().map(|(_, event)| event.id);
        assert_eq!(Vec::from_iter(sent), expected);
    }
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
    assert_eq!(api.admin().actions(None, 9).await.unwrap().len(), 1);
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
