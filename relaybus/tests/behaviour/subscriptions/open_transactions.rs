//! What handlers wait for and get when they subscribe beside a transaction that stays open.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use relaybus::store::{Intercepted, Interceptor, Part};
use relaybus::{EventBatch, RelayBus};

use super::{PLACED, SHIPPED, Service, recording, started};
use crate::kit::{pass, placed, secs, shipped};

/// Counts the changes of the subscriptions' version, each of which begins a wait for transactions.
#[derive(Default)]
struct Announcements(AtomicUsize);

impl Interceptor for Announcements {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        self.0
            .fetch_add(usize::from(name == "advance_version"), Relaxed);
        work.await
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_runs_without_a_subscription_is_not_paused_beside_a_new_one() {
    let service = Service::new();
    let (handler, by_old_worker) = recording("upgraded", &[PLACED]);
    let old = started(service.plain().handler(handler)).await;
    let mut open = old.begin().await.unwrap();
    let publish = old.publish(open.store_transaction(), placed("o", 1));
    publish.await.unwrap();

    let worker = service.builder().handler(recording("new", &[PLACED]).0);
    let worker = started(worker.handler(recording("upgraded", &[PLACED]).0)).await;
    worker.stop().await.unwrap();
    open.commit().await.unwrap();
    pass(secs(5)).await;
    assert_eq!(by_old_worker.count(), 1);

    let (handler, by_new_handler) = recording("new", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    pass(secs(15)).await;
    assert_eq!(by_new_handler.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_backfills_of_many_new_handlers_wait_for_transactions_together() {
    let service = Service::new();
    let api = service.api();
    let mut open = api.begin().await.unwrap();
    let publish = api.publish(open.store_transaction(), placed("o", 1));
    publish.await.unwrap();
    let store = Intercepted::new(service.store.clone(), Announcements::default());
    let mut builder = RelayBus::builder(store).clock(service.clock);
    let mut seen = Vec::new();
    for number in 0..12 {
        let (handler, handled) = recording(&format!("h{number}"), &[PLACED]);
        builder = builder.handler(handler);
        seen.push(handled);
    }
    let worker = started(builder).await;
    pass(secs(1)).await;
    open.commit().await.unwrap();
    pass(secs(5)).await;
    assert!(seen.iter().all(|handled| handled.count() == 1));
    assert_eq!(worker.store().0.load(Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn a_drain_beside_another_process_s_transaction_runs_the_other_handlers() {
    let service = Service::new();
    service.subscribe("known", &[SHIPPED]).await;
    let api = service.api();
    api.publish_detached(shipped("s")).await.unwrap();
    let mut open = api.begin().await.unwrap();
    let publish = api.publish(open.store_transaction(), placed("o", 1));
    publish.await.unwrap();
    let job = service.builder().handler(recording("known", &[SHIPPED]).0);
    let job = job.handler(recording("new", &[PLACED]).0).build().unwrap();
    assert_eq!(job.drain().await.unwrap(), 1);
    open.commit().await.unwrap();
    pass(secs(10)).await;
    assert_eq!(job.drain().await.unwrap(), 1);
}

/// The in-memory store does not tell a transaction's age, like PostgreSQL for another role's.
#[tokio::test(start_paused = true)]
async fn a_transaction_of_unknown_age_gives_a_new_handler_no_events_that_others_had() {
    let service = Service::new();
    service.subscribe("first", &[PLACED]).await;
    let api = service.api();
    for _ in 0..3 {
        let batch: EventBatch = (0..900).map(|number| placed("past", number)).collect();
        api.publish_all_detached(batch).await.unwrap();
        pass(secs(60)).await;
    }
    let mut open = api.begin().await.unwrap();
    let publish = api.publish(open.store_transaction(), placed("o", 1));
    let late = publish.await.unwrap().id;
    let (handler, handled) = recording("second", &[PLACED]);
    let _worker = started(service.builder().handler(handler)).await;
    open.commit().await.unwrap();
    pass(secs(15)).await;
    assert_eq!((handled.count(), &handled.all()[0].id), (1, &late));
}
