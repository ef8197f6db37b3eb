//! The report of a failed simulation.

use std::collections::BTreeSet;
use std::fmt;

use relaybus::registry::HandlerId;

use super::plan::{Fault, FaultKind};

/// Why a simulation failed. `Debug` and `Display` both print the faults, both outcomes, the likely fix and the seed.
#[derive(Clone)]
#[non_exhaustive]
pub struct Failure {
    seed: Option<u64>,
    faults: Vec<(FaultKind, HandlerId)>,
    report: String,
}

impl Failure {
    /// Returns the value for [`Simulation::seed`](super::Simulation::seed) that reproduces the failure, or `None` if the
    /// scenario failed without faults.
    #[must_use]
    pub fn seed(&self) -> Option<u64> {
        self.seed
    }

    /// Returns the faults that changed the outcome, in the order of their injection. Each is needed for the failure.
    #[must_use]
    pub fn faults(&self) -> &[(FaultKind, HandlerId)] {
        &self.faults
    }

    pub(super) fn without_faults(report: impl Into<String>) -> Self {
        Self {
            seed: None,
            faults: Vec::new(),
            report: report.into(),
        }
    }

    /// Without any `faults`, the scenario itself is not deterministic.
    pub(super) fn of(
        seed: u64,
        faults: &[Fault],
        expected: &dyn fmt::Display,
        found: &dyn fmt::Display,
    ) -> Self {
        if faults.is_empty() {
            return Self::without_faults(format!(
                "two runs without faults have different outcomes: sort the result, leave out generated ids and times, \
                 and create all state inside the scenario\n  first:  {expected}\n  second: {found}"
            ));
        }
        let mut lines: Vec<String> = vec!["these faults change the scenario's outcome:".to_owned()];
        lines.extend(faults.iter().map(|fault| {
            format!(
                "  {:?} in handler `{}`, on event {} of type `{}`",
                fault.kind, fault.handler, fault.delivery, fault.event_type
            )
        }));
        lines.push(format!(
            "without faults: {expected}\nwith faults:    {found}"
        ));
        let kinds: BTreeSet<FaultKind> = faults.iter().map(|fault| fault.kind).collect();
        lines.extend(
            kinds
                .into_iter()
                .map(|kind| format!("likely fix: {}", fix(kind))),
        );
        lines.push(format!(
            "to repeat this run: `Simulation::new().seed({seed})`"
        ));
        Self {
            seed: Some(seed),
            faults: faults
                .iter()
                .map(|fault| (fault.kind, fault.handler.clone()))
                .collect(),
            report: lines.join("\n"),
        }
    }
}

fn fix(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Delay => {
            "give related events one ordering key and one handler, or return an error until the earlier work is done; \
             in a shared transaction, also make external calls idempotent"
        }
        FaultKind::Duplicate => {
            "give each external call or detached event an idempotency key that is the same in every attempt, or write in a transactional handler"
        }
        FaultKind::Error => {
            "return the error, mark work as done only after it has succeeded, and make the steps before it idempotent"
        }
        FaultKind::Abandon => {
            "mark work as done only after it has succeeded, and give each external call an idempotency key: \
             a crash, timeout or shutdown skips the handler's error handling"
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

impl std::error::Error for Failure {}
