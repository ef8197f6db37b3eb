//! Tests that workers elect one of themselves to run a handler with `global_concurrency`, on every store.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use relaybus::{Event, EventBatch, Handler, RelayBus};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{KEYS, Opened, opened, start};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::checks::until;

/// The handler of all workers. Its calls wait until the test lets them end.
struct Gate {
    permits: Semaphore,
    calls: Mutex<Calls>,
}

#[derive(Default)]
struct Calls {
    workers: BTreeSet<u32>,
    running: usize,
    peak: usize,
    ended: u32,
}

impl Gate {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            permits: Semaphore::new(0),
            calls: Mutex::default(),
        })
    }

    async fn worker(
        self: &Arc<Self>,
        database: &TestDatabase,
        worker: u32,
        limit: Option<usize>,
    ) -> RelayBus {
        let gate: Arc<Self> = Arc::clone(self);
        let handler: Handler = Handler::raw("sync", [Opened::TYPE], move |_, _| {
            Arc::clone(&gate).call(worker)
        });
        let handler: Handler = limit.into_iter().fold(handler, Handler::global_concurrency);
        RelayBus::builder(database.open().await)
            .handler(handler)
            .build()
            .unwrap()
    }

    async fn call(self: Arc<Self>, worker: u32) {
        {
            let mut calls = self.calls.lock().unwrap();
            calls.workers.insert(worker);
            calls.running += 1;
            calls.peak = calls.peak.max(calls.running);
        }
        self.permits.acquire().await.unwrap().forget();
        let mut calls = self.calls.lock().unwrap();
        calls.running -= 1;
        calls.ended += 1;
    }

    /// Handles one event of each key, checks that exactly `limit` calls overlap, and returns the workers that made calls.
    async fn round(&self, publisher: &RelayBus, limit: usize) -> Vec<u32> {
        let events: EventBatch = (0..KEYS).map(opened).collect();
        publisher.publish_all_detached(events).await.unwrap();
        until("the limit is reached", async || {
            self.calls.lock().unwrap().peak >= limit
        })
        .await;
        self.permits.add_permits(KEYS as usize);
        until("all calls have ended", async || {
            self.calls.lock().unwrap().ended == KEYS
        })
        .await;
        let calls: Calls = std::mem::take(&mut self.calls.lock().unwrap());
        assert_eq!(calls.peak, limit);
        calls.workers.into_iter().collect()
    }
}

pub(crate) async fn only_one_of_six_workers_started_together_runs_a_handler_with_global_concurrency(
    database: &TestDatabase,
) {
    let gate: Arc<Gate> = Gate::new();
    let mut buses: Vec<RelayBus> = Vec::new();
    for worker in 0..6 {
        buses.push(gate.worker(database, worker, Some(3)).await);
    }
    let starts: JoinSet<()> = buses
        .iter()
        .cloned()
        .map(|bus| async move { start(&bus).await.unwrap() })
        .collect();
    starts.join_all().await;
    let owners: Vec<u32> = gate.round(&buses[0], 3).await;
    assert_eq!(owners.len(), 1, "{owners:?}");
    assert_eq!(gate.round(&buses[5], 3).await, owners);
    for bus in buses {
        bus.stop().await.unwrap();
    }
}

pub(crate) async fn a_rolling_deployment_can_add_change_and_remove_global_concurrency(
    database: &TestDatabase,
) {
    let gate: Arc<Gate> = Gate::new();
    let (mut old, mut in_force): (RelayBus, usize) = (gate.worker(database, 0, None).await, 10);
    start(&old).await.unwrap();
    // Wait until the first worker runs the handler. Its session opens after `start` returns, so the next worker could
    // otherwise be elected.
    assert_eq!(gate.round(&old, in_force).await, [0]);
    for (worker, limit) in [(1, Some(3)), (2, Some(5)), (3, None)] {
        let new: RelayBus = gate.worker(database, worker, limit).await;
        start(&new).await.unwrap();
        if limit.is_some() {
            assert_eq!(gate.round(&new, in_force).await, [worker - 1]);
        }
        old.stop().await.unwrap();
        in_force = limit.unwrap_or(10);
        assert_eq!(gate.round(&new, in_force).await, [worker]);
        old = new;
    }
    old.stop().await.unwrap();
}
