//! Where and when retries run: beside a broken worker, during an outage, and on a busy worker.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::observe::{Interest, Observer, RetryScheduled};
use relaybus::store::EventStore;
use relaybus::{BoxError, Envelope, Error, Handler, HandlerContext, RelayBus, RetryPolicy};
use relaybus_testing::StoreFactory;

use super::{Job, Task, options, stores, until};

macro_rules! tests {
    ($factory:expr) => {
        $crate::lanes::retries::tests!(
            $factory,
            a_broken_worker_leaves_its_retries_to_a_healthy_one
        );
        $crate::lanes::retries::tests!(
            $factory,
            retries_stay_on_their_worker_when_every_worker_fails
        );
        $crate::lanes::retries::tests!($factory, a_busy_worker_does_not_wait_for_a_poll_to_retry);
    };
    ($factory:expr, $name:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            $crate::lanes::retries::$name(&$factory).await;
        }
    };
}
pub(crate) use tests;

const EVENTS: usize = 40;
const ATTEMPTS: usize = 10;

#[derive(Default)]
struct Record {
    /// The workers that made each event's calls.
    calls: Mutex<HashMap<String, Vec<usize>>>,
    /// The number of retries and postponements. Each costs a claim and a write of the result.
    rescheduled: AtomicUsize,
}

impl Observer for Record {
    fn interest(&self) -> Interest {
        Interest::DELIVERY
    }

    fn retry_scheduled(&self, _: &RetryScheduled<'_>) {
        self.rescheduled.fetch_add(1, SeqCst);
    }
}

/// Runs two workers until every delivery is completed or dead. Also returns the number of dead letters.
async fn run(factory: &impl StoreFactory, fails: [bool; 2]) -> (Arc<Record>, u64) {
    let (record, mut buses) = (Arc::<Record>::default(), Vec::new());
    for (number, store) in stores(factory, 2).await.into_iter().enumerate() {
        let seen: Arc<Record> = record.clone();
        let jobs = Handler::new("jobs", move |job: Envelope<Job>, _: HandlerContext| {
            let mut calls = seen.calls.lock().unwrap();
            calls.entry(job.id.to_string()).or_default().push(number);
            let result: Result<(), BoxError> = match fails[number] {
                true => Err("the disk is full".into()),
                false => Ok(()),
            };
            std::future::ready(result)
        });
        let retry = RetryPolicy {
            attempts: Some(ATTEMPTS as u32),
            max_delay: Duration::from_millis(400),
            initial_delay: Duration::from_millis(400),
            ..RetryPolicy::default()
        };
        let builder = RelayBus::builder(store).dispatcher(options());
        let builder = builder.retry(retry).observer(record.clone()).handler(jobs);
        buses.push(builder.build().unwrap());
        buses[number].start().await.unwrap();
        until("the worker has a session", async || {
            let admin = &*buses[0].store().parts().admin;
            admin
                .sessions(Timestamp::EPOCH, Timestamp::EPOCH)
                .await
                .unwrap()
                .len()
                > number
        })
        .await;
    }
    for _ in 0..EVENTS {
        buses[0]
            .publish_detached(Job { is_long: false })
            .await
            .unwrap();
    }
    let statistics = async || buses[0].statistics().await.unwrap();
    until("every event has ended", async || {
        let left = statistics().await;
        left.pending + left.processing == 0
    })
    .await;
    let dead: u64 = statistics().await.dead;
    for bus in buses {
        bus.stop().await.unwrap();
    }
    (record, dead)
}

pub(crate) async fn a_broken_worker_leaves_its_retries_to_a_healthy_one(
    factory: &impl StoreFactory,
) {
    let (record, dead) = run(factory, [true, false]).await;
    let calls = record.calls.lock().unwrap();
    assert!(calls.values().any(|workers| workers[0] == 0), "{calls:?}");
    assert_eq!((calls.len(), dead), (EVENTS, 0), "{calls:?}");
}

pub(crate) async fn retries_stay_on_their_worker_when_every_worker_fails(
    factory: &impl StoreFactory,
) {
    let (record, dead) = run(factory, [true, true]).await;
    let calls = record.calls.lock().unwrap();
    assert_eq!(dead, EVENTS as u64);
    assert!(
        calls.values().all(|workers| workers.len() == ATTEMPTS),
        "{calls:?}"
    );
    let rescheduled: usize = record.rescheduled.load(SeqCst);
    println!(
        "{rescheduled} reschedules for {} attempts",
        EVENTS * ATTEMPTS
    );
    assert!(rescheduled <= EVENTS * ATTEMPTS * 3 / 2, "{rescheduled}");
}

/// The poll interval exceeds the test's timeout, so a retry that waits for a poll fails the test.
pub(crate) async fn a_busy_worker_does_not_wait_for_a_poll_to_retry(factory: &impl StoreFactory) {
    let calls: Arc<AtomicUsize> = Arc::default();
    let counted: Arc<AtomicUsize> = calls.clone();
    let waits = Handler::new("waits", move |_: Envelope<Task>, _: HandlerContext| {
        std::future::ready(match counted.fetch_add(1, SeqCst) {
            0..4 => Err(Error::postponed(Duration::from_millis(250))),
            _ => Ok(()),
        })
    });
    let busy = Handler::new("busy", async |_: Envelope<Job>, _: HandlerContext| {});
    let options = options().poll_interval("5m").lease("30m");
    let builder = RelayBus::builder(factory.create().await).dispatcher(options);
    let bus = builder.handler(waits).handler(busy).build().unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Task {}).await.unwrap();
    until("the event has run five times", async || {
        bus.publish_detached(Job { is_long: false }).await.unwrap();
        calls.load(SeqCst) == 5
    })
    .await;
    bus.stop().await.unwrap();
}
