//! The concurrent publishers of the headline workload. The benchmark and the peers both compile this file.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use tokio::task::JoinSet;

use super::order::{Order, PUBLISHERS};

type Failure = Box<dyn Error + Send + Sync>;

/// Calls `publish` once for each of `events` orders, from [`PUBLISHERS`] tasks, and returns the seconds
/// that this took.
pub(crate) async fn run<P, F>(events: usize, keys: usize, publish: P) -> Result<f64, Failure>
where
    P: Fn(Order) -> F + Clone + Send + 'static,
    F: Future<Output = Result<(), Failure>> + Send,
{
    let next: Arc<AtomicUsize> = Arc::default();
    let mut tasks: JoinSet<Result<(), Failure>> = JoinSet::new();
    let started: Instant = Instant::now();
    for _ in 0..PUBLISHERS {
        let next: Arc<AtomicUsize> = Arc::clone(&next);
        let publish: P = publish.clone();
        tasks.spawn(async move {
            loop {
                let number: usize = next.fetch_add(1, Ordering::Relaxed);
                if number >= events {
                    return Ok(());
                }
                let published: F = publish(Order::new(number, keys));
                published.await?;
            }
        });
    }
    while let Some(finished) = tasks.join_next().await {
        finished??;
    }
    Ok(started.elapsed().as_secs_f64())
}
