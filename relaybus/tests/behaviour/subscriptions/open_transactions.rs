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
async fn a_late_event_of_a_new_type_is_not_overtaken_by_one_of_an_old_type() {
    let service = Service::new();
    service.subscribe("h", &[SHIPPED]).await;
    let api = service.api();
    let mut slow = api.begin().await.unwrap();
    let publish = api.publish(slow.store_transaction(), placed("slow", 1));
    publish.await.unwrap();
    let mut open = api.begin().await.unwrap();
    let publish = api.publish(open.store_transaction(), placed("o", 1));
    let first = publish.await.unwrap().id;
    let publish = api.publish(open.store_transaction(), shipped("o"));
    let second = publish.await.unwrap().id;
    let (handler, handled) = recording("h", &[PLACED, SHIPPED]);
    let worker = started(service.builder().handler(handler)).await;
    open.commit().await.unwrap();
    pass(secs(60)).await;
    slow.rollback().await.unwrap();
    worker.until_idle().await.unwrap();
    let ids = Vec::from_iter(handled.all().into_iter().map(|event| event.id));
    assert_eq!(ids, [first, second]);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_commits_after_the_mark_raises_no_question() {
    let service = Service::new();
    service.subscribe("known", &[SHIPPED]).await;
    let api = service.api();
    let mut open = api.begin().await.unwrap();
    let publish = api.publish(open.store_transaction(), placed("o", 1));
    publish.await.unwrap();
    let (handler, handled) = recording("new", &[PLACED, SHIPPED]);
    let worker = started(service.builder().handler(handler)).await;
    open.commit().await.unwrap();
    worker.until_idle().await.unwrap();
    assert_eq!(handled.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn many_new_handlers_wait_for_transactions_together() {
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
    assert_eq!(worker.store().0.load(Relaxed), 1);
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
    let error: String = job.drain().await.unwrap_err().to_string();
    assert!(
        error.contains("waits for the in-memory transaction"),
        "{error}"
    );
    assert_eq!(service.pending().await, 0);
    open.commit().await.unwrap();
    pass(secs(10)).await;
    assert_eq!(job.drain().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_started_bus_drains_beside_its_own_open_transaction() {
    let service = Service::new();
    let (handler, handled) = recording("new", &[PLACED]);
    let worker = service.builder().handler(handler).build().unwrap();
    let mut open = worker.begin().await.unwrap();
    let publish = worker.publish(open.store_transaction(), placed("o", 1));
    publish.await.unwrap();
    worker.start().await.unwrap();
    tokio::select! {
        attempts = worker.drain() => assert!(attempts.is_err()),
        () = pass(secs(10)) => panic!("the drain waits for its caller's transaction"),
    }
    open.commit().await.unwrap();
    worker.drain().await.unwrap();
    assert_eq!(handled.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_single_runs_does_not_wait_for_a_transaction_at_every_call() {
    let service = Service::new();
    service.subscribe("known", &[SHIPPED]).await;
    let api = service.api();
    let mut open = api.begin().await.unwrap();
    let publish = api.publish(open.store_transaction(), placed("o", 1));
    publish.await.unwrap();
    let job = service.builder().handler(recording("known", &[SHIPPED]).0);
    let job = job.handler(recording("new", &[PLACED]).0).build().unwrap();
    assert_eq!(job.run_once().await.unwrap(), 0);
    // relaybus-lint: allow(publish_detached): the open transaction stands for another process
    api.publish_detached(shipped("s")).await.unwrap();
    tokio::select! {
        attempts = job.run_once() => assert_eq!(attempts.unwrap(), 1),
        () = pass(secs(1)) => panic!("the call waits for the transaction again"),
    }
    open.commit().await.unwrap();
    pass(secs(10)).await;
    assert_eq!(job.run_once().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_drain_after_a_detached_publish_waits_for_another_process_s_transaction() {
    let service = Service::new();
    let api = service.api();
    let mut open = api.begin().await.unwrap();
    let publish = api.publish(open.store_transaction(), placed("o", 1));
    publish.await.unwrap();
    let job = service.builder().handler(recording("new", &[PLACED]).0);
    let job = job.build().unwrap();
    // relaybus-lint: allow(publish_detached): the open transaction stands for another process
    job.publish_detached(placed("other", 2)).await.unwrap();
    let (handled, ()) = tokio::join!(job.drain(), async {
        pass(secs(20)).await;
        open.commit().await.unwrap();
    });
    assert_eq!(handled.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_open_transaction_gives_a_new_handler_no_events_that_others_had() {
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
