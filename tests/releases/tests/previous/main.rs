//! The previous release beside the current code: an upgrade under traffic and during backfills, a crash and restart of
//! the old worker, and a rollback. The new version also has a new handler.
//!
//! Each handler publishes an `Applied` event in the transaction that completes its delivery. These
//! events are a journal of what was committed, in the same form on every store.
#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests of real processes, in real time"
)]

#[allow(dead_code, reason = "only the previous release publishes the notes")]
#[path = "../../programs/backfills.rs"]
mod backfills;
mod compile;
mod manual;
mod new_handler;
mod process;
mod scheduling;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Envelope, Event, Handler, RelayBus};
use relaybus_releases::PostgresDatabase;
use relaybus_servers::mongodb::Mongodb;
use relaybus_servers::wait::Wait;
use relaybus_stores::mongodb::MongoOptions;
use relaybus_stores::{PostgresStore, SqliteStore};
use serde::{Deserialize, Serialize};

use new_handler::NewHandler;
use process::{PROGRAM, Process};

/// The release that runs beside the current code.
const PREVIOUS: &str = "0.13.0";
/// Enough ordering keys that two workers each get some, however they divide the lanes.
const ACCOUNTS: u64 = 12;
/// How many events a worker must handle before the test moves to its next phase.
const EVENTS_PER_PHASE: u64 = 2 * ACCOUNTS;
const TAKEOVER_MARGIN: Duration = Duration::from_millis(500);

#[derive(Event, Serialize, Deserialize)]
#[event("account.changed.v1", key = account)]
struct Changed {
    account: String,
    round: u64,
}

#[derive(Event, Serialize, Deserialize)]
#[event("change.applied.v1", key = journal)]
struct Applied {
    journal: String,
    round: u64,
    worker: String,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_and_rollback_on_sqlite() {
    LazyLock::force(&PROGRAM);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let open = async || SqliteStore::open(&path).await.unwrap();
    upgrade_and_roll_back(path.to_str().unwrap(), open).await;
    let store = SqliteStore::builder(&path)
        .timers(true)
        .build()
        .await
        .unwrap();
    timers::enable_beside_the_old_worker(path.to_str().unwrap(), store).await;
    let store = SqliteStore::builder(&path)
        .scheduling(true)
        .build()
        .await
        .unwrap();
    scheduling::enable_beside_the_old_worker(path.to_str().unwrap(), store).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_and_rollback_on_postgres() {
    let server = relaybus_servers::postgres::SERVICE.shared().unwrap();
    LazyLock::force(&PROGRAM);
    let database = PostgresDatabase::create(&server).await.unwrap();
    let builder = PostgresStore::builder(database.url()).takeover_margin(TAKEOVER_MARGIN);
    upgrade_and_roll_back(&database.url(), async || builder.clone().build().unwrap()).await;
    let store = builder.clone().timers(true).build().unwrap();
    timers::enable_beside_the_old_worker(&database.url(), store).await;
    scheduling::enable_beside_the_old_worker(
        &database.url(),
        builder.scheduling(true).build().unwrap(),
    )
    .await;
    database.remove().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_and_rollback_on_mongodb() {
    // By default the server keeps the transaction of a killed process open for a minute.
    let settings = ["--setParameter=transactionLifetimeLimitSeconds=5"];
    let server = Mongodb::replica_set_with(1, &settings).unwrap();
    LazyLock::force(&PROGRAM);
    let url = server.url().replace("/?", "/releases?");
    let options = MongoOptions::new().takeover_margin(TAKEOVER_MARGIN);
    upgrade_and_roll_back(&url, async || options.clone().connect(&url).await.unwrap()).await;
    let store = options.clone().timers(true).connect(&url).await.unwrap();
    timers::enable_beside_the_old_worker(&url, store).await;
    let store = options.scheduling(true).connect(&url).await.unwrap();
    scheduling::enable_beside_the_old_worker(&url, store).await;
}

async fn upgrade_and_roll_back<S: EventStore + Clone>(url: &str, open: impl AsyncFnOnce() -> S) {
    Process::run(&["interrupt-backfills", url]).await;
    let mut traffic = Traffic {
        old: Process::start(&["publish", url]),
        new: None,
        rounds: 0,
    };
    let mut old = Process::start(&["work", url, "old"]);
    traffic.until_handled_by(&mut old).await;

    let upgrade = async {
        let store = open().await;
        store.setup().await.unwrap();
        store
    };
    let store = traffic.during("the setup ends", upgrade).await;

    // The old worker continues on the upgraded store, then shares it with a new worker.
    traffic.new = Some(publisher::<Changed>(store.clone(), "apply"));
    traffic.until_handled_by(&mut old).await;
    let handled = Arc::new(AtomicU64::new(0));
    let mut audit = NewHandler::default();
    let new = new_worker(store.clone(), &handled, audit.handler());
    audit.subscribe(&new, &mut traffic).await;
    let has_worked = || handled.load(Ordering::SeqCst) >= EVENTS_PER_PHASE;
    traffic
        .until("the new worker handles events", has_worked)
        .await;
    backfills::finish(store.clone(), "declared").await.unwrap();

    // Kill the old worker between a handler's write and its commit. The kill runs concurrently with publishing, because
    // on SQLite the hanging handler blocks the publishers.
    let kill = async {
        old.send("hang");
        until("the old worker hangs", async || old.count("hanging") == 1).await;
        drop(old);
    };
    traffic.during("the old worker is killed", kill).await;
    let mut old = Process::start(&["work", url, "restarted"]);
    traffic.until_handled_by(&mut old).await;

    // Roll back the deployment: restarted processes of the old release must handle the events that the new release
    // published.
    backfills::interrupt(store.clone(), "newer").await.unwrap();
    new.stop().await.unwrap();
    old.stop().await;
    traffic.publish_round().await;
    let publisher = traffic.new.take().unwrap();
    for account in (0..ACCOUNTS).map(|account| format!("delayed {account}")) {
        let publish = publisher.publish_detached(Changed { account, round: 0 });
        publish.delay("100ms").await.unwrap();
    }
    let replacement = Process::start(&["publish", url]);
    std::mem::replace(&mut traffic.old, replacement)
        .stop()
        .await;
    let mut old = Process::start(&["work", url, "rolled back"]);
    traffic.until_handled_by(&mut old).await;
    traffic.old.stop().await;
    until("the old worker has handled the backlog", async || {
        let backlog = store.parts().admin.backlog().await.unwrap();
        backlog.iter().all(|left| left.handler.as_str() != "apply")
    })
    .await;
    old.stop().await;
    Process::run(&["finish-backfill", url, "newer"]).await;

    audit.check(store.clone(), traffic.rounds).await;
    check_journal(store, traffic.rounds).await;
}

/// Checks that every event was applied exactly once and in key order, and that every worker took part.
async fn check_journal(store: impl EventStore, rounds: u64) {
    let journal: Arc<Mutex<Vec<Applied>>> = Arc::default();
    let entries = Arc::clone(&journal);
    let record = Handler::new("record", move |event: Envelope<Applied>, _| {
        entries.lock().unwrap().push(event.payload);
        async {}
    });
    let bus = RelayBus::builder(store).handler(record).build().unwrap();
    bus.drain().await.unwrap();
    let left = bus.statistics().await.unwrap();
    assert_eq!((left.pending, left.processing, left.dead), (0, 0, 0));

    let mut applied: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    let mut workers: BTreeSet<String> = BTreeSet::new();
    for entry in journal.lock().unwrap().drain(..) {
        applied.entry(entry.journal).or_default().push(entry.round);
        workers.insert(entry.worker);
    }
    let delayed = (0..ACCOUNTS).map(|account| (format!("journal of delayed {account}"), vec![0]));
    let published: BTreeMap<String, Vec<u64>> = (0..ACCOUNTS)
        .map(|account| (format!("journal of {account}"), (0..rounds).collect()))
        .chain(delayed)
        .collect();
    assert_eq!(applied, published);
    assert_eq!(
        Vec::from_iter(workers),
        ["new", "old", "restarted", "rolled back"]
    );
}

/// Publishes in rounds of one event per account. A rejected event fails the test.
struct Traffic {
    old: Process,
    /// The publisher that runs the current code. If set, it takes turns with the old release's publisher on each
    /// account.
    new: Option<RelayBus>,
    rounds: u64,
}

impl Traffic {
    async fn until_handled_by(&mut self, worker: &mut Process) {
        let wanted = worker.count("handled") + EVENTS_PER_PHASE;
        let has_worked = || worker.count("handled") >= wanted;
        self.until("the old worker handles events", has_worked)
            .await;
    }

    async fn during<T>(&mut self, what: &str, work: impl Future<Output = T>) -> T {
        let has_ended = AtomicBool::new(false);
        let work = async {
            let result: T = work.await;
            has_ended.store(true, Ordering::SeqCst);
            result
        };
        tokio::join!(work, self.until(what, || has_ended.load(Ordering::SeqCst))).0
    }

    /// Publishes one event per account, and repeats that until `condition` holds.
    async fn until(&mut self, what: &str, mut condition: impl FnMut() -> bool) {
        until(what, async || {
            self.publish_round().await;
            condition()
        })
        .await;
    }

    async fn publish_round(&mut self) {
        let round = self.rounds;
        let mut published = self.old.count("published");
        for account in 0..ACCOUNTS {
            match &self.new {
                Some(new) if (account + round).is_multiple_of(2) => {
                    let account = account.to_string();
                    new.publish_detached(Changed { account, round })
                        .await
                        .unwrap();
                }
                _ => {
                    self.old.send(&format!("{account} {round}"));
                    published += 1;
                }
            }
        }
        let is_stored = async || self.old.count("published") == published;
        until("the old publisher has stored its events", is_stored).await;
        self.rounds += 1;
    }
}

fn new_worker(
    store: impl EventStore + Clone,
    handled: &Arc<AtomicU64>,
    added: Handler,
) -> RelayBus {
    let (journal, handled) = (
        publisher::<Applied>(store.clone(), "record"),
        Arc::clone(handled),
    );
    let apply = Handler::transactional("apply", move |event: Envelope<Changed>, tx, _| {
        let (journal, handled) = (journal.clone(), Arc::clone(&handled));
        Box::pin(async move {
            let applied = Applied {
                journal: format!("journal of {}", event.payload.account),
                round: event.payload.round,
                worker: "new".to_owned(),
            };
            journal.publish(tx, applied).await?;
            handled.fetch_add(1, Ordering::SeqCst);
            Ok(())
        })
    });
    let options = DispatcherOptions::default().concurrency(2);
    let bus = RelayBus::builder(store)
        .transaction_timeout("60s")
        .dispatcher(options.lease("3s").poll_interval("50ms"))
        .handler(apply)
        .handler(added);
    bus.build().unwrap().any()
}

/// A bus that stores deliveries for `handler` and does not run them.
fn publisher<E: Event>(store: impl EventStore, handler: &str) -> RelayBus {
    let bus = RelayBus::builder(store)
        .transaction_timeout("60s")
        .dispatcher(DispatcherOptions::default().enabled(false))
        .handler(Handler::new(handler, async |_: Envelope<E>, _| {}));
    bus.build().unwrap().any()
}

async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    // The interval also limits the rate of the traffic.
    let wait = Wait::at_most(Duration::from_secs(120)).every(Duration::from_millis(50));
    wait.until(what, condition).await;
}
