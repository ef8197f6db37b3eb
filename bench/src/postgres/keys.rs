//! Keys beside no keys, by the whole bus: strict and replayed, few and many.

use relaybus::{BoxError, DispatcherOptions};

use super::cost::Cost;
use super::drains::Drain;
use super::report::{Goal, Report};
use super::server::Server;
use crate::figures::alternating;

const DATABASE: &str = "bench_keys";

/// One comparison: how the keyed side is drained, how the unkeyed one.
struct Pair {
    name: &'static str,
    keyed: Drain,
    unkeyed: Drain,
    goal: f64,
}

/// Settings of a dispatcher with so many slots, and completions in groups of as many.
pub(crate) fn slots(count: usize) -> DispatcherOptions {
    DispatcherOptions::default()
        .concurrency(count)
        .completion_batch(count.max(200))
}

fn pairs(events: usize) -> [Pair; 3] {
    let ten = || Drain::new(events / 2, slots(10));
    let many = || Drain::new(events, slots(BEST));
    let replay = Drain::new(events, slots(10).run_length(100).completion_batch(BEST))
        .keys(10)
        .replay();
    [
        Pair {
            name: "10 hot keys strict / unkeyed at 10",
            keyed: ten().keys(10),
            unkeyed: ten(),
            goal: 0.8,
        },
        Pair {
            name: "1,000 keys strict / unkeyed at its best",
            keyed: many().keys(1_000),
            unkeyed: many(),
            goal: 0.75,
        },
        Pair {
            name: "10 hot keys replayed / unkeyed at its best",
            keyed: replay,
            unkeyed: many(),
            goal: 0.8,
        },
    ]
}

/// Slots with which no-op deliveries without keys drain fastest, of those that [`tune`] tries.
pub(crate) const BEST: usize = 400;

/// How fast the bus drains by the number of its slots and sessions, which is all that there is to
/// tune for handlers that do nothing.
pub(crate) async fn tune(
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

/// Interleaved rounds of each pair.
pub(crate) async fn run(
    server: &mut Server,
    rounds: usize,
    percent: usize,
) -> Result<Report, BoxError> {
    let mut report = Report::new("keys");
    for pair in pairs((20_000 * percent / 100).max(200)) {
        let (mut keyed, mut unkeyed): (Vec<Cost>, Vec<Cost>) = (Vec::new(), Vec::new());
        for round in 0..rounds {
            let sides = [(&pair.keyed, &mut keyed), (&pair.unkeyed, &mut unkeyed)];
            for (drain, costs) in alternating(round, sides) {
                costs.push(drain.measure(server, DATABASE).await?);
            }
        }
        report.throughput(&format!("{}: keyed", pair.name), &keyed);
        report.throughput(&format!("{}: unkeyed", pair.name), &unkeyed);
        report.ratios(
            &format!("keys: {}", pair.name),
            &unkeyed,
            &keyed,
            Goal::AtLeast(pair.goal),
        );
    }
    server.drop(DATABASE).await?;
    Ok(report)
}
