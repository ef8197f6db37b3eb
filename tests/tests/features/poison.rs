//! Crashes, shutdowns and rate limits of a batch handler. A worker crashes by losing its whole Tokio runtime.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use relaybus::admin::{Action, HandlerId, Retries};
use relaybus::observe::{ClaimFinished, Interest, Observer};
use relaybus::store::{AnyStore, DeliveryQuery, DeliveryStatus};
use relaybus::{
    DispatcherOptions, Error, Event, EventBatch, HandlerContext, RelayBus, Result, State, consumer,
    handlers,
};
use relaybus_testing::fault::{Fault, FaultPlan, FaultyStore, Op};
use relaybus_tests::database::TestDatabase;
use serde::{Deserialize, Serialize};

use crate::checks::until;
use crate::failures::act;

#[derive(Event, Serialize, Deserialize)]
#[event("poison.job.v1", key = key)]
struct Job {
    key: String,
    is_poison: bool,
}

#[derive(Default)]
struct Seen {
    has_crashed: AtomicBool,
    /// Makes poison messages harmless.
    is_cured: AtomicBool,
    is_rate_limited: AtomicBool,
    claimed: AtomicUsize,
    calls: Mutex<Vec<usize>>,
}

impl Observer for Seen {
    fn interest(&self) -> Interest {
        Interest::CLAIM
    }

    fn claim_finished(&self, report: &ClaimFinished<'_>) {
        self.claimed.fetch_add(report.claimed, SeqCst);
    }
}

#[consumer(
    Job,
    id = "jobs",
    batch = 50,
    retry(attempts = 1, initial_delay = "1ms"),
    on_dead = "release"
)]
async fn jobs(events: &[Job], seen: State<Seen>) -> Result {
    seen.calls.lock().unwrap().push(events.len());
    if seen.is_rate_limited.swap(false, SeqCst) {
        return Err(Error::rate_limited(Duration::ZERO));
    }
    if events.iter().any(|job| job.is_poison) && !seen.is_cured.load(SeqCst) {
        seen.has_crashed.store(true, SeqCst);
        std::future::pending::<()>().await;
    }
    Ok(())
}

async fn bus(
    database: &TestDatabase,
    seen: &Arc<Seen>,
    plan: FaultPlan,
) -> RelayBus<FaultyStore<AnyStore>> {
    let options: DispatcherOptions = DispatcherOptions::default()
        .lease("3s")
        .poll_interval("50ms");
    let builder =
        RelayBus::builder(FaultyStore::new(database.open().await, plan)).dispatcher(options);
    let builder = builder.handlers(handlers![jobs]).observer(seen.clone());
    builder.provide_shared(seen.clone()).build().unwrap()
}

async fn publish(database: &TestDatabase, events: impl Iterator<Item = (usize, bool)>) {
    let bus = bus(database, &Arc::default(), FaultPlan::new()).await;
    relaybus::store::EventStore::setup(bus.store())
        .await
        .unwrap();
    let job = |(key, is_poison): (usize, bool)| Job {
        key: key.to_string(),
        is_poison,
    };
    bus.publish_all_detached(events.map(job).collect::<EventBatch>())
        .await
        .unwrap();
}

/// Runs a worker until only dead letters are left, and returns their keys, or `None` if it crashes. With
/// `dies_in_settle`, it crashes in its first call of `StoreSession::settle`.
fn work(database: &TestDatabase, seen: &Arc<Seen>, dies_in_settle: bool) -> Option<Vec<String>> {
    let worker = async {
        let plan: FaultPlan = FaultPlan::new();
        let plan: FaultPlan = if dies_in_settle {
            plan.on(Op::Settle, 1, Fault::Hang)
        } else {
            plan
        };
        let bus = bus(database, seen, plan).await;
        bus.start().await.unwrap();
        let began: Instant = Instant::now();
        loop {
            if seen.has_crashed.swap(false, SeqCst) || !bus.store().faults().met().is_empty() {
                return None;
            }
            let left = bus
                .list_deliveries(&DeliveryQuery::all().limit(10))
                .await
                .unwrap()
                .deliveries;
            if left.iter().all(|one| one.status == DeliveryStatus::Dead) {
                bus.stop().await.unwrap();
                return Some(
                    left.iter()
                        .map(|one| one.key.as_ref().unwrap().to_string())
                        .collect(),
                );
            }
            assert!(began.elapsed() < Duration::from_secs(120), "{left:?}");
            // sleep: the bus has no signal for an empty backlog.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(worker)
    };
    std::thread::scope(|threads| threads.spawn(run).join().unwrap())
}

pub(crate) async fn only_the_poison_message_of_a_batch_is_dead_lettered_after_three_crashes(
    database: &TestDatabase,
) {
    let busy = (0..13).map(|position| (0, position == 12));
    publish(database, busy.chain((1..37).map(|key| (key, false)))).await;
    let (seen, mut crashes): (Arc<Seen>, usize) = (Arc::default(), 0);
    let dead: Vec<String> = loop {
        match work(database, &seen, false) {
            Some(dead) => break dead,
            None => crashes += 1,
        }
        assert!(
            crashes <= 3,
            "in its batch, alone in its call, and in isolation"
        );
    };
    assert_eq!((dead, crashes), (vec!["0".to_owned()], 3));
    // Check that the worker does not claim a full batch for each of the 37 single retries after the crash, which would
    // total over 700 claims. On a real database the count depends on timing, so check only in memory.
    if database.is_memory() {
        let claimed: usize = seen.claimed.load(SeqCst);
        assert!(claimed < 400, "{claimed} deliveries were claimed");
    }
}

pub(crate) async fn events_of_a_crashed_batch_are_retried_singly_instead_of_dead_lettered(
    database: &TestDatabase,
) {
    publish(database, [(0, true), (1, false)].into_iter()).await;
    let seen: Arc<Seen> = Arc::default();
    assert_eq!(work(database, &seen, false), None);
    seen.is_cured.store(true, SeqCst);
    assert_eq!(work(database, &seen, true), None);
    assert_eq!(work(database, &seen, false), Some(Vec::new()));
    assert_eq!(*seen.calls.lock().unwrap(), [2, 1, 1]);
}

pub(crate) async fn a_busy_key_is_still_batched_after_a_rate_limit(database: &TestDatabase) {
    publish(database, (0..200).map(|_| (0, false))).await;
    let seen: Arc<Seen> = Arc::default();
    seen.is_rate_limited.store(true, SeqCst);
    assert_eq!(work(database, &seen, false), Some(Vec::new()));
    let calls: Vec<usize> = seen.calls.lock().unwrap().clone();
    assert!(calls.len() <= 8, "{calls:?}");
}

/// A batch handler that is slow enough for a shutdown to begin in the middle of a run.
#[consumer(Job, id = "jobs", batch = 50)]
async fn slow_jobs(events: &[Job], seen: State<Seen>) {
    seen.calls.lock().unwrap().push(events.len());
    // sleep: a handler has no signal for the start of a shutdown.
    tokio::time::sleep(Duration::from_millis(300)).await;
}

/// Stops a worker in its first full batch, so that it releases the rest of its run.
async fn stop_in_a_run(database: &TestDatabase) {
    let seen = Arc::<Seen>::default();
    let builder = RelayBus::builder(database.open().await).handlers(handlers![slow_jobs]);
    let bus = builder.provide_shared(seen.clone()).build().unwrap();
    bus.start().await.unwrap();
    until("a batch is full", async || {
        seen.calls.lock().unwrap().contains(&50)
    })
    .await;
    bus.stop().await.unwrap();
}

pub(crate) async fn a_busy_key_is_still_batched_after_a_shutdown(database: &TestDatabase) {
    publish(database, (0..400).map(|_| (0, false))).await;
    stop_in_a_run(database).await;
    let seen = Arc::default();
    assert_eq!(work(database, &seen, false), Some(Vec::new()));
    let calls = seen.calls.lock().unwrap().clone();
    assert!(calls.len() <= 12, "{calls:?}");
}

pub(crate) async fn only_the_poison_message_is_dead_lettered_after_its_batch_was_rate_limited(
    database: &TestDatabase,
) {
    publish(database, (0..20).map(|position| (0, position == 12))).await;
    let seen = Arc::<Seen>::default();
    seen.is_rate_limited.store(true, SeqCst);
    let dead = (0..4).find_map(|_| work(database, &seen, false));
    assert_eq!(dead, Some(vec!["0".to_owned()]));
}

#[consumer(Job, id = "jobs", batch = 100, global_rate = "2/s")]
async fn limited_jobs(events: &[Job], seen: State<Seen>) {
    seen.calls.lock().unwrap().push(events.len());
}

pub(crate) async fn batches_under_global_rate_stay_large_when_consecutive_events_share_a_key(
    database: &TestDatabase,
) {
    publish(database, (0..1_000).map(|position| (position / 20, false))).await;
    let seen = Arc::<Seen>::default();
    let builder = RelayBus::builder(database.open().await).handlers(handlers![limited_jobs]);
    let bus = builder.provide_shared(seen.clone()).build().unwrap();
    bus.start().await.unwrap();
    let calls = || seen.calls.lock().unwrap().clone();
    until("all are handled", async || {
        calls().iter().sum::<usize>() == 1_000
    })
    .await;
    bus.stop().await.unwrap();
    assert!(calls().len() <= 15, "{:?}", calls());
}

/// Fails twelve times, and then crashes its worker.
#[consumer(Job, id = "jobs")]
async fn fails_then_crashes(_: Job, seen: State<Seen>, context: &HandlerContext) -> Result {
    if context.attempt() <= 12 {
        return Err(Error::lifecycle("a dependency is down"));
    }
    seen.has_crashed.store(true, SeqCst);
    std::future::pending().await
}

pub(crate) async fn ten_crashes_in_a_row_use_up_the_attempts(database: &TestDatabase) {
    publish(database, [(0, true)].into_iter()).await;
    let seen = Arc::<Seen>::default();
    let has_crashed = || async {
        let options = DispatcherOptions::default()
            .lease("3s")
            .poll_interval("50ms");
        let builder = RelayBus::builder(database.open().await).dispatcher(options);
        let builder = builder.handlers(handlers![fails_then_crashes]);
        let bus = builder.provide_shared(seen.clone()).build().unwrap();
        bus.start().await.unwrap();
        let retries = Retries::of(HandlerId::from_static("jobs"));
        until("the worker crashes or the event is dead", async || {
            act(&bus, Action::run_retries(retries.clone())).await;
            seen.has_crashed.load(SeqCst) || bus.statistics().await.unwrap().dead == 1
        })
        .await;
        seen.has_crashed.swap(false, SeqCst)
    };
    let run = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime
            .enable_all()
            .build()
            .unwrap()
            .block_on(has_crashed())
    };
    let crashes =
        (0..12).take_while(|_| std::thread::scope(|threads| threads.spawn(run).join().unwrap()));
    assert_eq!(crashes.count(), 11, "ten, and one in isolation");
}
