//! The overhead of metrics and the dashboard on a bus with empty handlers, and the dashboard's response times.

use relaybus::{BoxError, DispatcherOptions};
use relaybus_stores::PostgresStore;

use super::drains::Drain;
use super::keys::slots;
use super::report::{Goal, Report};
use super::server::Server;
use super::watching::{REFRESH, Watching};
use crate::figures::Figure;
use crate::postgres::pages;

const DATABASE: &str = "bench_watched";

/// The difference is smaller than that between two rounds. So rounds are many and short, the sides change
/// places, and times are summed: a median would leave out the rounds that a fetch falls into.
pub(super) async fn cost(
    server: &mut Server,
    rounds: usize,
    percent: usize,
) -> Result<Report, BoxError> {
    let mut report = Report::new("watched");
    let drains = [
        (
            "defaults",
            Drain::new(150 * percent, DispatcherOptions::default()),
        ),
        ("1,000 slots", Drain::new(600 * percent, slots(1_000))),
    ];
    for (name, mut drain) in drains {
        let mut sums = [(0.0, 0.0); 3];
        let mut plain_rates: Vec<f64> = Vec::new();
        for round in 0..rounds {
            let first_fetch = REFRESH.mul_f64((round as f64 + 0.5) / rounds as f64);
            let sides = [
                Watching::Nothing,
                Watching::Figures,
                Watching::everything(first_fetch)?,
            ];
            for side in (round..round + 3).map(|side| side % 3) {
                drain.watching = sides[side].clone();
                let cost = drain.measure(server, DATABASE).await?;
                sums[side].0 += cost.wall;
                sums[side].1 += cost.processor();
                if side == 0 {
                    plain_rates.push(1e6 / cost.wall);
                }
            }
        }
        let [plain, figures, everything] = sums;
        let unwatched: Figure =
            Figure::rate(&format!("{name}: unwatched"), 1e6 * rounds as f64 / plain.0);
        report.add(unwatched.with_samples(plain_rates), Goal::None);
        for (side, sum) in [
            ("figures", figures),
            ("figures, metrics, dashboard", everything),
        ] {
            let name = format!("{name}: with {side}");
            report.figure(&name, plain.0 / sum.0, "ratio", Goal::AtLeast(0.97));
            report.figure(
                &format!("{name}, processor"),
                plain.1 / sum.1,
                "ratio",
                Goal::None,
            );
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
