//! The concurrent publishers of the headline workload. The benchmark and the peers both compile this file.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use tokio::task::JoinSet;

use super::arrivals::record_published;
use super::order::{Order, PUBLISHERS};

type Failure = Box<dyn Error + Send + Sync>;

const WEBHOOKS: &str = include_str!("../../examples/quickstart/data/webhooks.jsonl");

/// What the publishers send.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Traffic {
    /// Orders, as fast as possible.
    Orders,
    /// Orders that each carry one of the quickstart's webhooks, as fast as possible.
    Webhooks,
    /// Orders from twice as many publishers, which open no transaction.
    #[allow(dead_code, reason = "no peer runs this scenario")]
    Detached,
}

/// Calls `publish` once for each of `events` orders, from [`PUBLISHERS`] tasks, and returns the seconds
/// that this took.
pub(crate) async fn run<P, F>(
    events: usize,
    keys: usize,
    traffic: Traffic,
    publish: P,
) -> Result<f64, Failure>
where
    P: Fn(Order) -> F + Clone + Send + 'static,
    F: Future<Output = Result<(), Failure>> + Send,
{
    let next: Arc<AtomicUsize> = Arc::default();
    let mut tasks: JoinSet<Result<(), Failure>> = JoinSet::new();
    let webhooks: Vec<&str> = WEBHOOKS.lines().collect();
    let started: Instant = Instant::now();
    let publishers: usize = match traffic {
        Traffic::Orders | Traffic::Webhooks => PUBLISHERS,
        Traffic::Detached => 2 * PUBLISHERS,
    };
    for _ in 0..publishers {
        let next: Arc<AtomicUsize> = Arc::clone(&next);
        let publish: P = publish.clone();
        let webhooks: Vec<&str> = webhooks.clone();
        tasks.spawn(async move {
            loop {
                let number: usize = next.fetch_add(1, Ordering::Relaxed);
                if number >= events {
                    return Ok(());
                }
                let mut order: Order = Order::new(number, keys);
                match traffic {
                    Traffic::Orders | Traffic::Detached => {}
                    Traffic::Webhooks => {
                        order.webhook = serde_json::from_str(webhooks[number % webhooks.len()])?;
                    }
                }
                record_published(&order);
                let published: F = publish(order);
                published.await?;
            }
        });
    }
    while let Some(finished) = tasks.join_next().await {
        finished??;
    }
    Ok(started.elapsed().as_secs_f64())
}
