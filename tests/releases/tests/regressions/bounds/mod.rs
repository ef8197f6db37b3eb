//! Absolute limits on latency, which catch faults that all compared releases share. Only the build under test runs.

mod broken_worker;
#[expect(
    dead_code,
    reason = "a program of its own, included for its constants and for the lints"
)]
mod busy_service;
mod bystander;
mod failing_events;
mod keeping_up;
mod retry;

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::sync::RwLock;

use crate::deployment::{Deployment, pause_until, until};
use crate::{CANDIDATE, compile};

const STORES: [&str; 3] = ["PostgreSQL", "MongoDB", "SQLite"];

/// A test that loads every core holds this lock exclusively, because it would lengthen the waits of the others.
static MACHINE: RwLock<()> = RwLock::const_new(());

static PROGRAM: LazyLock<PathBuf> =
    LazyLock::new(|| compile::program(&CANDIDATE, "tests/regressions/bounds/busy_service.rs"));

/// Publishes the backlog of the scenario `trouble`, once per worker, without starting any worker.
async fn fill(url: String, trouble: &str, workers: usize) -> Deployment {
    let mut service = Deployment::new(&PROGRAM, url);
    service.arguments.push(trouble.to_owned());
    for _ in 0..workers {
        service.spawn("fill");
        service.finish().await;
    }
    service
}

/// Publishes an event at each offset in `times`, then waits up to `polls` poll intervals for the handlers. Returns the
/// latencies in poll intervals, shortest first.
async fn sorted_waits(
    service: &mut Deployment,
    kind: &str,
    times: impl Iterator<Item = Duration>,
    polls: u32,
) -> Vec<f64> {
    let began = Instant::now();
    let mut count: usize = 0;
    for time in times {
        pause_until(began + time).await;
        service.publish(kind, &count.to_string()).await;
        count += 1;
    }
    let deadline = Instant::now() + polls * busy_service::POLL;
    let wait = |id| {
        polls_between(
            service,
            &format!("published {id}"),
            &format!("handled {id}"),
        )
    };
    until("every event is handled or late", async || {
        (0..count).map(wait).all(f64::is_finite) || Instant::now() > deadline
    })
    .await;
    let mut waits: Vec<f64> = (0..count).map(wait).collect();
    waits.sort_by(f64::total_cmp);
    waits
}

/// Returns the time between two lines of the service's output, in poll intervals, or infinity if either is missing.
fn polls_between(service: &Deployment, from: &str, to: &str) -> f64 {
    match (service.times(from).first(), service.times(to).first()) {
        (Some(from), Some(to)) => (*to - *from).div_duration_f64(busy_service::POLL),
        _ => f64::INFINITY,
    }
}
