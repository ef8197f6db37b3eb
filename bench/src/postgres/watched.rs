//! The overhead of metrics and the dashboard on a bus with empty handlers, and the dashboard's response times.

use relaybus::{BoxError, DispatcherOptions};
use relaybus_stores::PostgresStore;

use super::drains::Drain;
use super::keys::slots;
use super::report::{Goal, Report};
use super::server::Server;
use super::watching::{REFRESH, Watching};
use crate::effort::{Effort, speedups};
use crate::figures::alternating;
use crate::postgres::pages;

const DATABASE: &str = "bench_watched";

/// The overhead is smaller than the difference between two drains. A round therefore sums several short drains of
/// each side, which together cover the dashboard's refresh interval, so that every round pays for its share of fetches.
pub(super) async fn cost(
    server: &mut Server,
    rounds: usize,
    percent: usize,
) -> Result<Report, BoxError> {
    let mut report = Report::new("watched");
    let passes = if percent < 100 { 1 } else { 8 };
    let drains = [
        (
            "defaults",
            Drain::new(150 * percent, DispatcherOptions::default()),
        ),
        ("1,000 slots", Drain::new(600 * percent, slots(1_000))),
    ];
    for (name, mut drain) in drains {
        let mut sums = [(); 3].map(|()| vec![Effort::default(); rounds]);
        for pass in 0..rounds * passes {
            let (round, step) = (pass / passes, pass % passes);
            let first_fetch = REFRESH.mul_f64((step as f64 + 0.5) / passes as f64);
            let sides = [
                Watching::Figures,
                Watching::Nothing,
                Watching::everything(first_fetch)?,
            ];
            for (side, sum) in alternating(pass, sides.into_iter().zip(&mut sums)) {
                drain.watching = side;
                let cost = drain.measure(server, DATABASE).await?;
                sum[round].wall += cost.wall;
                sum[round].cpu += cost.processor();
            }
        }
        let [figures, plain, everything] = sums;
        for (side, sum) in [
            ("figures", figures),
            ("figures, metrics, dashboard", everything),
        ] {
            let [wall, cpu] = speedups(&format!("{name}: with {side}"), &sum, &plain);
            report.add(wall, Goal::AtLeast(0.97));
            report.add(cpu, Goal::None);
        }
    }
    server.drop(DATABASE).await?;
    Ok(report)
}

pub(super) async fn pages(server: &mut Server, percent: usize) -> Result<Report, BoxError> {
    server.fresh(DATABASE).await?;
    let store = PostgresStore::builder(server.url(DATABASE)).build()?;
    pages::fill(&store, percent < 100).await?;
    server.settle(DATABASE).await?;
    let mut report = Report::new("pages");
    for figure in pages::measure(store).await? {
        report.add(figure, Goal::AtMost(100.0));
    }
    server.drop(DATABASE).await?;
    Ok(report)
}
