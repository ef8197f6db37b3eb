//! Different versions of a service that share a store without durable subscriptions.

use relaybus::admin::NeedKind;
use relaybus::event::{EventId, EventType, RawPayload};
use relaybus::transport::ReceiveOutcome;
use relaybus::{Envelope, EventBatch, MemoryStore, RelayBus};

use super::{PLACED, SHIPPED, Service, recording, started};
use crate::kit::{Broker, Logged, pass, placed, secs, shipped, start_time};

async fn problems(bus: &RelayBus<MemoryStore>) -> Vec<NeedKind> {
    let needs = bus.admin().needs().await.unwrap();
    needs.iter().map(|need| need.kind).collect()
}

#[tokio::test(start_paused = true)]
async fn missed_events_are_logged_and_reported_to_operators_until_a_backfill() {
    let (service, log) = (Service::new(), Logged::capture());
    let api = service.api();
    let earlier = service.plain().handler(recording("other", &[PLACED]).0);
    let earlier = earlier.build().unwrap();
    earlier
        .publish_detached(placed("before the handler existed", 0))
        .await
        .unwrap();
    earlier.drain().await.unwrap();
    pass(secs(1)).await;
    let worker = started(service.plain().handler(recording("h", &[PLACED]).0)).await;
    worker
        .publish_detached(placed("delivered", 1))
        .await
        .unwrap();
    pass(secs(30)).await;
    assert_eq!(problems(&api).await, []);

    for number in 2..4 {
        api.publish_detached(placed("missed", number))
            .await
            .unwrap();
        pass(secs(15)).await;
    }
    assert_eq!(log.with("is missing events").len(), 1);
    for warning in [log.with("is missing events"), log.with("has no handler")] {
        let names = |text: &str| warning[0].contains(text);
        assert!(names("`relaybus backfill"), "{warning:?}");
    }
    let need = api.admin().needs().await.unwrap().remove(0);
    assert_eq!(need.kind, NeedKind::Missed);
    assert!(
        need.detail.contains("`durable_subscriptions(false)`"),
        "{need:?}"
    );
    assert!(
        need.command.starts_with("relaybus backfill h --since"),
        "{need:?}"
    );

    worker.stop().await.unwrap();
    let (handler, handled) = recording("h", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    pass(secs(15)).await;
    assert_eq!(
        problems(&api).await,
        [NeedKind::Missed],
        "a restart does not hide the loss"
    );
    service.act(need.remedy.unwrap()).await.unwrap();
    pass(secs(2)).await;
    assert_eq!((handled.count(), problems(&api).await), (2, vec![]));
}

#[tokio::test(start_paused = true)]
async fn events_missed_before_subscribing_are_reported_despite_many_newer_events() {
    let (service, log) = (Service::new(), Logged::capture());
    let api = service.api();
    let publish = async |count: u32| {
        let events = (0..count).map(|number| placed("o-1", number));
        api.publish_all_detached(EventBatch::from_iter(events))
            .await
            .unwrap();
        pass(secs(1)).await;
    };
    // A handler that has run before adopts nothing.
    started(service.plain().handler(recording("h", &[PLACED]).0))
        .await
        .stop()
        .await
        .unwrap();
    publish(300).await;
    let (handler, handled) = recording("h", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    pass(secs(1)).await;
    publish(300).await;
    pass(secs(30)).await;
    assert_eq!(log.with("stored before it subscribed").len(), 1);
    let need = api.admin().needs().await.unwrap().remove(0);
    assert!(need.command.starts_with("relaybus backfill h --since"));
    service.act(need.remedy.unwrap()).await.unwrap();
    pass(secs(30)).await;
    assert_eq!((handled.count(), problems(&api).await), (600, vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_old_worker_stores_received_events_that_only_a_newer_worker_handles() {
    let service = Service::new();
    let old = started(service.builder().handler(recording("h", &[PLACED]).0)).await;
    let (handler, handled) = recording("h", &[PLACED, SHIPPED]);
    let new = service
        .plain()
        .transport(Broker::new("kafka").shared())
        .receive_from("kafka", ["orders"]);
    let new = started(new.handler(handler)).await;
    let event = |id: u32| {
        let (id, payload) = (
            EventId::new(id.to_string()).unwrap(),
            RawPayload::stored("{}"),
        );
        Envelope::new(
            id,
            EventType::from_static(SHIPPED),
            "elsewhere",
            payload,
            start_time(),
        )
    };
    for number in 0..20 {
        assert_eq!(
            old.receive(event(number)).await.unwrap(),
            ReceiveOutcome::Accepted
        );
        new.publish_detached(shipped(&number.to_string()))
            .await
            .unwrap();
    }
    assert_eq!(
        service.api().receive(event(20)).await.unwrap(),
        ReceiveOutcome::Ignored,
        "another service"
    );
    pass(secs(3)).await;
    old.stop().await.unwrap();
    pass(secs(10)).await;
    assert_eq!(handled.count(), 40);
}
