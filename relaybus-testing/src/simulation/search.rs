//! Searches for faults that change a scenario's outcome, and reduces them to those that are needed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug};
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use relaybus::BoxError;
use relaybus::registry::HandlerId;

use super::failure::Failure;
use super::plan::{Fault, Plan};
use super::run::Run;
use super::waits::Waits;

/// Runs a scenario under faults. See [the module documentation](super) for an example.
#[derive(Clone, Debug)]
#[must_use = "a simulation does nothing until `check` is called"]
#[non_exhaustive]
pub struct Simulation {
    random_runs: u64,
    seed: Option<u64>,
}

impl Default for Simulation {
    fn default() -> Self {
        Self::new()
    }
}

impl Simulation {
    /// Creates a simulation that tries every single fault, and random sets of faults.
    pub fn new() -> Self {
        Self {
            random_runs: 100,
            seed: None,
        }
    }

    /// Sets the number of runs with random sets of faults. The default is 100. The sets are the same in every check.
    pub fn random_runs(mut self, runs: u64) -> Self {
        self.random_runs = runs;
        self
    }

    /// Tries only the faults of a reported [`Failure::seed`].
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Runs `scenario` twice without faults and then with faults, and returns the number of runs, not counting
    /// those that abandon a call.
    ///
    /// # Errors
    /// Returns a [`Failure`] if a run has a different outcome than the first, or if the first run returns an error, panics
    /// or calls no handler.
    ///
    /// # Cancel safety
    /// Dropping the future drops the running scenario.
    pub async fn check<T: PartialEq + Debug>(
        &self,
        mut scenario: impl AsyncFnMut(&Run) -> Result<T, BoxError>,
    ) -> Result<u64, Failure> {
        let first = Trial::of(&mut scenario, Plan::NONE, &Waits::default()).await;
        if let Err(error) = &first.result {
            return Err(Failure::without_faults(format!(
                "the scenario fails without faults: {error}"
            )));
        }
        let second = Trial::of(&mut scenario, Plan::NONE, &first.waits).await;
        if second.differs_from(&first) {
            return Err(Failure::of(0, &[], &first, &second));
        }
        // The first run may have many more calls, by which it has learned the waits.
        let mut possible = second.possible;
        if possible.is_empty() {
            return Err(Failure::without_faults(
                "the scenario calls no handler: build the bus with `run.attach(builder)`, publish an event and call `run.drain(&bus)`",
            ));
        }
        possible.sort();
        let last = self.random_runs.saturating_add(possible.len() as u64 - 1);
        let abandons = Plan::abandons(&possible).map(|(seed, _)| seed);
        let abandons: Vec<_> = abandons.filter(|_| self.seed.is_none()).collect();
        let mut runs: u64 = 2;
        for seed in self
            .seed
            .map_or(0..=last, |seed| seed..=seed)
            .chain(abandons)
        {
            let trial = Trial::of(&mut scenario, Plan::of(seed, &possible), &first.waits).await;
            if trial.differs_from(&first) {
                let smallest: Trial<T> = trial.shrink(&mut scenario, &first).await;
                return Err(Failure::of(seed, &smallest.injected, &first, &smallest));
            }
            runs += u64::from(!trial.has_abandon);
        }
        Ok(runs)
    }
}

/// A finished run. `Display` prints its outcome.
struct Trial<T> {
    result: Result<T, String>,
    dead_letters: BTreeMap<HandlerId, usize>,
    panicked: BTreeSet<HandlerId>,
    possible: Vec<Fault>,
    injected: Vec<Fault>,
    has_abandon: bool,
    waits: Waits,
}

impl<T: PartialEq> Trial<T> {
    async fn of(
        scenario: &mut impl AsyncFnMut(&Run) -> Result<T, BoxError>,
        plan: Plan,
        waits: &Waits,
    ) -> Self {
        let has_abandon = plan.has_abandon();
        let run = Run::new(plan, waits.for_next_run());
        let mut result = match AssertUnwindSafe(async { scenario(&run).await })
            .catch_unwind()
            .await
        {
            Ok(result) => result.map_err(|error| format!("error: {error}")),
            Err(panic) => {
                let text: Option<&str> = panic
                    .downcast_ref::<String>()
                    .map(String::as_str)
                    .or(panic.downcast_ref::<&str>().copied());
                Err(format!("panic: {}", text.unwrap_or("no message")))
            }
        };
        let calls = run.calls();
        if let Some(handler) = calls.waits.unfinished() {
            let own = result.err().map(|error| error + "; ").unwrap_or_default();
            result = Err(format!(
                "{own}handler `{handler}` has not finished, because it keeps postponing: let it succeed, or advance the clock and drain again"
            ));
        }
        Self {
            result,
            dead_letters: calls.dead_letters(),
            panicked: calls.panicked.clone(),
            possible: calls.possible.clone(),
            injected: calls.injected.clone(),
            has_abandon,
            waits: calls.waits.clone(),
        }
    }

    fn differs_from(&self, other: &Self) -> bool {
        // A correct handler may postpone or fail until the abandoned call's reservation expires, and `drain` does not wait.
        let is_work_kept = self.waits.has_reached_limit
            || self.waits.unfinished().is_some()
            || self
                .dead_letters
                .iter()
                .any(|(handler, count)| Some(count) > other.dead_letters.get(handler));
        if self.has_abandon && is_work_kept {
            return self.panicked != other.panicked;
        }
        self.result != other.result
            || self.dead_letters != other.dead_letters
            || self.panicked != other.panicked
    }

    /// Removes faults for as long as the outcome still differs from `expected`.
    async fn shrink(
        mut self,
        scenario: &mut impl AsyncFnMut(&Run) -> Result<T, BoxError>,
        expected: &Self,
    ) -> Self {
        let mut index: usize = 0;
        while index < self.injected.len() {
            let mut fewer: Vec<Fault> = self.injected.clone();
            fewer.remove(index);
            let trial = Self::of(scenario, Plan::Exactly(fewer), &expected.waits).await;
            if trial.differs_from(expected) {
                (self, index) = (trial, 0);
            } else {
                index += 1;
            }
        }
        self
    }
}

impl<T: Debug> fmt::Display for Trial<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.result {
            Ok(value) => write!(f, "{value:?}")?,
            Err(error) => f.write_str(error)?,
        }
        for handler in &self.panicked {
            write!(f, "; `{handler}` panicked")?;
        }
        self.dead_letters
            .iter()
            .try_for_each(|(handler, count)| write!(f, "; dead letters of `{handler}`: {count}"))
    }
}
