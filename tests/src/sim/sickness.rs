//! Simulations in which one worker is broken and everything else works. They must produce no dead letters.

use fastrand::Rng;

use super::model::{Model, Name};
use super::plan::{Faults, Mishap, MishapKind, Plan, SICK_SLOT, Sickness};

/// When the broken worker starts, in milliseconds. The healthy ones are running by then.
pub(super) const STARTS_AT: u64 = 1_000;

impl Sickness {
    /// Removes every other cause of a dead letter from the plan, and adds the broken worker's freezes or restarts.
    pub(super) fn isolate(self, plan: &mut Plan, rng: &mut Rng) {
        plan.faults = Faults {
            latency: plan.faults.latency,
            ..Faults::default()
        };
        (plan.poison, plan.outages, plan.mishaps) = Default::default();
        plan.pace = 400;
        for handler in &mut plan.handlers {
            (handler.failing, handler.timeout, handler.attempts) = (0, None, 10);
            handler.on[SICK_SLOT] |= !handler.backfills;
        }
        let mut at: u64 = STARTS_AT + 500;
        while at < plan.heal_at {
            let millis: u64 = rng.u64(50..plan.lease * 3 / 2);
            let (kind, takes): (MishapKind, u64) = match self {
                Self::Fails => return,
                Self::Blocks => (MishapKind::Pause { millis }, millis + 100),
                Self::Outdated => (MishapKind::Stop, plan.shutdown + 3_000),
            };
            plan.mishaps.push(Mishap {
                at,
                slot: SICK_SLOT,
                kind,
            });
            at += takes;
        }
    }
}

impl Model {
    /// Reports a dead letter as a violation if the plan has a broken worker, because a healthy worker could have
    /// handled the delivery.
    pub(super) fn check_spared(&mut self, name: &Name, error: &str) {
        if self.has_broken_worker {
            self.broke("an event keeps attempts for a healthy worker", name, error);
        }
    }
}
