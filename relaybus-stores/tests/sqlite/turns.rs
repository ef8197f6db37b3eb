//! Writers get their turn beside a busy worker. Two stores lock their files separately, as two processes do.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::store::{EventStore, StoreTransaction, TransactionOptions, TurnRequest};
use relaybus_servers::wait::until;
use relaybus_stores::SqliteStore;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions, Executor};
use tokio::task::JoinSet;

use crate::kit::{Fixture, LEASE, Worker, at, fresh};

/// A worker with an endless backlog of transactional calls.
struct BusyWorker {
    calls: Arc<AtomicU64>,
    slots: JoinSet<()>,
}

impl BusyWorker {
    async fn start(fixture: &Fixture, call: Duration) -> Self {
        let (calls, mut slots) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
        for (store, calls) in std::iter::repeat_n((fixture.peer().await, Arc::clone(&calls)), 3) {
            slots.spawn(async move {
                loop {
                    let transaction = store.begin(&TransactionOptions::of_handler()).await;
                    calls.fetch_add(1, SeqCst);
                    // sleep: a slow handler, because SQLite polls for the lock in real time.
                    tokio::time::sleep(call).await;
                    transaction.unwrap().commit().await.unwrap();
                }
            });
        }
        Self { calls, slots }
    }

    /// Starts `write` during a call, and returns for how many calls it waited.
    async fn calls_during(&mut self, write: impl Future) -> u64 {
        let earlier = self.calls.load(SeqCst);
        until("a call", async || self.calls.load(SeqCst) > earlier).await;
        let first = self.calls.load(SeqCst);
        write.await;
        assert!(self.slots.try_join_next().is_none(), "a handler failed");
        self.calls.load(SeqCst) - first + 1
    }
}

/// Starts a process for each pair of a number of writers and the milliseconds of their transactions, which it counts.
async fn slow_requests(
    fixture: &Fixture,
    processes: [(usize, u64); 2],
) -> (Arc<AtomicU64>, JoinSet<()>) {
    let (begun, mut writers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    for (count, millis) in processes {
        let process = (fixture.peer().await, Arc::clone(&begun));
        for (store, begun) in std::iter::repeat_n(process, count) {
            writers.spawn(async move {
                loop {
                    // These writers overload the file, so one of them may time out.
                    if let Ok(transaction) = store.begin(&TransactionOptions::default()).await {
                        begun.fetch_add(1, SeqCst);
                        // sleep: a slow request, because SQLite polls for the lock in real time.
                        tokio::time::sleep(Duration::from_millis(millis)).await;
                        transaction.commit().await.unwrap();
                    }
                    // Once the file is deleted, `begin` fails without yielding, and the task could never be aborted.
                    tokio::task::yield_now().await;
                }
            });
        }
    }
    (begun, writers)
}

/// Publishes in a transaction if `number` is even, and otherwise without one.
async fn request(store: &SqliteStore, number: u64) {
    let event = fresh(number, 1, |_| None, at(0));
    if number % 2 == 1 {
        store.parts().outbox.append_alone(&event).await.unwrap();
        return;
    }
    let mut transaction = store.begin(&TransactionOptions::default()).await.unwrap();
    store.append(&mut transaction, &event).await.unwrap();
    transaction.commit().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_and_lease_renewals_get_their_turn_beside_long_calls() {
    let beside = async |millis: u64| {
        let fixture = Fixture::new().await;
        let mut other = Worker::new(&fixture.store, at(0)).await;
        let mut worker = BusyWorker::start(&fixture, Duration::from_millis(millis)).await;
        let mut renewal = TurnRequest::new(at(1));
        renewal.renew = Some(at(1).after(LEASE));
        let renew = async { other.session.turn(&renewal).await.unwrap() };
        let waits = [
            worker.calls_during(renew).await,
            worker.calls_during(request(&fixture.store, 0)).await,
            worker.calls_during(request(&fixture.store, 1)).await,
        ];
        // The count can include the call that begins after the write.
        assert!(waits.iter().all(|calls| *calls <= 3), "{waits:?}");
    };
    tokio::join!(beside(500), beside(2_000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_share_a_turn_and_do_not_starve_the_worker() {
    let fixture = Fixture::new().await;
    let mut worker = BusyWorker::start(&fixture, Duration::from_millis(500)).await;
    let numbers = AtomicU64::new(0);
    let next = || request(&fixture.store, numbers.fetch_add(1, SeqCst));
    // A turn is limited in time, so on an overloaded machine a round can need more of them.
    until("six requests within two calls", async || {
        worker.calls_during(join_all((0..6).map(|_| next()))).await <= 3
    })
    .await;

    let enough = worker.calls.load(SeqCst) + 4;
    let client = async || {
        while worker.calls.load(SeqCst) < enough {
            next().await;
        }
    };
    let clients = join_all((0..3).map(|_| client()));
    let ended = tokio::time::timeout(Duration::from_secs(60), clients).await;
    assert!(ended.is_ok(), "the worker makes no calls");
    assert!(worker.slots.try_join_next().is_none(), "a handler failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_makes_several_short_calls_per_turn_beside_long_transactions() {
    let fixture = Fixture::new().await;
    let (begun, _writers) = slow_requests(&fixture, [(4, 150), (1, 300)]).await;
    let transactions = async |count: u64| {
        let enough = begun.load(SeqCst) + count;
        until("transactions", async || begun.load(SeqCst) >= enough).await;
    };
    transactions(3).await;
    let mut worker = BusyWorker::start(&fixture, Duration::from_millis(5)).await;
    // A turn is limited in time, so on an overloaded machine a round can have fewer calls.
    until("two calls per long transaction", async || {
        let first = begun.load(SeqCst);
        let calls = worker.calls_during(transactions(9)).await;
        calls > 2 * (begun.load(SeqCst) - first)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quick_request_waits_for_one_long_transaction_of_each_other_process() {
    let fixture = Fixture::new().await;
    let (begun, _writers) = slow_requests(&fixture, [(1, 300), (1, 300)]).await;
    let numbers = AtomicU64::new(0);
    // On an overloaded machine, a writer can find the lock free between two turns, and overtake.
    until("twelve requests in a row keep their place", async || {
        for _ in 0..12 {
            let earlier = begun.load(SeqCst);
            until("a transaction", async || begun.load(SeqCst) > earlier).await;
            let first = begun.load(SeqCst);
            request(&fixture.store, numbers.fetch_add(1, SeqCst)).await;
            // The count can include the transaction that begins after the request.
            if begun.load(SeqCst) - first > 2 {
                return false;
            }
        }
        true
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_connection_writes_between_the_long_transactions_of_two_processes() {
    join_all([[400, 400], [400, 200], [1_000, 100]].map(writes_between_transactions)).await;
}

async fn writes_between_transactions(millis: [u64; 2]) {
    let fixture = Fixture::new().await;
    let options = SqliteConnectOptions::new().filename(fixture.folder.path().join("bus.db"));
    let mut own = options.connect().await.unwrap();
    let (begun, _writers) = slow_requests(&fixture, millis.map(|millis| (1, millis))).await;
    // The connection polls, so it can miss every gap of its five seconds.
    until("five writes in a row succeed", async || {
        for _ in 0..5 {
            let enough = begun.load(SeqCst) + 2;
            until("transactions", async || begun.load(SeqCst) >= enough).await;
            if own.execute("BEGIN IMMEDIATE; COMMIT").await.is_err() {
                return false;
            }
        }
        true
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_failed_beside_a_long_transaction_does_not_keep_its_turn() {
    let fixture = Fixture::new().await;
    let (peer, options) = (fixture.peer().await, TransactionOptions::default());
    let long = peer.begin(&options).await.unwrap();
    let error = fixture.store.begin(&options).await.unwrap_err();
    assert!(error.to_string().contains("for too long"), "{error}");
    long.commit().await.unwrap();
    let open = |name: &str| std::fs::File::open(fixture.folder.path().join(name)).unwrap();
    let files = ["bus.db.relaybus-queue", "bus.db.relaybus-gate"].map(open);
    for file in files {
        until("a free lock file", async || file.try_lock().is_ok()).await;
    }
}
