//! Waits that have an absolute bound, because a comparison cannot find a fault that the releases share. Only the candidate runs.

#[expect(
    dead_code,
    reason = "a program of its own, included for its constants and for the lints"
)]
mod busy_service;
mod bystander;
mod retry;

use std::path::PathBuf;
use std::sync::LazyLock;

use crate::deployment::Deployment;
use crate::{CANDIDATE, compile};

static PROGRAM: LazyLock<PathBuf> =
    LazyLock::new(|| compile::program(&CANDIDATE, "tests/regressions/bounds/busy_service.rs"));

/// Stores the backlog of `trouble` once for each worker. No worker runs yet.
async fn fill(url: String, trouble: &str, workers: usize) -> Deployment {
    let mut service = Deployment::new(&PROGRAM, url);
    service.arguments.push(trouble.to_owned());
    for _ in 0..workers {
        service.spawn("fill");
        service.finish().await;
    }
    service
}

/// The poll intervals between two lines, or infinity if one has not been printed.
fn polls_between(service: &Deployment, from: &str, to: &str) -> f64 {
    match (service.times(from).first(), service.times(to).first()) {
        (Some(from), Some(to)) => (*to - *from).div_duration_f64(busy_service::POLL),
        _ => f64::INFINITY,
    }
}
