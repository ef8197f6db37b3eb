//! The headline workload: publish an event in the transaction that inserts an order, then handle each
//! event exactly once with an upsert.
//!
//! A *cell* is one contender in one scenario and one phase. This module runs the cells of a database in
//! interleaved rounds and computes their medians and ratios.

pub(crate) mod bus;
pub(crate) mod drain;
#[cfg(any(feature = "mongodb", feature = "postgres"))]
pub(crate) mod link;
#[cfg(feature = "mongodb")]
pub(crate) mod mongodb;
#[path = "../../peers/order.rs"]
pub(crate) mod order;
#[path = "../../peers/publishers.rs"]
mod publishers;
pub(crate) mod settings;
pub(crate) mod sqlite;
#[allow(dead_code, reason = "only the peers and some stores read the values")]
#[path = "../../peers/tuning.rs"]
pub(crate) mod tuning;

use relaybus::BoxError;

use crate::effort::{Effort, Watch, rate_and_cpu, speedups};
use crate::figures::{Figure, Outcome, alternating};
use drain::TotalsReader;
use publishers::Traffic;
use settings::Settings;

/// The number of events per transaction in the hand-written relays.
pub(crate) const RELAY_BATCH: usize = 100;
/// The contenders that the others are compared with.
const BASELINES: &[&str] = &[
    "riverqueue",
    "obix",
    "hand-written",
    "hand-written-locked",
    "hand-written-single",
];
/// The same for the contenders whose names start with `client-`.
const CLIENT_BASELINES: &[&str] = &["relaybus"];
/// The names of the scenarios, in the order in which they run.
const SCENARIOS: [(Scenario, &str); 9] = [
    (Scenario::Unique, "unique-keys"),
    (Scenario::Unanalyzed, "unique-keys-unanalyzed"),
    (Scenario::UniqueLatency, "unique-keys-latency"),
    (Scenario::ThousandKeys, "1000-keys"),
    (Scenario::HotKey, "hot-key"),
    (Scenario::HotKeyLatency, "hot-key-latency"),
    (Scenario::RoundTrips, "unique-keys-round-trips"),
    (Scenario::Steady, "steady"),
    (Scenario::Webhooks, "webhooks"),
];
/// The names of the phases, in the order in which they run.
const PHASES: [(Phase, &str); 3] = [
    (Phase::Publish, "publish"),
    (Phase::Handle, "handle"),
    (Phase::Combined, "combined"),
];

/// The conditions of a measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scenario {
    /// Each event has its own ordering key, and the connection is direct.
    Unique,
    /// The same, but PostgreSQL has no statistics about the backlog.
    Unanalyzed,
    /// Each event has its own ordering key, and a proxy adds 1 ms to each round trip.
    UniqueLatency,
    /// The events cycle through 1,000 ordering keys, and the connection is direct.
    ThousandKeys,
    /// All events have the same ordering key, and the connection is direct.
    HotKey,
    /// All events have the same ordering key, and a proxy adds 1 ms to each round trip.
    HotKeyLatency,
    /// Each event has its own ordering key, and a proxy counts round trips without a delay. This scenario
    /// runs only in the first round.
    RoundTrips,
    /// Like `Unique`, at 200 events per second.
    Steady,
    /// Like `Unique`, but each published event also carries a GitHub webhook.
    Webhooks,
}

/// The part of the workload that is timed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Phase {
    Publish,
    Handle,
    /// Publishers and handlers run at the same time.
    Combined,
}

/// An implementation of the workload, with the default number of events for each scenario that it runs.
#[derive(Debug)]
pub(crate) struct Contender<K: 'static> {
    pub(crate) name: &'static str,
    pub(crate) kind: K,
    pub(crate) publish: &'static [(Scenario, usize)],
    pub(crate) handle: &'static [(Scenario, usize)],
    pub(crate) combined: &'static [(Scenario, usize)],
}

/// What one measurement does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell {
    pub(crate) scenario: Scenario,
    pub(crate) phase: Phase,
    pub(crate) events: usize,
}

impl Cell {
    /// The number of ordering keys.
    pub(crate) fn keys(self) -> usize {
        match self.scenario {
            Scenario::Unique
            | Scenario::Unanalyzed
            | Scenario::UniqueLatency
            | Scenario::RoundTrips
            | Scenario::Steady
            | Scenario::Webhooks => self.events,
            Scenario::ThousandKeys => 1_000,
            Scenario::HotKey | Scenario::HotKeyLatency => 1,
        }
    }

    pub(crate) fn traffic(self) -> Traffic {
        match self.scenario {
            Scenario::Steady => Traffic::Steady,
            Scenario::Webhooks => Traffic::Webhooks,
            _ => Traffic::Orders,
        }
    }
}

/// The result of one cell in one round.
#[derive(Debug)]
pub(crate) struct Measurement {
    pub(crate) effort: Effort,
    /// The number of round trips, if the connections went through a proxy.
    pub(crate) round_trips: Option<u64>,
    /// The results that only some scenarios have, in the same order in every round.
    pub(crate) details: Vec<Figure>,
}

impl Measurement {
    pub(crate) fn new(effort: Effort, round_trips: Option<u64>) -> Self {
        Self {
            effort,
            round_trips,
            details: Vec::new(),
        }
    }
}

/// Measures how long concurrent publishers take to call `publish` for each of the cell's orders.
pub(crate) async fn time_publishers<P, F>(cell: Cell, publish: P) -> Result<Effort, BoxError>
where
    P: Fn(order::Order) -> F + Clone + Send + 'static,
    F: Future<Output = Result<(), BoxError>> + Send,
{
    let watch = Watch::machine();
    publishers::run(cell.events, cell.keys(), cell.traffic(), publish).await?;
    Ok(watch.stop())
}

/// Measures until every event has taken effect. In the combined phase, it first publishes the events, while the
/// caller's workers handle them.
pub(crate) async fn time_effects<P, F>(
    cell: Cell,
    reader: &mut impl TotalsReader,
    publish: P,
) -> Result<Effort, BoxError>
where
    P: Fn(order::Order) -> F + Clone + Send + 'static,
    F: Future<Output = Result<(), BoxError>> + Send,
{
    let watch = Watch::machine();
    if cell.phase == Phase::Combined {
        time_publishers(cell, publish).await?;
    }
    drain::wait(reader, cell, watch).await
}

/// Runs the selected cells in interleaved rounds. `measure` runs one cell on an empty database.
pub(crate) async fn compare<K: Copy>(
    contenders: &[&Contender<K>],
    settings: &Settings,
    mut measure: impl AsyncFnMut(K, Cell) -> Result<Measurement, BoxError>,
) -> Outcome {
    let mut all: Vec<Series<K>> = select(contenders, settings);
    if all.is_empty() {
        println!("no cell of this group matches the `RELAYBUS_BENCH_*` filters");
    }
    for (variable, value) in &settings.overrides {
        println!("`{variable}` is {value}, so this run does not save its results");
    }
    for round in 0..settings.rounds {
        for series in alternating(round, &mut all) {
            if round > 0 && series.cell.scenario == Scenario::RoundTrips {
                continue;
            }
            let name: String = series.name();
            let measured: Measurement = measure(series.kind, series.cell)
                .await
                .map_err(|error| format!("{name}: {error}"))?;
            println!(
                "round {}, {name}: {} events in {:.2} s",
                round + 1,
                series.cell.events,
                measured.effort.wall / 1e6
            );
            series.rounds.push(measured);
        }
    }
    Ok(all.iter().flat_map(|series| series.figures(&all)).collect())
}

fn select<K: Copy>(contenders: &[&Contender<K>], settings: &Settings) -> Vec<Series<K>> {
    let mut selected: Vec<Series<K>> = Vec::new();
    for (scenario, scenario_name) in SCENARIOS {
        for (phase, phase_name) in PHASES {
            for contender in contenders {
                let defaults: &[(Scenario, usize)] = match phase {
                    Phase::Publish => contender.publish,
                    Phase::Handle => contender.handle,
                    Phase::Combined => contender.combined,
                };
                if let Some(&(_, default)) = defaults.iter().find(|entry| entry.0 == scenario)
                    && settings.selects(contender.name, scenario_name, phase_name)
                {
                    selected.push(Series {
                        column: format!("{scenario_name}, {phase_name}"),
                        contender: contender.name,
                        kind: contender.kind,
                        cell: Cell {
                            scenario,
                            phase,
                            events: settings.events(default),
                        },
                        rounds: Vec::new(),
                    });
                }
            }
        }
    }
    selected
}

/// A cell and its measurements.
struct Series<K> {
    /// The names of the scenario and the phase. Only cells of the same column are compared.
    column: String,
    contender: &'static str,
    kind: K,
    cell: Cell,
    rounds: Vec<Measurement>,
}

impl<K> Series<K> {
    fn name(&self) -> String {
        format!("{}: {}", self.column, self.contender)
    }

    fn figures(&self, all: &[Self]) -> Vec<Figure> {
        let name: String = self.name();
        if self.cell.scenario == Scenario::RoundTrips {
            let count: Option<u64> = self.rounds.first().and_then(|round| round.round_trips);
            let per_event = |count: u64| count as f64 / self.cell.events as f64;
            return Vec::from_iter(
                count.map(|count| Figure::new(&name, per_event(count), "per event")),
            );
        }
        let efforts = self.efforts();
        let mut figures = Vec::from(rate_and_cpu(&name, &efforts));
        let reads = efforts.iter().map(|round| round.reads);
        figures.push(Figure::median(
            &format!("{name}, read calls of this process"),
            reads,
            "per event",
        ));
        let details = self.rounds.iter().take(1).flat_map(|round| &round.details);
        for (index, detail) in details.enumerate() {
            let values = self.rounds.iter().map(|round| round.details[index].value);
            let name = format!("{name}, {}", detail.name);
            figures.push(Figure::median(&name, values, detail.unit));
        }
        let is_client: bool = self.contender.starts_with("client-");
        let baselines: &[&str] = if is_client {
            CLIENT_BASELINES
        } else {
            BASELINES
        };
        for other in all {
            if other.column == self.column
                && other.contender != self.contender
                && baselines.contains(&other.contender)
            {
                let name = format!("{name} / {}", other.contender);
                figures.extend(speedups(&name, &efforts, &other.efforts()));
            }
        }
        figures
    }

    /// Each round's effort per event.
    fn efforts(&self) -> Vec<Effort> {
        self.rounds
            .iter()
            .map(|round| round.effort.each(self.cell.events))
            .collect()
    }
}
