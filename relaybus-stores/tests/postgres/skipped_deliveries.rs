//! A claim may skip deliveries to stay cheap. A later claim must find them within a bounded number of dispatch
//! cycles.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use relaybus::store::Completed;
use relaybus::{
    DispatcherOptions, Envelope, EventBatch, Handler, RelayBus, clock::Timestamp, store::EventStore,
};
use relaybus_stores::PostgresStore;
use tokio::sync::Notify;

use crate::kit::{Schema, Worker, at, completions, fresh};

/// More deliveries than one claim takes, and more than a session can hold.
const BACKLOG: u64 = 5_000;
const LIMIT: usize = 100;

async fn store(schema: &Schema) -> PostgresStore {
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    store
}

async fn publish(
    store: &PostgresStore,
    from: u64,
    count: u64,
    key: Option<&str>,
    handlers: &[&str],
    now: Timestamp,
) {
    store
        .parts()
        .outbox
        .append_alone(&fresh(
            from,
            count,
            |_| key.map(str::to_owned),
            handlers,
            now,
        ))
        .await
        .unwrap();
}

/// Completes `done` and claims again, in separate dispatch cycles if `apart` is set. Returns the claimed keys, and
/// whether more may be due.
async fn round(
    worker: &mut Worker,
    done: &mut Vec<Completed>,
    apart: bool,
    now: Timestamp,
) -> (Vec<String>, bool) {
    if apart && !done.is_empty() {
        worker.turn(done, 0, 16, now).await.unwrap();
        done.clear();
    }
    let turn = worker.turn(done, LIMIT, 16, now).await.unwrap();
    *done = completions(&turn.runs);
    let keys = turn
        .runs
        .iter()
        .flat_map(|run| &run.deliveries)
        .filter_map(|one| one.event.key.clone());
    (keys.map(|key| key.as_str().to_owned()).collect(), turn.more)
}

#[tokio::test]
async fn an_unkeyed_backlog_does_not_starve_a_new_keyed_delivery() {
    for apart in [false, true] {
        for offset in 0..2 {
            let schema = Schema::new();
            let store = store(&schema).await;
            publish(&store, 0, BACKLOG, None, &["h"], at(0)).await;
            let mut worker = Worker::new(&store, &["h"], at(0)).await;
            let mut done = Vec::new();
            worker.sweep(&[], 0, at(0)).await.unwrap();
            for _ in 0..offset {
                worker.turn(&[], 0, 16, at(0)).await.unwrap();
            }
            for _ in 0..4 {
                round(&mut worker, &mut done, apart, at(0)).await;
            }
            publish(&store, 10_000, 1, Some("k"), &["h"], at(0)).await;
            let mut rounds = 0;
            while round(&mut worker, &mut done, apart, at(0))
                .await
                .0
                .is_empty()
            {
                rounds += 1;
                assert!(
                    rounds < 20,
                    "not found in {rounds} claims; completions apart: {apart}, offset {offset}"
                );
            }
            store.parts().backend.close().await.unwrap();
        }
    }
}

#[tokio::test]
async fn the_store_reports_more_work_until_it_has_scanned_every_handlers_deliveries() {
    let names: Vec<String> = (0..10).map(|number| format!("h{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let schema = Schema::new();
    let store = store(&schema).await;
    let mut worker = Worker::new(&store, &names, at(0)).await;
    let mut done = Vec::new();
    worker.sweep(&[], 1, at(0)).await.unwrap();
    while round(&mut worker, &mut done, false, at(0)).await.1 {}
    // No further sweep is due. Events published from now on must be claimed before the store reports that nothing is
    // left.
    for number in 0..150_usize {
        let (first, other) = (number * 7 % names.len(), number * 3 % names.len());
        let backlogs = [
            (first, 250),
            ((first + 1) % names.len(), 50 + 25 * (number as u64 % 4)),
        ];
        let from = 10_000 * number as u64;
        for (place, (of, count)) in backlogs.into_iter().enumerate() {
            publish(
                &store,
                from + 1_000 * place as u64,
                count,
                None,
                &[names[of]],
                at(0),
            )
            .await;
        }
        round(&mut worker, &mut done, false, at(0)).await;
        publish(
            &store,
            from + 5_000,
            1,
            (number % 3 == 0).then_some("k"),
            &[names[other]],
            at(0),
        )
        .await;
        let mut taken = done.len() as u64;
        while round(&mut worker, &mut done, false, at(0)).await.1 {
            taken += done.len() as u64;
        }
        let all = backlogs.iter().map(|one| one.1).sum::<u64>() + 1;
        assert_eq!(
            taken + done.len() as u64,
            all,
            "from handler {first} on, and {other}, in round {number}"
        );
    }
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_keys_next_deliveries_are_claimed_when_completing_and_claiming_are_separate_calls() {
    let schema = Schema::new();
    let store = store(&schema).await;
    publish(&store, 0, 40, Some("k"), &["h"], at(0)).await;
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    worker.sweep(&[], 0, at(0)).await.unwrap();
    let mut done = Vec::new();
    for seconds in [0, 10, 20] {
        // Sweep while the key's deliveries are still claimed, so that the sweep cannot be what finds the next ones.
        while worker
            .sweep(&[], LIMIT, at(seconds))
            .await
            .map(|turn| {
                done.extend(completions(&turn.runs));
                turn.more
            })
            .unwrap()
        {}
        let (keys, _) = round(&mut worker, &mut done, true, at(seconds)).await;
        assert!(
            !keys.is_empty(),
            "its next run was not found at second {seconds}"
        );
    }
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn an_unkeyed_backlog_does_not_starve_a_key_with_many_deliveries() {
    let schema = Schema::new();
    let store = store(&schema).await;
    publish(&store, 10_000, 400, Some("k"), &["h"], at(0)).await;
    publish(&store, 0, BACKLOG, None, &["h"], at(0)).await;
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    worker.sweep(&[], 0, at(60)).await.unwrap();
    let (mut done, mut idle) = (Vec::new(), 0);
    let mut left = 400;
    while left > 0 {
        let (keys, _) = round(&mut worker, &mut done, false, at(60)).await;
        left -= keys.len();
        idle = if keys.is_empty() { idle + 1 } else { 0 };
        assert!(
            idle < 10,
            "nothing of the key in {idle} claims, {left} are left"
        );
    }
    store.parts().backend.close().await.unwrap();
}

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("passed.counted.v1")]
struct Counted;

/// The worker has more slots than a session can hold deliveries. Each completion must make room for a new claim without
/// a poll.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_at_its_claim_limit_claims_again_without_waiting_for_a_poll() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let (ended, all) = (Arc::new(AtomicU64::new(0)), Arc::new(Notify::new()));
    let (count, last) = (Arc::clone(&ended), Arc::clone(&all));
    let counts = Handler::new("counts", move |_: Envelope<Counted>, _| {
        if count.fetch_add(1, Ordering::SeqCst) + 1 == BACKLOG {
            last.notify_one();
        }
        std::future::ready(())
    });
    let options = DispatcherOptions::default()
        .concurrency(1_000)
        .poll_interval("1h");
    let bus = RelayBus::builder(store.clone())
        .dispatcher(options)
        .handler(counts)
        .build()
        .unwrap();
    let events = (0..BACKLOG).fold(EventBatch::new(), |batch, _| batch.with(Counted));
    bus.publish_all_detached(events).await.unwrap();
    bus.start().await.unwrap();
    let done = tokio::time::timeout(Duration::from_secs(60), all.notified()).await;
    assert!(
        done.is_ok(),
        "{} of {BACKLOG} in a minute",
        ended.load(Ordering::SeqCst)
    );
    bus.stop().await.unwrap();
    store.parts().backend.close().await.unwrap();
}

/// A key's run can end in the last cycle of a sweep, which has already passed the key's next delivery.
#[tokio::test]
async fn the_store_reports_more_work_until_every_key_is_finished_whenever_a_sweep_begins() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    worker.sweep(&[], 1, at(0)).await.unwrap();
    let (mut rng, mut millis) = (fastrand::Rng::with_seed(0), 0);
    for burst in 0..200 {
        let (from, unkeyed, keyed) = (burst * 10, rng.u64(1..3), rng.u64(2..5));
        publish(&store, from, unkeyed, None, &["h"], at(millis)).await;
        publish(&store, from + 5, keyed, Some("k"), &["h"], at(millis)).await;
        let (mut done, mut claimed, mut more) = (Vec::new(), 0, true);
        while more || !done.is_empty() {
            millis += rng.i64(0..500);
            let turn = worker.turn(&done, 1, 1, at(millis)).await.unwrap();
            (done, more) = (completions(&turn.runs), turn.more);
            claimed += done.len() as u64;
        }
        assert_eq!(claimed, unkeyed + keyed, "burst {burst}");
    }
    store.parts().backend.close().await.unwrap();
}
