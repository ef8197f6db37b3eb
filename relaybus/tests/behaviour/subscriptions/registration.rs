//! How `bus.start()` registers durable subscriptions, and how other buses learn about them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use relaybus::admin::{Action, PauseTarget};
use relaybus::bus::UnroutedEvents;
use relaybus::event::{EventId, EventType, RawPayload};
use relaybus::store::subscriptions::{Decision, Scan, Subscription};
use relaybus::store::{DeliveryStatus, EventStore, Intercepted, Interceptor, Part};
use relaybus::transport::ReceiveOutcome;
use relaybus::{
    Backfill, Envelope, Event, Handler, MemoryStore, RelayBus, Route, consumer, handlers,
};
use serde::{Deserialize, Serialize};

use super::{PLACED, SHIPPED, Service, id, recording, started};
use crate::kit::{
    Broker, Logged, Placed, deliveries, pass, placed, refusal, secs, shipped, start_time,
};

#[derive(Event, Serialize, Deserialize)]
#[event("crate.packed.v2", formerly = "crate.packed.v1")]
struct Packed {}

#[consumer(Packed, backfill = "7d")]
async fn count_crates(_: Packed) {}

fn received(event_type: &'static str) -> Envelope {
    let (id, payload) = (EventId::new("r").unwrap(), RawPayload::stored("{}"));
    Envelope::new(
        id,
        EventType::from_static(event_type),
        "elsewhere",
        payload,
        start_time(),
    )
}

#[tokio::test(start_paused = true)]
async fn a_paused_handler_starts_beside_an_open_transaction_and_keeps_its_pause() {
    let service = Service::new();
    let api = service.api();
    let target = PauseTarget {
        handler: id("h"),
        key: None,
    };
    service.act(Action::Pause(target.clone())).await.unwrap();
    let mut open = api.begin().await.unwrap();
    api.publish(open.store_transaction(), placed("o", 1))
        .await
        .unwrap();
    let (handler, handled) = recording("h", &[PLACED]);
    let worker = started(service.builder().handler(handler)).await;
    pass(secs(60)).await;
    assert!(!api.admin().subscriptions().await.unwrap()[0].is_ready);
    open.commit().await.unwrap();
    worker.until_idle().await.unwrap();
    assert!(api.admin().subscriptions().await.unwrap()[0].is_ready);
    assert_eq!((handled.count(), service.pending().await), (0, 1));
    service.act(Action::Resume(target)).await.unwrap();
    worker.until_idle().await.unwrap();
    assert_eq!(handled.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_catch_up_does_not_wait_for_transactions_that_began_after_it() {
    let service = Service::new();
    let api = service.api();
    let mut earlier = api.begin().await.unwrap();
    api.publish(earlier.store_transaction(), placed("o", 1))
        .await
        .unwrap();
    let (handler, handled) = recording("h", &[PLACED]);
    let worker = started(service.builder().handler(handler)).await;
    pass(secs(1)).await;
    let mut later = api.begin().await.unwrap();
    api.publish(later.store_transaction(), placed("p", 2))
        .await
        .unwrap();
    earlier.commit().await.unwrap();
    worker.until_idle().await.unwrap();
    assert_eq!(handled.count(), 1);
    later.commit().await.unwrap();
    worker.until_idle().await.unwrap();
    assert_eq!(handled.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_stale_subscription_cache_does_not_make_an_event_look_unhandled() {
    let (service, log) = (Service::new(), Logged::capture());
    let strict = started(service.builder().unrouted_events(UnroutedEvents::Reject)).await;
    let (lenient, receiver) = (
        started(service.builder()).await,
        started(service.builder().drop_unhandled_messages(true)).await,
    );
    strict.publish_detached(placed("o", 0)).await.unwrap_err();
    service.subscribe("other", &["order.paid.v1"]).await;
    let mut paid: Envelope = received("order.paid.v1");
    paid.id = EventId::new("paid").unwrap();
    receiver.receive(paid).await.unwrap();
    service.subscribe("h", &[PLACED]).await;

    strict.publish_detached(placed("o", 1)).await.unwrap();
    lenient.publish_detached(placed("o", 2)).await.unwrap();
    assert_eq!(
        receiver.receive(received(PLACED)).await.unwrap(),
        ReceiveOutcome::Accepted
    );
    assert_eq!(service.pending().await, 4);
    assert_eq!(log.with("no handler"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_route_with_a_durable_subscription_does_not_forward_received_events() {
    let (service, broker) = (Service::new(), Broker::new("kafka"));
    let route = Route::to("kafka", "orders").event::<Placed>();
    let (handler, handled) = recording("h", &[PLACED]);
    let _worker = started(
        service
            .builder()
            .transport(broker.shared())
            .source(relaybus::bus::DEFAULT_SOURCE)
            .route(route)
            .handler(handler),
    )
    .await;
    let api = service.api();
    api.receive(received(PLACED)).await.unwrap();
    let published = api.publish_detached(placed("o", 1)).await.unwrap();
    pass(secs(5)).await;
    let sent: Vec<EventId> = broker
        .sent()
        .all()
        .into_iter()
        .map(|(_, event)| event.id)
        .collect();
    assert_eq!((sent, handled.count()), (vec![published.id], 2));
}

#[tokio::test(start_paused = true)]
async fn an_old_worker_postpones_an_unknown_event_type_only_while_a_newer_worker_seems_alive() {
    let service = Service::new();
    let old = service
        .builder()
        .reports(false)
        .handler(recording("h", &[PLACED]).0);
    let old = started(old).await;
    service.subscribe("h", &[PLACED, SHIPPED]).await;
    service.api().publish_detached(shipped("o")).await.unwrap();

    pass(secs(50)).await;
    let waiting = &deliveries(&old).await[0];
    assert_eq!(
        (waiting.status, waiting.attempts),
        (DeliveryStatus::Pending, 0)
    );
    pass(secs(20)).await;
    assert_eq!(deliveries(&old).await[0].status, DeliveryStatus::Dead);
}

#[tokio::test(start_paused = true)]
async fn a_worker_resubscribes_after_the_store_loses_its_subscriptions() {
    let service = Service::new();
    let (handler, handled) = recording("h", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    let all = service
        .store
        .parts()
        .subscriptions
        .subscriptions()
        .await
        .unwrap();
    service
        .store
        .parts()
        .subscriptions
        .remove_subscriptions(&all)
        .await
        .unwrap();
    pass(secs(11)).await;
    service
        .api()
        .publish_detached(placed("o", 1))
        .await
        .unwrap();
    pass(secs(20)).await;
    assert_eq!(handled.count(), 1);
    let seen_at = service
        .store
        .parts()
        .subscriptions
        .subscriptions()
        .await
        .unwrap()[0]
        .seen_at;
    assert_eq!(seen_at, start_time().after(secs(30)));
}

#[tokio::test(start_paused = true)]
async fn a_handler_also_subscribes_to_the_former_names_of_its_event_type() {
    let service = Service::new();
    let without = refusal(service.plain().handlers(handlers![count_crates]));
    assert!(
        without.contains("durable_subscriptions(false)"),
        "{without}"
    );
    let worker = started(service.builder().handlers(handlers![count_crates])).await;
    assert_eq!(service.subscribed().await.len(), 2);
    let backfill = worker
        .admin()
        .actions(None, 1)
        .await
        .unwrap()
        .remove(0)
        .action;
    assert!(
        backfill
            .command()
            .ends_with("--since 2025-12-25T00:00:00.000000Z"),
        "{backfill:?}"
    );
}

#[test]
fn a_handler_of_raw_payloads_must_list_valid_event_types() {
    let raw = |types: &[&str]| Handler::raw("h", types, |_, _| async {});
    let builder = || RelayBus::builder(MemoryStore::new()).durable_subscriptions(false);
    assert!(refusal(builder().handler(raw(&[]))).contains("no event types"));
    assert!(refusal(builder().handler(raw(&["a b"]))).contains("in handler `h`"));
    assert!(refusal(builder().handler(raw(&["a"]).backfill(Backfill::All))).contains("backfill"));
    assert_eq!(
        builder()
            .handler(raw(&["a", "b", "a"]))
            .build()
            .unwrap()
            .handlers()
            .len(),
        2
    );
}

/// A store that simulates a race. A bus loads its subscription cache with two reads, and this store adds a
/// subscription between them.
struct Interrupted {
    inner: MemoryStore,
    has_read: AtomicBool,
    /// The calls that wait for transactions or scan events.
    slow_calls: AtomicUsize,
}

impl Interrupted {
    fn store(inner: MemoryStore) -> Intercepted<MemoryStore, Self> {
        let interrupted = Self {
            inner: inner.clone(),
            has_read: AtomicBool::new(false),

            slow_calls: AtomicUsize::new(0),
        };
        Intercepted::new(inner, interrupted)
    }

    async fn register_once<T>(&self, read: T) -> relaybus::Result<T> {
        if !self.has_read.swap(true, Ordering::Relaxed) {
            let new = Subscription::new(id("new"), EventType::from_static(PLACED), start_time());
            let mut decide = |_: Vec<Subscription>, _: &str| Decision {
                changed: vec![new.clone()],
                concerns_publishers: true,
            };
            let store = &self.inner.parts().subscriptions;
            store.change_subscriptions(&mut decide).await?;
        }
        Ok(read)
    }
}

impl Interceptor for Interrupted {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        match name {
            "version" | "subscriptions" => return self.register_once(work.await?).await,
            "advance_version" | "open_transactions" | "scan_events" => {
                self.slow_calls.fetch_add(1, Ordering::Relaxed);
            }
            _ => {}
        }
        work.await
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscription_added_during_a_cache_reload_is_not_missed() {
    let service = Service::new();
    let (handler, _) = recording("own", &[PLACED]);
    let api =
        started(RelayBus::builder(Interrupted::store(service.store.clone())).handler(handler))
            .await;
    let id = api.publish_detached(placed("o", 1)).await.unwrap().id;
    let stored = service
        .store
        .parts()
        .subscriptions
        .scan_events(Scan::All, None, 1)
        .await
        .unwrap()
        .items;
    assert_eq!((&stored[0].id, stored[0].handlers.len()), (&id, 2));
}

#[tokio::test(start_paused = true)]
async fn a_manually_dispatched_bus_receives_events_published_since_it_was_built() {
    let service = Service::new();
    let api = service.api();
    service.subscribe("first", &[PLACED]).await;
    api.publish_detached(placed("older", 0)).await.unwrap();
    pass(secs(5)).await;
    let build = |builder: relaybus::bus::RelayBusBuilder<MemoryStore>, id: &str| {
        builder.handler(recording(id, &[PLACED]).0).build().unwrap()
    };
    let worker = build(service.builder(), "worker");
    let stopped = build(service.builder(), "stopped");
    let plain = build(service.plain(), "plain");
    for number in 1..=2 {
        api.publish_detached(placed("o", number)).await.unwrap();
        pass(secs(60)).await;
        assert_eq!(worker.run_once().await.unwrap(), 1);
    }
    stopped.stop().await.unwrap();
    stopped.drain().await.unwrap_err();
    assert_eq!(plain.drain().await.unwrap(), 0);
    assert_eq!(
        service.subscribed().await,
        ["first", "worker"].map(|id| format!("{id} {PLACED}"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_wait_for_a_transaction_that_the_caller_has_open() {
    let service: Service = Service::new();
    let bus = service
        .builder()
        .handler(recording("worker", &[PLACED]).0)
        .build()
        .unwrap();
    let mut transaction = bus.begin().await.unwrap();
    bus.publish(transaction.store_transaction(), placed("o", 1))
        .await
        .unwrap();
    let error: String = bus.drain().await.unwrap_err().to_string();
    assert!(error.contains("end that transaction"), "{error}");
    transaction.commit().await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 1);
    assert_eq!(service.subscribed().await, [format!("worker {PLACED}")]);
}

#[tokio::test(start_paused = true)]
async fn only_a_new_subscription_waits_and_scans_and_only_after_start() {
    let service = Service::new();
    for is_restart in [false, true] {
        let store = Interrupted::store(service.store.clone());
        let builder = RelayBus::builder(store).clock(service.clock);
        let worker = started(builder.handler(recording("h", &[PLACED]).0)).await;
        assert_eq!(worker.store().slow_calls.load(Ordering::Relaxed), 0);
        pass(secs(60)).await;
        assert_eq!(
            worker.store().slow_calls.load(Ordering::Relaxed) == 0,
            is_restart
        );
        worker.stop().await.unwrap();
    }
}
