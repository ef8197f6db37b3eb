//! Deliveries go to workers that have free slots. With `RELAYBUS_FLEET=full`, the tests use more workers and the
//! default poll interval, and also check how long events wait.

#[path = "retries.rs"]
pub(crate) mod retries;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use relaybus::store::{
    ClaimRequest, EventStore, HandlerLoad, HandlerSlots, TurnRequest, Verdict, lane_of,
};
use relaybus::{DispatcherOptions, Envelope, Event, Handler, HandlerContext, RelayBus};
use relaybus_servers::wait::Wait;
use relaybus_testing::StoreFactory;
use relaybus_testing::store_suite::kit::{Worker, at, batch, event, handler};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

/// Defines the tests for a store factory. The store assigns lanes in groups of `$together`, or has no lanes if that is
/// 0.
macro_rules! tests {
    ($factory:expr, $together:expr) => {
        $crate::lanes::tests!($factory, $together, every_worker_gets_work);
        $crate::lanes::tests!(
            $factory,
            $together,
            other_workers_get_the_events_of_a_full_worker
        );
        $crate::lanes::tests!(
            $factory,
            $together,
            other_workers_get_the_events_of_a_handler_at_its_limit
        );
        $crate::lanes::tests!(
            $factory,
            $together,
            other_workers_get_the_events_of_a_stopping_worker
        );
        $crate::lanes::retries::tests!($factory);
    };
    ($factory:expr, $together:expr, $name:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            $crate::lanes::$name(&$factory, $together).await;
        }
    };
}
pub(crate) use tests;

#[derive(Event, Serialize, Deserialize)]
#[event("test.job.v1")]
struct Job {
    is_long: bool,
}

#[derive(Event, Serialize, Deserialize)]
#[event("test.task.v1")]
struct Task {}

fn is_full_size() -> bool {
    std::env::var("RELAYBUS_FLEET").is_ok_and(|size| size == "full")
}

fn options() -> DispatcherOptions {
    let interval: &str = if is_full_size() { "1s" } else { "250ms" };
    DispatcherOptions::default()
        .poll_interval(interval)
        .shutdown_timeout("10m")
}

async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(Duration::from_secs(120)).every(Duration::from_millis(100));
    wait.until(what, is_so).await;
}

/// The worker that started each event, and when.
type Started = Arc<Mutex<HashMap<String, (usize, Instant)>>>;

struct Fleet<S: EventStore> {
    buses: Vec<RelayBus<S>>,
    started: Started,
    /// Closing this semaphore ends the long call.
    long_call: Arc<Semaphore>,
}

impl<S: EventStore> Fleet<S> {
    /// Starts workers whose handler has at most `limit` slots, and publishes until each has handled an event.
    async fn start(
        factory: &impl StoreFactory<Store = S>,
        workers: usize,
        options: DispatcherOptions,
        limit: usize,
    ) -> Self {
        let mut fleet: Self = Self {
            buses: Vec::new(),
            started: Started::default(),
            long_call: Arc::new(Semaphore::new(0)),
        };
        for (number, store) in stores(factory, workers).await.into_iter().enumerate() {
            let (started, long_call) = (fleet.started.clone(), fleet.long_call.clone());
            let jobs = Handler::new("jobs", move |job: Envelope<Job>, _: HandlerContext| {
                started
                    .lock()
                    .unwrap()
                    .insert(job.id.to_string(), (number, Instant::now()));
                let long_call = long_call.clone();
                async move {
                    if job.payload.is_long {
                        drop(long_call.acquire().await);
                    } else {
                        // sleep: without lanes, one worker could otherwise win every event.
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                }
            });
            let bus = RelayBus::builder(store)
                .durable_subscriptions(false)
                .dispatcher(options.clone())
                .handler(jobs.concurrency(limit));
            fleet.buses.push(bus.build().unwrap());
            fleet.buses[number].start().await.unwrap();
        }
        let mut published: usize = 0;
        until("every worker gets work", async || {
            for bus in &fleet.buses {
                bus.publish_detached(Job { is_long: false }).await.unwrap();
                published += 1;
            }
            fleet.at_work() == workers
        })
        .await;
        until("all are handled", async || {
            fleet.started.lock().unwrap().len() == published
        })
        .await;
        fleet
    }

    fn at_work(&self) -> usize {
        let started = self.started.lock().unwrap();
        started
            .values()
            .map(|(worker, _)| worker)
            .collect::<HashSet<_>>()
            .len()
    }

    async fn publish(&self, worker: usize, is_long: bool) -> String {
        self.buses[worker]
            .publish_detached(Job { is_long })
            .await
            .unwrap()
            .id
            .to_string()
    }

    fn start_of(&self, id: &str) -> Option<(usize, Instant)> {
        self.started.lock().unwrap().get(id).copied()
    }

    /// Blocks one handler call, and checks that all later events in other lanes are handled meanwhile.
    async fn pass_a_long_call(self, case: &str, together: u8, stops: bool) {
        let long: String = self.publish(0, true).await;
        until("the long call starts", async || {
            self.start_of(&long).is_some()
        })
        .await;
        let busy: usize = self.start_of(&long).unwrap().0;
        let stopping = stops.then(|| {
            let bus = self.buses[busy].clone();
            tokio::spawn(async move { bus.stop().await.unwrap() })
        });
        let mut events: Vec<(String, Instant)> = Vec::new();
        for _ in 0..if is_full_size() { 100 } else { 30 } {
            events.push((self.publish((busy + 1) % 3, false).await, Instant::now()));
        }
        let all: usize = events.len();
        events
            .retain(|(id, _)| together == 0 || lane_of(id) / together != lane_of(&long) / together);
        until("the events pass the long call", async || {
            events.iter().all(|(id, _)| self.start_of(id).is_some())
        })
        .await;
        let wait = |(id, at): &(String, Instant)| {
            self.start_of(id).unwrap().1.saturating_duration_since(*at)
        };
        let mut waits: Vec<Duration> = events.iter().map(wait).collect();
        waits.sort_unstable();
        let p95: Duration = waits[waits.len() * 95 / 100];
        println!(
            "beside {case}: {} of {all} events passed, with a wait of {p95:.1?} at p95 and {:.1?} at most",
            waits.len(),
            waits[waits.len() - 1]
        );
        assert!(!is_full_size() || p95 <= Duration::from_secs(3));
        self.long_call.close();
        if let Some(stopping) = stopping {
            stopping.await.unwrap();
        }
        self.stop().await;
    }

    async fn stop(self) {
        for bus in self.buses {
            bus.stop().await.unwrap();
        }
    }
}

async fn stores<F: StoreFactory>(factory: &F, count: usize) -> Vec<F::Store> {
    let mut stores: Vec<F::Store> = vec![factory.create().await];
    while stores.len() < count {
        stores.push(factory.peer(&stores[0]).await.unwrap());
    }
    stores
}

pub(crate) async fn every_worker_gets_work(factory: &impl StoreFactory, together: u8) {
    // With nine workers or more, rounding each share of the lanes up can leave a MongoDB worker with none.
    let workers: usize = match (together, is_full_size()) {
        (0, _) | (1, false) => 3,
        (_, false) => 9,
        (_, true) => 30,
    };
    let fleet = Fleet::start(factory, workers, options(), 10).await;
    println!("{} of {workers} workers got work", fleet.at_work());
    fleet.stop().await;
}

pub(crate) async fn other_workers_get_the_events_of_a_full_worker(
    factory: &impl StoreFactory,
    together: u8,
) {
    let fleet = Fleet::start(factory, 3, options().concurrency(1), 10).await;
    fleet
        .pass_a_long_call("a full worker", together, false)
        .await;
}

pub(crate) async fn other_workers_get_the_events_of_a_handler_at_its_limit(
    factory: &impl StoreFactory,
    together: u8,
) {
    let fleet = Fleet::start(factory, 3, options(), 1).await;
    fleet
        .pass_a_long_call("a full handler", together, false)
        .await;
}

pub(crate) async fn other_workers_get_the_events_of_a_stopping_worker(
    factory: &impl StoreFactory,
    together: u8,
) {
    let fleet = Fleet::start(factory, 3, options(), 10).await;
    fleet
        .pass_a_long_call("a stopping worker", together, true)
        .await;
}

pub(crate) async fn a_canary_gets_the_events_of_a_new_type(
    factory: &impl StoreFactory,
    _together: u8,
) {
    let mut stores = stores(factory, 2).await.into_iter();
    let mut builder = || {
        RelayBus::builder(stores.next().unwrap())
            .durable_subscriptions(false)
            .dispatcher(options())
    };
    let jobs = Handler::new("jobs", async |_: Envelope<Job>, _: HandlerContext| {});
    let old = builder().handler(jobs).build().unwrap();
    let handled: Arc<Semaphore> = Arc::new(Semaphore::new(0));
    let counted = handled.clone();
    let tasks = Handler::new("jobs", move |_: Envelope<Task>, _: HandlerContext| {
        counted.add_permits(1);
        async {}
    });
    // Setting a version makes the worker store its status report before `start` returns.
    let canary = builder().version("2").handler(tasks).build().unwrap();
    old.start().await.unwrap();
    canary.start().await.unwrap();
    let began: Instant = Instant::now();
    for _ in 0..40 {
        canary.publish_detached(Task {}).await.unwrap();
    }
    until("the canary gets all", async || {
        handled.available_permits() == 40
    })
    .await;
    println!("the canary ran 40 of 40 events in {:.1?}", began.elapsed());
    old.stop().await.unwrap();
    canary.stop().await.unwrap();
}

/// Runs the dispatch cycles of three sessions directly, so the test does not wait in real time.
pub(crate) async fn a_busy_worker_keeps_its_lanes_until_another_has_a_free_slot(
    factory: &impl StoreFactory,
) {
    let store = Arc::new(factory.create().await);
    let mut workers: Vec<Worker<_>> = Vec::new();
    for _ in 0..3 {
        workers.push(Worker::open(&store, &["h"], at(0)).await);
    }
    let drafts = (0..60).map(|number| event(&format!("e-{number}")));
    store
        .parts()
        .outbox
        .append_alone(&batch(drafts, at(0)))
        .await
        .unwrap();
    let (long, short) = (Some(Duration::from_secs(600)), Some(Duration::ZERO));
    sweep(&mut workers, [None; 3]).await;
    let shares: Vec<BTreeSet<String>> = claimable(&mut workers).await;
    assert!(shares.iter().all(|share| !share.is_empty()), "{shares:?}");
    sweep(&mut workers, [short; 3]).await;
    sweep(&mut workers, [long; 3]).await;
    assert_eq!(claimable(&mut workers).await, shares, "all are full");
    sweep(&mut workers, [long, long, None]).await;
    let counts: Vec<usize> = claimable(&mut workers)
        .await
        .iter()
        .map(BTreeSet::len)
        .collect();
    assert_eq!(counts, [0, 0, 60], "one has a spare slot");
    sweep(&mut workers, [None; 3]).await;
    let shares: Vec<BTreeSet<String>> = claimable(&mut workers).await;
    assert!(shares.iter().all(|share| !share.is_empty()), "{shares:?}");
}

/// Lets each worker sweep five times, and report for how long all its slots have been busy.
async fn sweep<S: EventStore>(workers: &mut [Worker<S>], full_for: [Option<Duration>; 3]) {
    for _ in 0..5 {
        for (worker, full_for) in workers.iter_mut().zip(full_for) {
            let loads: [HandlerLoad; 1] = [HandlerLoad::new(handler("h"), full_for)];
            let mut request: TurnRequest<'_> = TurnRequest::new(at(1));
            (request.sweep, request.loads) = (true, &loads);
            worker.send(&request).await.unwrap();
        }
    }
}

/// Returns the events that each worker can claim from the lanes that it already owns.
async fn claimable<S: EventStore>(workers: &mut [Worker<S>]) -> Vec<BTreeSet<String>> {
    let slots: [HandlerSlots; 1] = [HandlerSlots::new(handler("h"), 100)];
    let request = TurnRequest::new(at(1)).claiming(ClaimRequest::new(&slots, 100, 1));
    let mut all: Vec<BTreeSet<String>> = Vec::new();
    for worker in workers {
        let mut ids: BTreeSet<String> = BTreeSet::new();
        for run in worker.send(&request).await.unwrap().runs {
            let lease = &run.deliveries[0].lease;
            worker.settle(lease, Verdict::Release, at(1)).await;
            ids.insert(lease.event_id.to_string());
        }
        all.push(ids);
    }
    all
}
