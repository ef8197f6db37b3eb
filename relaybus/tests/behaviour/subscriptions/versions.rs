//! Processes that disagree about an event's version. `tests/tests/features/changes` runs whole deployments.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use relaybus::admin::{Action, NeedKind};
use relaybus::event::{EventId, EventType, RawPayload};
use relaybus::transport::ReceiveOutcome;
use relaybus::{Envelope, Event, Handler, Route, catalog, produce};
use serde::{Deserialize, Serialize};

use super::{PLACED, Service, id, recording, started};
use crate::kit::{Broker, Logged, Placed, Seen, limited, pass, placed, secs, start_time};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", formerly = "order.placed.v1", key = order_id)]
struct Renamed {
    order_id: String,
}

/// A version of [`Placed`] with a signed `number`. `Placed` cannot decode it if the number is negative.
#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = order_id)]
struct Widened {
    order_id: String,
    number: i64,
}

#[catalog]
enum Before {
    Placed(Placed),
}

#[catalog]
enum After {
    Placed(Renamed),
}

fn received(event_type: &'static str) -> Envelope {
    let (id, payload) = (EventId::new(event_type).unwrap(), r#"{"order_id":"o"}"#);
    let event_type = EventType::from_static(event_type);
    Envelope::new(
        id,
        event_type,
        "shop",
        RawPayload::stored(payload),
        start_time(),
    )
}

#[tokio::test(start_paused = true)]
async fn a_subscription_still_receives_events_after_their_type_is_renamed() {
    let service = Service::new();
    service.subscribe("late", &[PLACED]).await;
    let order_id = "o".to_owned();
    service
        .api()
        .publish_detached(Renamed { order_id })
        .await
        .unwrap();
    let early = Handler::new("early", |_: Envelope<Renamed>, _| async {});
    let early = started(service.builder().handler(early)).await;
    early.receive(received("order.placed.v2")).await.unwrap();
    let (late, handled) = recording("late", &["order.placed.v2"]);
    let _late = started(service.builder().handler(late)).await;
    pass(secs(5)).await;
    assert_eq!(handled.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_bus_that_drops_unhandled_messages_stores_other_versions_of_its_types() {
    let service = Service::new();
    let bus = started(
        service
            .builder()
            .drop_unhandled_messages(true)
            .handler(recording("h", &[PLACED]).0),
    )
    .await;
    for name in ["order.placed.v2", "order.placed", "order.placed-V10"] {
        let outcome = bus.receive(received(name)).await.unwrap();
        assert_eq!(outcome, ReceiveOutcome::Accepted, "{name}");
    }
    for name in [
        "order.placed.v",
        "order.placedv2",
        "order.placed.2",
        "order.v1",
    ] {
        let outcome = bus.receive(received(name)).await.unwrap();
        assert_eq!(outcome, ReceiveOutcome::Ignored, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn renaming_a_routed_event_type_logs_one_warning_about_the_obsolete_route() {
    let (service, log, broker) = (Service::new(), Logged::capture(), Broker::new("kafka"));
    let relay = || service.builder().transport(broker.shared());
    let old = started(
        relay()
            .source(relaybus::bus::DEFAULT_SOURCE)
            .route(Route::catalog(produce::<Before>(), "kafka")),
    )
    .await;
    old.stop().await.unwrap();
    let new = started(
        relay()
            .source(relaybus::bus::DEFAULT_SOURCE)
            .route(Route::catalog(produce::<After>(), "kafka")),
    )
    .await;
    for number in 0..3 {
        service
            .api()
            .publish_detached(placed("o", number))
            .await
            .unwrap();
    }
    pass(secs(15)).await;
    let [from, to] =
        ["v1", "v2"].map(|version| id(&format!("relaybus.transport:kafka:order.placed.{version}")));
    assert_eq!(
        log.with(&format!("`relaybus hand-over {from} {to}`")).len(),
        1
    );
    let need = new.admin().needs().await.unwrap().remove(0);
    assert_eq!(need.remedy, Some(Action::HandOver { from, to }));
    assert_eq!(log.with("with their payloads unchanged").len(), 1);
}

/// Release 0.11.0 stored a received event of another version like a published one that has no handler.
#[tokio::test(start_paused = true)]
async fn a_new_route_compares_the_sources_of_waiting_events_that_may_have_been_received() {
    let (service, broker) = (Service::new(), Broker::new("kafka"));
    service.subscribe("h", &["order.placed.v0"]).await;
    let foreign = service.builder().source("elsewhere").build().unwrap();
    foreign.publish_detached(placed("o", 0)).await.unwrap();
    service
        .api()
        .publish_detached(placed("o", 1))
        .await
        .unwrap();
    let relay = service.builder().source("relay").transport(broker.shared());
    let relay = started(relay.route(Route::to("kafka", "orders").event::<Placed>())).await;
    relay.until_idle().await.unwrap_err();
    service
        .api()
        .publish_detached(placed("o", 2))
        .await
        .unwrap();
    let handler = id("relaybus.transport:kafka:orders");
    let backfill = Action::Backfill {
        handler,
        since: None,
    };
    service.act(backfill).await.unwrap();
    pass(secs(15)).await;
    let sent = broker.sent().all();
    assert_eq!(
        Vec::from_iter(sent.iter().map(|(_, event)| &*event.source)),
        ["api"; 2]
    );
}

#[tokio::test(start_paused = true)]
async fn the_backfill_of_a_new_route_skips_received_events() {
    let (service, broker) = (Service::new(), Broker::new("kafka"));
    let relay = |route: Route| {
        service
            .builder()
            .transport(broker.shared())
            .source(relaybus::bus::DEFAULT_SOURCE)
            .route(route)
    };
    let old = started(relay(Route::to("kafka", "orders").event::<Placed>())).await;
    let early = Handler::new("early", |_: Envelope<Renamed>, _| async {});
    let early = started(service.builder().handler(early)).await;
    let api = service.api();
    api.publish_detached(placed("o", 0)).await.unwrap();
    early.receive(received("order.placed.v2")).await.unwrap();
    pass(secs(1)).await;
    for _ in 0..3 {
        let order_id = "o".to_owned();
        api.publish_detached(Renamed { order_id }).await.unwrap();
    }
    pass(secs(5)).await;
    old.stop().await.unwrap();
    assert_eq!(broker.sent().count(), 1);
    let _new = started(relay(Route::to("kafka", "orders").event::<Renamed>())).await;
    pass(secs(15)).await;
    let handler = id("relaybus.transport:kafka:orders");
    service
        .act(Action::Backfill {
            handler,
            since: None,
        })
        .await
        .unwrap();
    pass(secs(15)).await;
    let sent = broker.sent().all();
    assert_eq!(
        Vec::from_iter(sent.iter().map(|(_, event)| &*event.source)),
        ["api"; 4]
    );
    assert_eq!(api.admin().needs().await.unwrap(), []);
}

/// Simulates a rolling deployment with events -1 and 1. The old worker cannot decode event -1, and stops
/// after `stops_after` seconds. Returns the handled events and whether there are dead letters.
async fn roll_out(stops_after: u64) -> (Vec<i64>, bool) {
    let (service, seen) = (Service::new(), Seen::<i64>::default());
    let keep = seen.clone();
    let old = Handler::new("h", move |event: Envelope<Placed>, _| {
        keep.handled(event.payload.number)
    });
    let old = started(service.builder().handler(old.retry(limited(1)))).await;
    pass(secs(1)).await;
    // The new worker postpones every event until the old worker stops, so that the old worker must try to
    // decode event -1.
    let old_has_stopped = Arc::new(AtomicBool::new(false));
    let (keep, has_stopped) = (seen.clone(), old_has_stopped.clone());
    let new = Handler::new("h", move |event: Envelope<Widened>, _| {
        let is_its_turn = has_stopped.load(Ordering::SeqCst);
        if is_its_turn {
            keep.push(event.payload.number);
        }
        std::future::ready(
            is_its_turn
                .then_some(())
                .ok_or(relaybus::Error::postponed(secs(1))),
        )
    });
    let new = started(service.builder().handler(new)).await;
    for number in [-1, 1] {
        let order_id = "o".to_owned();
        old.publish_detached(Widened { order_id, number })
            .await
            .unwrap();
    }
    pass(secs(stops_after)).await;
    old.stop().await.unwrap();
    old_has_stopped.store(true, Ordering::SeqCst);
    pass(secs(180)).await;
    let needs = new.admin().needs().await.unwrap();
    (
        seen.all(),
        needs.iter().any(|need| need.kind == NeedKind::Dead),
    )
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_event_waits_for_the_end_of_a_rolling_deployment() {
    for stops_after in [60, 540] {
        assert_eq!(roll_out(stops_after).await, (vec![-1, 1], false));
    }
    assert_eq!(
        roll_out(900).await,
        (vec![], true),
        "its only attempt has counted"
    );
}
