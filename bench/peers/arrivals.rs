//! The random arrivals of the headline workload's ordinary phase, and the latencies and claims of every phase. The
//! benchmark and the peers both compile this file. It sends no query of its own, so it adds nothing to the database's CPU time.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::order::Order;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The time for the last handler's commit, and for a claim that follows it.
const TAIL: Duration = Duration::from_millis(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);

/// When the publisher of each unhandled order started, by the order's id.
static UNHANDLED: Mutex<BTreeMap<i64, Instant>> = Mutex::new(BTreeMap::new());
static OBSERVED: Mutex<Observed> = Mutex::new(Observed {
    latencies: Vec::new(),
    claims: 0,
});

/// Orders that arrive independently of each other, each with its own key.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Arrivals {
    /// The number of the first order, which is also the seed of the arrival times.
    pub(crate) first: usize,
    pub(crate) events: usize,
    pub(crate) per_second: u32,
}

/// What the workers of this process have done.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Observed {
    /// For each order, the time from the start of its publisher to the end of its handler's upsert.
    pub(crate) latencies: Vec<Duration>,
    pub(crate) claims: usize,
}

impl Arrivals {
    /// Publishes each order in its own task, and waits until a handler has passed each to [`record_handled`].
    pub(crate) async fn run<F>(self, publish: impl Fn(Order) -> F) -> Result<Observed, Failure>
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let window = Duration::from_secs(self.events as u64) / self.per_second;
        take_observed();
        let mut tasks: JoinSet<Result<(), Failure>> = JoinSet::new();
        let started: Instant = Instant::now();
        let mut due: Instant = started;
        for (index, gap) in self.gaps().into_iter().enumerate() {
            due += gap;
            tokio::time::sleep_until(due.into()).await;
            let order: Order = Order::new(self.first + index, usize::MAX);
            record_published(&order);
            tasks.spawn(publish(order));
        }
        while let Some(finished) = tasks.join_next().await {
            finished??;
        }
        while !lock(&UNHANDLED).is_empty() {
            if started.elapsed() > window + HANDLER_TIMEOUT {
                return Err("the workers did not handle every order in time".into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        tokio::time::sleep(window.saturating_sub(started.elapsed()).max(TAIL)).await;
        Ok(take_observed())
    }

    /// The time before each order. The gaps are the quantiles of an exponential distribution in random order, so even
    /// a short run has the rate of a Poisson process, and its share of close arrivals.
    fn gaps(self) -> Vec<Duration> {
        let mut ranks: Vec<usize> = (0..self.events).collect();
        ranks.sort_by_key(|&rank| random(self.first + rank));
        let gap = |rank: usize| {
            let share: f64 = (rank as f64 + 0.5) / self.events as f64;
            Duration::from_secs_f64(-share.ln()) / self.per_second
        };
        ranks.into_iter().map(gap).collect()
    }
}

/// Records that the order's publisher starts.
pub(crate) fn record_published(order: &Order) {
    lock(&UNHANDLED).insert(order.id, Instant::now());
}

/// Records the order's latency, if it was passed to [`record_published`].
pub(crate) fn record_handled(order: &Order) {
    if let Some(started) = lock(&UNHANDLED).remove(&order.id) {
        lock(&OBSERVED).latencies.push(started.elapsed());
    }
}

/// Counts one query for due events, even if it found none.
pub(crate) fn record_claim() {
    lock(&OBSERVED).claims += 1;
}

/// Returns what was recorded since the previous call, and forgets the unhandled orders.
pub(crate) fn take_observed() -> Observed {
    lock(&UNHANDLED).clear();
    std::mem::take(&mut *lock(&OBSERVED))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A number from the generator SplitMix64, which is written out so that all programs get the same one.
fn random(seed: usize) -> u64 {
    let mut bits: u64 = (seed as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
