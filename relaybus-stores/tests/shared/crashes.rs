//! Poison messages in real processes: the test program starts itself again as a worker.
//!
//! Each store's tests supply the code that opens the store, and a test that calls [`work`] in the child process.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use relaybus::store::{DeliveryQuery, DeliveryStatus, EventStore};
use relaybus::{
    DispatcherOptions, Envelope, Event, Handler, HandlerContext, RelayBus, RetryPolicy,
    bus::RelayBusBuilder,
};
use relaybus_servers::ChildProcess;
use serde::{Deserialize, Serialize};

const PLACE: &str = "RELAYBUS_TEST_CRASH_PLACE";
const ATTEMPTS: &str = "RELAYBUS_TEST_CRASH_ATTEMPTS";
const JOURNAL: &str = "RELAYBUS_TEST_CRASH_JOURNAL";
/// Long enough for a worker to renew its lease in time on a busy machine.
const LEASE: Duration = Duration::from_secs(3);
/// The timeout of one test.
const WAIT_TIMEOUT: Duration = Duration::from_secs(100);
/// The number of healthy events.
const INNOCENT: usize = 9;

#[derive(Event, Serialize, Deserialize)]
#[event("test.job.v1")]
struct Job {
    name: String,
}

fn bus<S: EventStore>(store: S, attempts: u32) -> RelayBusBuilder<S> {
    let retry = RetryPolicy {
        attempts: Some(attempts),
        initial_delay: Duration::from_millis(10),
        max_delay: Duration::from_millis(50),
        ..RetryPolicy::default()
    };
    RelayBus::builder(store)
        .durable_subscriptions(false)
        .retry(retry)
        .handler(Handler::new(
            "jobs",
            async |event: Envelope<Job>, _: HandlerContext| {
                let job = event.payload.name;
                if let Some(path) = std::env::var_os(JOURNAL) {
                    let mut journal = std::fs::OpenOptions::new()
                        .append(true)
                        .create(true)
                        .open(path)
                        .unwrap();
                    writeln!(journal, "{job}").unwrap();
                }
                if job.starts_with("culprit") {
                    // Let the other deliveries of the same claim start before the crash.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    std::process::abort();
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            },
        ))
}

/// Returns the store's location if this process was started as a worker.
pub(crate) fn place() -> Option<String> {
    std::env::var(PLACE).ok()
}

/// Runs a worker until this process is killed.
pub(crate) async fn work<S: EventStore>(store: S) {
    // Exit when standard input closes, so that the worker does not outlive a killed test.
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(3);
    });
    let attempts = std::env::var(ATTEMPTS).unwrap().parse().unwrap();
    let options = DispatcherOptions::default()
        .concurrency(20)
        .lease(LEASE)
        .poll_interval("50ms");
    let bus = bus(store, attempts).dispatcher(options).build().unwrap();
    bus.start().await.unwrap();
    std::future::pending::<()>().await;
}

/// The result of one scenario.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The name and the attempt count of each dead letter.
    pub(crate) dead: Vec<(String, u32)>,
    /// The total number of handler calls for the healthy events.
    pub(crate) innocent_starts: usize,
}

/// Handles `culprits` poison messages among [`INNOCENT`] healthy events, and replaces each worker that crashes. `test`
/// names the test that serves as the worker's entry point.
pub(crate) async fn run<S: EventStore>(
    store: S,
    place: &str,
    test: &str,
    culprits: usize,
    attempts: u32,
) -> Outcome {
    let folder = tempfile::tempdir().unwrap();
    let journal = folder.path().join("journal");
    let bus = bus(store, attempts)
        .dispatcher(DispatcherOptions::default().enabled(false))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    let names = (0..culprits)
        .map(|n| format!("culprit-{n}"))
        .chain((0..INNOCENT).map(|n| format!("innocent-{n}")));
    let mut ids = std::collections::HashMap::new();
    for name in names {
        let id = bus
            .publish_detached(Job { name: name.clone() })
            .await
            .unwrap()
            .id;
        ids.insert(id, name);
    }
    let start = || worker(place, test, attempts, &journal);
    let (mut worker, began) = (start(), Instant::now());
    loop {
        let counts = bus.statistics().await.unwrap();
        if counts.pending + counts.processing == 0 {
            break;
        }
        assert!(
            began.elapsed() < WAIT_TIMEOUT,
            "not settled in time: {counts:?}"
        );
        if worker.has_exited() {
            worker = start();
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    drop(worker);
    let letters = bus
        .list_deliveries(&DeliveryQuery::all().status(DeliveryStatus::Dead))
        .await
        .unwrap()
        .deliveries;
    let mut dead: Vec<(String, u32)> = letters
        .iter()
        .map(|letter| (ids[letter.id.event_id()].clone(), letter.attempts))
        .collect();
    dead.sort();
    bus.stop().await.unwrap();
    let journal = std::fs::read_to_string(&journal).unwrap();
    Outcome {
        dead,
        innocent_starts: journal
            .lines()
            .filter(|line| line.starts_with("innocent"))
            .count(),
    }
}

fn worker(place: &str, test: &str, attempts: u32, journal: &Path) -> ChildProcess {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", test, "--nocapture"])
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
        .env(PLACE, place)
        .env(ATTEMPTS, attempts.to_string())
        .env(JOURNAL, journal);
    ChildProcess::spawn(&mut command).unwrap()
}

/// Defines the poison message tests for a store.
macro_rules! only_culprits_die {
    ($test:literal, $open:expr) => {
        async fn outcome(culprits: usize, attempts: u32) -> crate::crashes::Outcome {
            let (_guard, place, store) = $open.await;
            crate::crashes::run(store, &place, $test, culprits, attempts).await
        }

        #[tokio::test]
        async fn only_the_event_that_crashes_its_worker_is_dead_lettered() {
            assert_eq!(outcome(1, 3).await.dead, [("culprit-0".to_owned(), 4)]);
        }

        #[tokio::test]
        async fn only_the_two_events_that_crash_their_workers_are_dead_lettered() {
            assert_eq!(
                outcome(2, 3).await.dead,
                [("culprit-0".to_owned(), 4), ("culprit-1".to_owned(), 4)]
            );
        }

        #[tokio::test]
        async fn an_attempt_limit_of_one_starts_no_event_twice_after_a_crash() {
            let outcome = outcome(1, 1).await;
            assert!(
                outcome.dead.contains(&("culprit-0".to_owned(), 1)),
                "{outcome:?}"
            );
            assert!(
                outcome.dead.iter().all(|(_, attempts)| *attempts == 1),
                "{outcome:?}"
            );
            assert!(
                outcome.dead.len() <= 10 && outcome.innocent_starts <= 9,
                "{outcome:?}"
            );
        }
    };
}
pub(crate) use only_culprits_die;
