//! The environment variables that select and size the cells of the headline groups.

use relaybus::BoxError;
use serde::Serialize;

use super::tuning::{self, number, text};
use crate::results::Run;

const DEFAULT_ROUNDS: usize = 5;
/// The number of events per cell in a smoke run.
const SMOKE_EVENTS: usize = 120;

/// Which cells run, how often, and with how many events.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) rounds: usize,
    /// The variables that override a setting of a peer, with their values.
    pub(crate) overrides: Vec<(&'static str, usize)>,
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
            events: number("RELAYBUS_BENCH_EVENTS")?.or(smoke.then_some(SMOKE_EVENTS)),
            contenders: text("RELAYBUS_BENCH_CONTENDERS"),
            scenarios: text("RELAYBUS_BENCH_SCENARIOS"),
            phases: text("RELAYBUS_BENCH_PHASES"),
        })
    }

    /// Saves the results of the separate phases in one file and those of the combined phase in another, so that
    /// either can be rerun alone. It replaces a file only if all its cells ran with default sizes and settings.
    pub(crate) fn save<F: Serialize>(
        &self,
        run: &Run,
        group: &str,
        figures: &[F],
        name: impl Fn(&F) -> &str,
        notes: &[String],
    ) -> Result<(), BoxError> {
        let is_default: bool = self.events.is_none()
            && self.overrides.is_empty()
            && self.contenders.is_none()
            && self.scenarios.is_none();
        let is_complete = |phase: &str| is_default && allows(self.phases.as_deref(), phase);
        let (combined, separate): (Vec<&F>, Vec<&F>) = figures
            .iter()
            .partition(|&figure| name(figure).contains(", combined: "));
        if is_complete("publish") && is_complete("handle") {
            run.save(group, self.rounds, &separate, notes)?;
        }
        if is_complete("combined") {
            run.save(&format!("{group}-combined"), self.rounds, &combined, &[])?;
        }
        Ok(())
    }

    /// Whether the cell with these names passes the filters.
    pub(crate) fn selects(&self, contender: &str, scenario: &str, phase: &str) -> bool {
        allows(self.contenders.as_deref(), contender)
            && allows(self.scenarios.as_deref(), scenario)
            && allows(self.phases.as_deref(), phase)
    }

    /// The number of events for a cell with this default.
    pub(crate) fn events(&self, default: usize) -> usize {
        self.events.unwrap_or(default)
    }
}

fn allows(filter: Option<&str>, name: &str) -> bool {
    filter.is_none_or(|list| list.split(',').any(|entry| entry.trim() == name))
}
