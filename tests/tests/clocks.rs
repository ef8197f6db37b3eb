//! The wall clock jumps forward and back, by an hour and by 20 ms, while buses run. Every event must still arrive
//! within a poll interval, and no live worker may lose its lease. This file covers the in-memory and SQLite stores.
//! Stores with a server clock have their own tests.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a failed expectation here is a failed test"
)]
#![allow(
    clippy::disallowed_methods,
    reason = "the tests own their tasks and time"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use relaybus::{
    DispatcherOptions, Envelope, Handler, MemoryStore, RelayBus,
    clock::{Clock, SystemClock, Timestamp},
    store::EventStore,
};
use relaybus_stores::SqliteStore;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

const HOUR: i64 = 3_600_000_000;
const STEPS: [i64; 4] = [HOUR, -HOUR, 20_000, -20_000];
const POLL: Duration = Duration::from_millis(500);
/// The extra delay allowed on a busy machine. It is far shorter than the one-hour jump.
const SLOW: Duration = Duration::from_secs(15);

/// A wall clock with an adjustable offset in microseconds. Clones share the offset.
#[derive(Clone, Default)]
struct WallClock(SystemClock, Arc<AtomicI64>);

impl WallClock {
    fn step(&self, micros: i64) {
        self.1.fetch_add(micros, Ordering::SeqCst);
    }
}

impl Clock for WallClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.0.now().as_micros() + self.1.load(Ordering::SeqCst))
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[derive(relaybus::Event, Serialize, Deserialize)]
#[event("clocks.ticked.v1")]
struct Ticked {
    number: u32,
    #[serde(default)]
    takes: u64,
}

/// A bus that uses `clock`, with a handler that reports when it starts and ends.
fn bus<S: EventStore>(
    store: S,
    clock: &WallClock,
    told: &UnboundedSender<(u32, bool)>,
) -> RelayBus<S> {
    let told = told.clone();
    RelayBus::builder(store)
        .source("clocks")
        .clock(clock.clone())
        .handler(Handler::new("hear", move |event: Envelope<Ticked>, _| {
            let told = told.clone();
            async move {
                let _ = told.send((event.payload.number, false));
                // sleep: the handler's work, which lasts longer than its lease.
                tokio::time::sleep(Duration::from_millis(event.payload.takes)).await;
                let _ = told.send((event.payload.number, true));
            }
        }))
        .dispatcher(DispatcherOptions::default().poll_interval(POLL).lease("3s"))
        .build()
        .unwrap()
}

fn tick(number: u32) -> Ticked {
    Ticked { number, takes: 0 }
}

/// Checks that clock jumps delay no event, whether or not the publisher and the worker share a clock.
async fn events_wait_for_no_clock<S: EventStore>(open: impl AsyncFn() -> [S; 2]) {
    for step in STEPS {
        for is_shared in [true, false] {
            let (told, mut hears) = unbounded_channel();
            let clock = WallClock::default();
            let other = if is_shared {
                clock.clone()
            } else {
                WallClock::default()
            };
            let [first, second] = open().await;
            let (publishes, works) = (bus(first, &clock, &told), bus(second, &other, &told));
            publishes.store().setup().await.unwrap();
            // These events are stored before the clock jumps and before the worker starts.
            publishes.publish_detached(tick(0)).key("k").await.unwrap();
            publishes.publish_detached(tick(1)).key("k").await.unwrap();
            clock.step(step);
            works.start().await.unwrap();
            let began = Instant::now();
            let mut next = 2;
            let mut heard = 0;
            while heard < 5 {
                let ended = tokio::time::timeout(POLL + SLOW, hears.recv()).await;
                let (number, has_ended) = ended
                    .unwrap_or_else(|_| panic!("{heard} waits after {step} us"))
                    .unwrap();
                if !has_ended {
                    continue;
                }
                assert_eq!(number, heard, "after {step} us");
                heard += 1;
                if heard == next && next < 5 {
                    // The clock also jumps in both directions while the worker runs.
                    clock.step(if next == 3 { -step } else { step });
                    publishes
                        .publish_detached(tick(next))
                        .key("k")
                        .await
                        .unwrap();
                    next += 1;
                }
            }
            assert!(began.elapsed() < (POLL + SLOW) * 4);
            works.stop().await.unwrap();
        }
    }
}

/// Checks that a clock jump does not let a second worker take over a handler that runs for longer than the lease.
async fn leases_wait_for_no_clock<S: EventStore>(open: impl AsyncFn() -> [S; 2]) {
    for step in [HOUR, -HOUR] {
        let (told, mut hears) = unbounded_channel();
        let clock = WallClock::default();
        let [first, second] = open().await;
        let (one, other) = (bus(first, &clock, &told), bus(second, &clock, &told));
        one.start().await.unwrap();
        one.publish_detached(Ticked {
            number: 7,
            takes: 5_000,
        })
        .await
        .unwrap();
        assert_eq!(
            tokio::time::timeout(SLOW, hears.recv()).await.unwrap(),
            Some((7, false))
        );
        clock.step(step);
        // This worker starts after the jump, so it cannot have observed it.
        other.start().await.unwrap();
        let next = tokio::time::timeout(SLOW, hears.recv()).await.unwrap();
        assert_eq!(
            next,
            Some((7, true)),
            "it began again after {step} us: its lease was taken"
        );
        let again = tokio::time::timeout(POLL * 3, hears.recv()).await;
        assert!(again.is_err(), "{again:?} after {step} us");
        one.stop().await.unwrap();
        other.stop().await.unwrap();
    }
}

async fn memory() -> [MemoryStore; 2] {
    let store = MemoryStore::new();
    [store.clone(), store]
}

async fn sqlite() -> [SqliteStore; 2] {
    let path = tempfile::tempdir().unwrap().keep().join("bus.db");
    [
        SqliteStore::open(&path).await.unwrap(),
        SqliteStore::open(&path).await.unwrap(),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_jumps_do_not_delay_events_in_memory() {
    events_wait_for_no_clock(memory).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_jumps_do_not_delay_events_on_sqlite() {
    events_wait_for_no_clock(sqlite).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_jumps_do_not_expire_leases_in_memory() {
    leases_wait_for_no_clock(memory).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_jumps_do_not_expire_leases_on_sqlite() {
    leases_wait_for_no_clock(sqlite).await;
}
