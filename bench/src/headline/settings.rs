//! The environment variables that select and size the cells of the headline groups, and the files of their results.

use relaybus::BoxError;
use serde::Serialize;

use super::Phase;
use super::tuning::{self, number, text};
use crate::results::Run;

const DEFAULT_ROUNDS: usize = 5;
/// The number of events per cell in a smoke run.
const SMOKE_EVENTS: usize = 120;
const CONTENDERS: &str = "RELAYBUS_BENCH_CONTENDERS";
const SCENARIOS: &str = "RELAYBUS_BENCH_SCENARIOS";
const PHASES: &str = "RELAYBUS_BENCH_PHASES";

/// The result files that can be rerun alone. A group's main file has its remaining results.
const PARTS: [Part; 6] = [
    Part {
        suffix: "ordinary",
        phase: "ordinary",
        scenarios: &["20-per-second", "two-publishes", "pgbouncer"],
    },
    Part {
        suffix: "busy",
        phase: "ordinary",
        scenarios: &["200-per-second"],
    },
    Part {
        suffix: "combined",
        phase: "combined",
        scenarios: &["unique-keys", "slow-syncs"],
    },
    Part {
        suffix: "variants",
        phase: "combined",
        scenarios: &["unique-keys-latency", "webhooks"],
    },
    Part {
        suffix: "drain",
        phase: "handle",
        scenarios: &["backlog-5000", "backlog-20000"],
    },
    Part {
        suffix: "batches",
        phase: "handle",
        scenarios: &["unique-keys-unanalyzed"],
    },
];

/// The cells whose results are saved in `<group>-<suffix>.json`.
struct Part {
    suffix: &'static str,
    phase: &'static str,
    scenarios: &'static [&'static str],
}

impl Part {
    fn contains(&self, result: &str) -> bool {
        self.scenarios
            .iter()
            .any(|scenario| result.starts_with(&format!("{scenario}, {}: ", self.phase)))
    }
}

/// The names by which the filters select a cell.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names {
    pub(crate) contender: &'static str,
    pub(crate) scenario: &'static str,
    pub(crate) phase: &'static str,
}

/// Which cells run, how often, and with how many events.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) rounds: usize,
    /// The variables that override a setting of a peer, with their values.
    pub(crate) overrides: Vec<(&'static str, usize)>,
    smoke: bool,
    events: Option<usize>,
    contenders: Option<String>,
    scenarios: Option<String>,
    phases: Option<String>,
}

impl Settings {
    /// Reads the environment.
    pub(crate) fn read(smoke: bool) -> Result<Self, BoxError> {
        let default_rounds: usize = if smoke { 1 } else { DEFAULT_ROUNDS };
        let mut overrides: Vec<(&str, usize)> = Vec::new();
        for setting in tuning::ALL {
            overrides.extend(number(setting.variable)?.map(|value| (setting.variable, value)));
        }
        Ok(Self {
            rounds: number("RELAYBUS_BENCH_ROUNDS")?.unwrap_or(default_rounds),
            overrides,
            smoke,
            events: number("RELAYBUS_BENCH_EVENTS")?,
            contenders: text(CONTENDERS),
            scenarios: text(SCENARIOS),
            phases: text(PHASES),
        })
    }

    /// Replaces each result file whose cells all ran, with default sizes and settings.
    pub(crate) fn save<F: Serialize>(
        &self,
        run: &Run,
        group: &str,
        figures: &[F],
        name: impl Fn(&F) -> &str,
        notes: &[String],
    ) -> Result<(), BoxError> {
        if self.events.is_some() || !self.overrides.is_empty() || self.contenders.is_some() {
            return Ok(());
        }
        let (scenarios, phases) = (self.scenarios.as_deref(), self.phases.as_deref());
        let mut remaining: Vec<&F> = figures.iter().collect();
        for part in PARTS {
            let (own, others): (Vec<&F>, Vec<&F>) = remaining
                .into_iter()
                .partition(|&figure| part.contains(name(figure)));
            remaining = others;
            // Only SQLite runs the scenarios with slow syncs.
            let is_needed = |one: &&&str| group.starts_with("sqlite") || **one != "slow-syncs";
            let mut needed = part.scenarios.iter().filter(is_needed);
            if !own.is_empty() && needed.all(|one| allows(scenarios, one)) {
                run.save(&format!("{group}-{}", part.suffix), self.rounds, &own, &[])?;
            }
        }
        if scenarios.is_none() && allows(phases, "publish") && allows(phases, "handle") {
            run.save(group, self.rounds, &remaining, notes)?;
        }
        Ok(())
    }

    /// Whether the run chooses the settings of the peers.
    pub(crate) fn calibrates(&self) -> bool {
        !self.smoke && self.overrides.is_empty()
    }

    /// Whether the cell passes the filters.
    pub(crate) fn selects(&self, cell: Names) -> bool {
        allows(self.contenders.as_deref(), cell.contender)
            && allows(self.scenarios.as_deref(), cell.scenario)
            && allows(self.phases.as_deref(), cell.phase)
    }

    /// Fails unless each name in a filter belongs to one of the `selected` cells.
    pub(crate) fn check_filters(&self, selected: &[Names]) -> Result<(), BoxError> {
        let mut unused: Vec<String> = Vec::new();
        let mut check = |variable: &str, filter: Option<&str>, name: fn(Names) -> &'static str| {
            for entry in filter.into_iter().flat_map(|list| list.split(',')) {
                if !selected.iter().any(|&cell| name(cell) == entry.trim()) {
                    unused.push(format!("`{entry}` in `{variable}`"));
                }
            }
        };
        check(CONTENDERS, self.contenders.as_deref(), |cell| {
            cell.contender
        });
        check(SCENARIOS, self.scenarios.as_deref(), |cell| cell.scenario);
        check(PHASES, self.phases.as_deref(), |cell| cell.phase);
        if unused.is_empty() {
            return Ok(());
        }
        let unused: String = unused.join(", ");
        Err(format!("the filters select nothing for {unused}: see bench/README.md").into())
    }

    /// The number of events for a cell with this default.
    pub(crate) fn events(&self, phase: Phase, default: usize) -> usize {
        self.events.unwrap_or(match (self.smoke, phase) {
            (false, _) => default,
            (true, Phase::Ordinary) => default.div_ceil(20),
            (true, _) => SMOKE_EVENTS,
        })
    }
}

fn allows(filter: Option<&str>, name: &str) -> bool {
    filter.is_none_or(|list| list.split(',').any(|entry| entry.trim() == name))
}
