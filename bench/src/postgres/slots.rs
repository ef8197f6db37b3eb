//! The group `postgres-slots`: how fast the bus drains a backlog with more slots and sessions.

use relaybus::{BoxError, DispatcherOptions};

use super::cost::Cost;
use super::drains::Drain;
use super::report::{Goal, Report};
use super::server::Server;
use crate::figures::alternating;

const DATABASE: &str = "bench_slots";

/// Settings of a dispatcher with so many slots, and completions in groups of as many.
pub(crate) fn slots(count: usize) -> DispatcherOptions {
    DispatcherOptions::default()
        .concurrency(count)
        .completion_batch(count.max(200))
}

/// How fast the bus drains by the number of its slots and sessions, which is all that there is to
/// tune for handlers that do nothing.
pub(crate) async fn run(
    server: &mut Server,
    rounds: usize,
    percent: usize,
) -> Result<Report, BoxError> {
    let mut report = Report::new("slots");
    let counts = [
        (10, 1),
        (50, 1),
        (200, 1),
        (800, 1),
        (800, 2),
        (1_600, 2),
        (2_400, 3),
    ];
    let mut costs: Vec<Vec<Cost>> = vec![Vec::new(); counts.len()];
    for round in 0..rounds {
        for (&(count, sessions), costs) in alternating(round, counts.iter().zip(&mut costs)) {
            let events = (count * 75).clamp(20_000, 60_000) * percent / 100;
            let drain = Drain::new(events, slots(count).sessions(sessions));
            costs.push(drain.measure(server, DATABASE).await?);
        }
    }
    let defaults = &costs[0];
    for (&(count, sessions), costs) in counts.iter().zip(&costs) {
        let name: String = format!("the whole bus with {count} slots, sessions({sessions})");
        report.throughput(&name, costs);
        report.cost(&format!("{name}: a delivery"), costs);
        report.ratios(&format!("{name} / defaults"), defaults, costs, Goal::None);
    }
    server.drop(DATABASE).await?;
    Ok(report)
}
