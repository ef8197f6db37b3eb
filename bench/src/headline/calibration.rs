//! Finds a peer's best settings on this machine: each candidate runs a shorter version of the cell, and the fastest is kept.

use relaybus::BoxError;

use super::tuning::{
    GEARS_PARTITIONS, OBIX_BUFFER, OBIX_CACHE, OBIX_PAGE, RIVERQUEUE_COOLDOWN, RIVERQUEUE_WORKERS,
    Setting,
};
use super::{Cell, Measurement, Phase, Scenario};

/// Values for some of a peer's settings.
pub(crate) type Choice = &'static [(Setting, usize)];

/// The fewest events of a trial, unless the cell has fewer. The last cooldown would dominate a shorter one.
const MIN_EVENTS: usize = 4_000;

/// River fetches at most one job per free worker and cooldown, so few workers need a short cooldown. Frequent fetches
/// find few jobs, and waste CPU time.
const RIVERQUEUE: &[Choice] = &[
    &[(RIVERQUEUE_WORKERS, 100), (RIVERQUEUE_COOLDOWN, 2)],
    &[(RIVERQUEUE_WORKERS, 100), (RIVERQUEUE_COOLDOWN, 20)],
    &[(RIVERQUEUE_WORKERS, 1_000), (RIVERQUEUE_COOLDOWN, 20)],
    &[(RIVERQUEUE_WORKERS, 1_000), (RIVERQUEUE_COOLDOWN, 60)],
    &[(RIVERQUEUE_WORKERS, 2_000), (RIVERQUEUE_COOLDOWN, 100)],
];
/// The first candidate has the defaults. The batch size belongs to the workload, so it stays.
const OBIX: &[Choice] = &[
    &[(OBIX_BUFFER, 100), (OBIX_CACHE, 1_000), (OBIX_PAGE, 1_000)],
    &[
        (OBIX_BUFFER, 1_000),
        (OBIX_CACHE, 10_000),
        (OBIX_PAGE, 1_000),
    ],
    &[
        (OBIX_BUFFER, 1_000),
        (OBIX_CACHE, 10_000),
        (OBIX_PAGE, 5_000),
    ],
];
/// Few partitions share more events in a transaction, and many handle more transactions at once.
const GEARS: &[Choice] = &[
    &[(GEARS_PARTITIONS, 1)],
    &[(GEARS_PARTITIONS, 2)],
    &[(GEARS_PARTITIONS, 4)],
    &[(GEARS_PARTITIONS, 8)],
];

/// Returns the fastest candidate, or no values if the contender has nothing to choose in this cell.
pub(super) async fn best(
    name: &str,
    contender: &str,
    cell: Cell,
    mut measure: impl AsyncFnMut(Cell) -> Result<Measurement, BoxError>,
) -> Result<Choice, BoxError> {
    let (candidates, events): (&[Choice], usize) = match contender {
        _ if cell.phase == Phase::Publish || cell.scenario == Scenario::RoundTrips => (&[], 0),
        "riverqueue" => (RIVERQUEUE, cell.events.min(MIN_EVENTS.max(cell.events / 4))),
        "obix" => (OBIX, cell.events),
        "gears-low-latency" | "gears-high-throughput" => (GEARS, cell.events),
        _ => (&[], 0),
    };
    let mut best: (f64, Choice) = (0.0, &[]);
    for &choice in candidates {
        let measured: Measurement = measure(Cell {
            events,
            choice,
            ..cell
        })
        .await?;
        let rate: f64 = events as f64 * 1e6 / measured.effort.wall;
        println!(
            "calibration, {name}: {rate:.0} per second with {}",
            describe(choice)
        );
        if rate > best.0 {
            best = (rate, choice);
        }
    }
    if !best.1.is_empty() {
        println!("calibration, {name}: chose {}", describe(best.1));
    }
    Ok(best.1)
}

fn describe(choice: Choice) -> String {
    let values = choice
        .iter()
        .map(|(setting, value)| format!("{}={value}", setting.variable));
    Vec::from_iter(values).join(" ")
}
