//! The load generator of the groups `postgres-sustained` and `postgres-fleet`, which relaybus and its peers all compile.
//!
//! A contender starts its workers and prints `ready`. It then answers each [`Load`] on its standard input with one
//! [`Handled`], both as a line of JSON.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The environment variable with the number of workers.
pub(crate) const WORKERS_VARIABLE: &str = "RELAYBUS_BENCH_WORKERS";
/// The concurrency of each worker.
pub(crate) const SLOTS: u16 = 500;
/// The events per call in a burst.
const BATCH: usize = 1_000;
/// A burst waits while this many events are unhandled.
const BACKLOG: usize = 5_000;
/// Publishing stops early after this time, and the handlers get as long again.
const TIME_LIMIT: Duration = Duration::from_secs(75);

/// The latencies of the current load's handled events.
static LATENCIES: Mutex<Vec<Duration>> = Mutex::new(Vec::new());

/// Events to publish: one per `interval`, or without an interval, in a burst.
#[derive(Deserialize, Serialize)]
pub(crate) struct Load {
    pub(crate) events: usize,
    pub(crate) interval: Option<Duration>,
}

/// The latency of each event of a [`Load`].
#[derive(Deserialize, Serialize)]
pub(crate) struct Handled {
    pub(crate) latencies: Vec<Duration>,
}

/// The payload of an event.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Tick {
    pub(crate) number: usize,
    /// When the event should have been published, so that a slow publisher cannot hide latency.
    scheduled: Duration,
    note: String,
}

impl Tick {
    /// The whole work of a handler.
    pub(crate) fn handle(&self) {
        latencies().push(now().saturating_sub(self.scheduled));
    }
}

/// The number of workers. Each has its own connections.
pub(crate) fn workers() -> Result<usize, Failure> {
    Ok(std::env::var(WORKERS_VARIABLE).map_or(Ok(3), |text| text.parse())?)
}

/// Runs loads until the standard input ends.
pub(crate) async fn serve(
    publish: impl AsyncFn(Vec<Tick>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    println!("ready");
    let mut next: usize = 0;
    // This blocks only the main thread, on which no worker runs.
    for line in std::io::stdin().lines() {
        let load: Load = serde_json::from_str(&line?)?;
        let (started, mut scheduled, mut sent): (Instant, Duration, usize) =
            (Instant::now(), now(), 0);
        while sent < load.events && started.elapsed() < TIME_LIMIT {
            let mut count: usize = BATCH.min(load.events - sent);
            if let Some(interval) = load.interval {
                (count, scheduled) = (1, scheduled + interval);
                tokio::time::sleep(scheduled.saturating_sub(now())).await;
            }
            until_handled(sent.saturating_sub(BACKLOG)).await?;
            let tick = |number: usize| Tick {
                number,
                scheduled,
                note: "x".repeat(80),
            };
            publish((next..next + count).map(tick).collect()).await?;
            (sent, next) = (sent + count, next + count);
        }
        until_handled(sent).await?;
        let latencies: Vec<Duration> = std::mem::take(&mut *latencies());
        println!("{}", serde_json::to_string(&Handled { latencies })?);
    }
    Ok(())
}

async fn until_handled(count: usize) -> Result<(), Failure> {
    let started: Instant = Instant::now();
    while latencies().len() < count {
        if started.elapsed() > TIME_LIMIT {
            return Err(format!("the workers did not handle {count} events in time").into());
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

fn latencies() -> MutexGuard<'static, Vec<Duration>> {
    LATENCIES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
