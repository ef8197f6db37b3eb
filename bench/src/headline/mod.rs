//! The headline workload: publish an event in the transaction that inserts an order, then handle each
//! event exactly once with an upsert.
//!
//! A *cell* is one contender in one scenario and one phase. This module runs the cells of a database in
//! interleaved rounds and computes their medians and ratios.

#[path = "../../peers/arrivals.rs"]
pub(crate) mod arrivals;
pub(crate) mod bus;
mod calibration;
pub(crate) mod drain;
#[cfg(any(feature = "mongodb", feature = "postgres"))]
pub(crate) mod link;
#[cfg(feature = "mongodb")]
pub(crate) mod mongodb;
#[path = "../../peers/order.rs"]
pub(crate) mod order;
pub(crate) mod ordinary;
pub(crate) mod peer;
#[path = "../../peers/publishers.rs"]
mod publishers;
pub(crate) mod settings;
pub(crate) mod sqlite;
#[allow(dead_code, reason = "only the peers and some stores read the values")]
#[path = "../../peers/tuning.rs"]
pub(crate) mod tuning;

use std::time::Duration;

use relaybus::BoxError;

use crate::effort::{Effort, Watch, rate_and_cpu, speedups};
use crate::figures::{Figure, Outcome, alternating};
use arrivals::Observed;
use calibration::Choice;
use drain::TotalsReader;
pub(crate) use publishers::Traffic;
use settings::{Names, Settings};

/// The number of events per transaction in the hand-written relays.
pub(crate) const RELAY_BATCH: usize = 100;
/// The arrivals of the burst that begins the warm-up of an ordinary measurement.
const WARM_UP_BURST: usize = 200;
/// The contenders that the others are compared with.
const BASELINES: &[&str] = &[
    "riverqueue",
    "riverqueue-defaults",
    "obix",
    "gears-low-latency",
    "gears-high-throughput",
    "hand-written",
    "hand-written-locked",
    "hand-written-single",
    "limit-inline",
];
/// The same for the contenders whose names start with `client-`.
const CLIENT_BASELINES: &[&str] = &["relaybus"];
/// The names of the scenarios, in the order in which they run.
const SCENARIOS: [(Scenario, &str); 18] = [
    (Scenario::Unique, "unique-keys"),
    (Scenario::Unanalyzed, "unique-keys-unanalyzed"),
    (Scenario::Backlog(5_000), "backlog-5000"),
    (Scenario::Backlog(20_000), "backlog-20000"),
    (Scenario::UniqueLatency, "unique-keys-latency"),
    (Scenario::SlowSyncs, "slow-syncs"),
    (Scenario::Detached, "detached"),
    (Scenario::DetachedSlowSyncs, "detached-slow-syncs"),
    (Scenario::NoKeys, "no-keys"),
    (Scenario::ThousandKeys, "1000-keys"),
    (Scenario::HotKey, "hot-key"),
    (Scenario::HotKeyLatency, "hot-key-latency"),
    (Scenario::RoundTrips, "unique-keys-round-trips"),
    (Scenario::Webhooks, "webhooks"),
    (Scenario::PerSecond(20), "20-per-second"),
    (Scenario::PerSecond(200), "200-per-second"),
    (Scenario::TwoPublishes, "two-publishes"),
    (Scenario::PgBouncer, "pgbouncer"),
];
/// The names of the phases, in the order in which they run.
const PHASES: [(Phase, &str); 4] = [
    (Phase::Publish, "publish"),
    (Phase::Handle, "handle"),
    (Phase::Combined, "combined"),
    (Phase::Ordinary, "ordinary"),
];

/// The conditions of a measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scenario {
    /// Each event has its own ordering key, and the connection is direct.
    Unique,
    /// The same, but PostgreSQL has no statistics about the backlog.
    Unanalyzed,
    /// Like `Unanalyzed`, with a backlog of this size.
    Backlog(usize),
    /// Each event has its own ordering key, and a proxy adds 1 ms to each round trip.
    UniqueLatency,
    /// Like `Unique`, with 2 ms added to each of SQLite's syncs.
    SlowSyncs,
    /// Like `Unique`, but 16 publishers store their events without an order or a transaction.
    Detached,
    /// Like `Detached`, with 2 ms added to each of SQLite's syncs.
    DetachedSlowSyncs,
    /// Like `Unique`, but the events of the backlog have no ordering key.
    NoKeys,
    /// The events cycle through 1,000 ordering keys, and the connection is direct.
    ThousandKeys,
    /// All events have the same ordering key, and the connection is direct.
    HotKey,
    /// All events have the same ordering key, and a proxy adds 1 ms to each round trip.
    HotKeyLatency,
    /// Each event has its own ordering key, and a proxy counts round trips without a delay. This scenario
    /// runs only in the first round.
    RoundTrips,
    /// Like `Unique`, but each published event also carries a GitHub webhook.
    Webhooks,
    /// Like `Unique`, with random arrivals at this rate.
    PerSecond(u32),
    /// Like `PerSecond(20)`, but each arrival publishes two events in one transaction.
    TwoPublishes,
    /// Like `PerSecond(20)`, through PgBouncer in transaction mode.
    PgBouncer,
}

/// The part of the workload that is timed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Phase {
    Publish,
    Handle,
    /// Publishers and handlers run at the same time.
    Combined,
    /// The same, but the events arrive at random, far below full load.
    Ordinary,
}

/// An implementation of the workload, with the default number of events for each scenario that it runs.
#[derive(Debug)]
pub(crate) struct Contender<K: 'static> {
    pub(crate) name: &'static str,
    pub(crate) kind: K,
    pub(crate) publish: &'static [(Scenario, usize)],
    pub(crate) handle: &'static [(Scenario, usize)],
    pub(crate) combined: &'static [(Scenario, usize)],
    pub(crate) ordinary: &'static [(Scenario, usize)],
}

/// What one measurement does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell {
    pub(crate) scenario: Scenario,
    pub(crate) phase: Phase,
    /// The measured events or, in the ordinary phase, arrivals.
    pub(crate) events: usize,
    /// The arrivals at the measured rate that follow the warm-up's burst.
    pub(crate) steady_warm_up: usize,
    /// The settings that the calibration chose for a peer.
    pub(crate) choice: Choice,
}

impl Cell {
    /// The number of customers, which are the ordering keys.
    pub(crate) fn keys(self) -> usize {
        match self.scenario {
            Scenario::Unique
            | Scenario::Unanalyzed
            | Scenario::Backlog(_)
            | Scenario::UniqueLatency
            | Scenario::RoundTrips
            | Scenario::SlowSyncs
            | Scenario::Detached
            | Scenario::DetachedSlowSyncs
            | Scenario::NoKeys
            | Scenario::Webhooks
            | Scenario::PerSecond(_)
            | Scenario::TwoPublishes
            | Scenario::PgBouncer => self.all_events(),
            Scenario::ThousandKeys => 1_000,
            Scenario::HotKey | Scenario::HotKeyLatency => 1,
        }
    }

    pub(crate) fn traffic(self) -> Traffic {
        match self.scenario {
            Scenario::Webhooks => Traffic::Webhooks,
            Scenario::Detached | Scenario::DetachedSlowSyncs => Traffic::Detached,
            _ => Traffic::Orders,
        }
    }

    /// The number of events, including those of the warm-up.
    fn all_events(self) -> usize {
        self.all_arrivals() * self.events_per_arrival()
    }

    /// The number of arrivals, including those of the warm-up.
    pub(crate) fn all_arrivals(self) -> usize {
        match self.phase {
            Phase::Ordinary => WARM_UP_BURST + self.steady_warm_up + self.events,
            _ => self.events,
        }
    }

    fn events_per_arrival(self) -> usize {
        match self.scenario {
            Scenario::TwoPublishes => 2,
            _ => 1,
        }
    }

    fn per_event(self, total: f64) -> f64 {
        total / (self.events * self.events_per_arrival()) as f64
    }

    /// The rate of arrivals in the ordinary phase.
    fn per_second(self) -> u32 {
        match self.scenario {
            Scenario::PerSecond(rate) => rate,
            _ => 20,
        }
    }

    /// The result for this total of the database's CPU time.
    pub(crate) fn database_cpu(self, microseconds: f64) -> Figure {
        Figure::new("database CPU time", self.per_event(microseconds), "us")
    }

    /// The result for this total of claims. At full load, a count per event would be too small to print.
    fn claims(self, count: usize) -> Figure {
        let per_event: f64 = self.per_event(count as f64);
        match self.phase {
            Phase::Ordinary => Figure::new("claims", per_event, "per event"),
            _ => Figure::new("claims", per_event * 1e3, "per 1,000 events"),
        }
    }
}

/// The result of one cell in one round.
#[derive(Debug)]
pub(crate) struct Measurement {
    /// Its CPU time is the database's in the ordinary phase, and otherwise the whole machine's.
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

    /// Adds the p50 and p99 of `latencies` to the details, unless there are none.
    pub(crate) fn add_latencies(&mut self, mut latencies: Vec<Duration>) {
        latencies.sort();
        for (name, percent) in [("p50", 50_usize), ("p99", 99)] {
            if let Some(index) = (latencies.len() * percent).div_ceil(100).checked_sub(1) {
                let milliseconds: f64 = latencies[index].as_secs_f64() * 1e3;
                self.details.push(Figure::new(name, milliseconds, "ms"));
            }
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
    settings.check_filters(&Vec::from_iter(all.iter().map(|series| series.names)))?;
    for (variable, value) in &settings.overrides {
        println!("`{variable}` is {value}, so this run does not save its results");
    }
    for series in all.iter_mut().filter(|_| settings.calibrates()) {
        let (name, kind): (String, K) = (series.name(), series.kind);
        let trial = async |cell: Cell| measure(kind, cell).await;
        series.cell.choice =
            calibration::best(&name, series.names.contender, series.cell, trial).await?;
    }
    for round in 0..settings.rounds {
        for series in alternating(round, &mut all) {
            if round > 0 && series.cell.scenario == Scenario::RoundTrips {
                continue;
            }
            let name: String = series.name();
            arrivals::take_observed();
            let mut measured: Measurement = measure(series.kind, series.cell)
                .await
                .map_err(|error| format!("{name}: {error}"))?;
            let observed: Observed = arrivals::take_observed();
            measured.add_latencies(observed.latencies);
            if series.names.contender.starts_with("relaybus")
                && matches!(series.cell.phase, Phase::Handle | Phase::Combined)
            {
                measured.details.push(series.cell.claims(observed.claims));
            }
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
                    Phase::Ordinary => contender.ordinary,
                };
                let names = Names {
                    contender: contender.name,
                    scenario: scenario_name,
                    phase: phase_name,
                };
                if let Some(&(_, default)) = defaults.iter().find(|entry| entry.0 == scenario)
                    && settings.selects(names)
                {
                    selected.push(Series {
                        names,
                        kind: contender.kind,
                        cell: Cell {
                            scenario,
                            phase,
                            events: settings.events(phase, default),
                            steady_warm_up: 0,
                            choice: &[],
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
    names: Names,
    kind: K,
    cell: Cell,
    rounds: Vec<Measurement>,
}

impl<K> Series<K> {
    fn name(&self) -> String {
        let names: Names = self.names;
        format!("{}, {}: {}", names.scenario, names.phase, names.contender)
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
        let is_ordinary: bool = self.cell.phase == Phase::Ordinary;
        let mut figures: Vec<Figure> = Vec::new();
        if !is_ordinary {
            figures.extend(rate_and_cpu(&name, &efforts));
            let reads = efforts.iter().map(|round| round.reads);
            figures.push(Figure::median(
                &format!("{name}, read calls of this process"),
                reads,
                "per event",
            ));
        }
        for (setting, value) in self.cell.choice {
            let setting: String = setting
                .variable
                .trim_start_matches("RELAYBUS_BENCH_")
                .to_lowercase();
            figures.push(Figure::new(
                &format!("{name}, {setting}"),
                *value as f64,
                "setting",
            ));
        }
        let details = self.rounds.iter().take(1).flat_map(|round| &round.details);
        for (index, detail) in details.enumerate() {
            let values = self.rounds.iter().map(|round| round.details[index].value);
            let name = format!("{name}, {}", detail.name);
            figures.push(Figure::median(&name, values, detail.unit));
        }
        let baselines: &[&str] = match self.names.contender {
            "relaybus-listen-url" => &["relaybus", "riverqueue-defaults"],
            name if name.starts_with("client-") => CLIENT_BASELINES,
            _ => BASELINES,
        };
        for other in all {
            if other.cell.scenario == self.cell.scenario
                && other.cell.phase == self.cell.phase
                && other.names.contender != self.names.contender
                && baselines.contains(&other.names.contender)
            {
                let name = format!("{name} / {}", other.names.contender);
                let baseline: Vec<Effort> = other.efforts();
                if is_ordinary {
                    figures.push(Figure::ratio(
                        &format!("{name}, database CPU time"),
                        efforts.iter().map(|round| round.cpu),
                        baseline.iter().map(|round| round.cpu),
                    ));
                } else {
                    figures.extend(speedups(&name, &efforts, &baseline));
                }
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
