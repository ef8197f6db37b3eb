//! What the model checks while handlers run: leases, order, overlap, limits, and what
//! observers are told.

use std::collections::BTreeSet;

use relaybus::registry::Order;
use relaybus::store::LeaseToken;

use super::model::{Active, Delivery, Hold, Model, Name, Status};
use super::plan::Batching;

impl Model {
    /// Records the start of a handler. `stunned` returns whether a process was just frozen, and so may not know that it
    /// lost its lease.
    pub(crate) fn started(
        &mut self,
        name: &Name,
        token: LeaseToken,
        call: u64,
        process: &str,
        stunned: &dyn Fn(&str) -> bool,
    ) {
        self.step += 1;
        let Some(delivery) = self.deliveries.get_mut(name) else {
            return self.broke(
                "only what was committed is delivered",
                name,
                "started, but its event never committed",
            );
        };
        delivery.starts += 1;
        let (key, is_held) = match &mut delivery.status {
            Status::Held(hold) if hold.token == token => {
                hold.started = true;
                (delivery.key.clone(), Some(hold.clone()))
            }
            _ => (delivery.key.clone(), None),
        };
        let Some(hold) = is_held else {
            if !stunned(process) {
                let text = format!(
                    "started by {process} under {token}, but it is {:?}",
                    self.deliveries[name].status
                );
                self.broke("starts only under its lease", name, text);
            }
            return self.begin(name, key, call, process, stunned);
        };
        self.check_order(name, &hold, call, process);
        self.begin(name, key, call, process, stunned);
    }

    fn check_order(&mut self, name: &Name, hold: &Hold, call: u64, process: &str) {
        // With batching or `Order::Replay`, a handler may start an event before the previous completion has committed.
        let runs_ahead: bool = self.handlers.get(&name.0).is_some_and(|plan| {
            plan.batching != Batching::None || (plan.order == Order::Replay && !plan.transactional)
        });
        for (other, delivery) in self.earlier(name) {
            let mut runs = self.active.values().flatten();
            let is_in_call: bool = runs.any(|run| run.call == call && run.event == other.1);
            if is_in_call || !self.blocks_key(&name.0, &delivery) || delivery.since > hold.step {
                continue;
            }
            let ran_here = delivery.succeeded.iter().any(|(by, token)| {
                by == process
                    && matches!(&delivery.status, Status::Held(held) if held.token == *token)
            });
            if runs_ahead && ran_here {
                continue;
            }
            let text = format!(
                "started by {process} while {} before it is {:?}",
                other.1, delivery.status
            );
            return self.broke("order of a key", name, text);
        }
    }

    /// A handler's write has committed. It must not overtake the write of an earlier event of its key.
    pub(crate) fn wrote(&mut self, name: &Name) {
        let Some(delivery) = self.deliveries.get_mut(name) else {
            return;
        };
        delivery.effects += 1;
        let Status::Held(Hold { step, .. }) = delivery.status else {
            return;
        };
        let overtaken: Option<(Name, Delivery)> =
            self.earlier(name).into_iter().find(|(_, other)| {
                other.effects == 0 && other.since <= step && self.blocks_key(&name.0, other)
            });
        if let Some((other, _)) = overtaken {
            self.broke(
                "order of a key",
                name,
                format!("its write committed before that of {}", other.1),
            );
        }
    }

    fn begin(
        &mut self,
        name: &Name,
        key: Option<String>,
        call: u64,
        process: &str,
        stunned: &dyn Fn(&str) -> bool,
    ) {
        let subject = (name.0.clone(), key.unwrap_or_else(|| name.1.clone()));
        let others = self.active.entry(subject).or_default();
        let plan = self.handlers.get(&name.0).and_then(|plan| plan.concurrency);
        let clash = others
            .iter()
            .filter(|other| other.call != call)
            .find(|other| {
                other.process == process || !(stunned(&other.process) || stunned(process))
            })
            .cloned();
        others.push(Active {
            process: process.to_owned(),
            event: name.1.clone(),
            call,
        });
        if let Some(other) = clash {
            let text = format!(
                "started by {process} while {} of the same key runs in {}",
                other.event, other.process
            );
            self.broke("never two at once", name, text);
        }
        let (of_handler, all) = self.running(&name.0, process);
        let most = self.concurrency;
        if all > most || plan.is_some_and(|most| of_handler > most) {
            let text = format!(
                "{process} runs {of_handler} of it ({plan:?} allowed), {all} in all ({most} allowed)"
            );
            self.broke("concurrency", name, text);
        }
    }

    /// The number of running calls of a handler, and of all handlers, in a process.
    fn running(&self, handler: &str, process: &str) -> (usize, usize) {
        let mut calls: BTreeSet<(u64, bool)> = BTreeSet::new();
        for (name, runs) in &self.active {
            let here = runs.iter().filter(|run| run.process == process);
            calls.extend(here.map(|run| (run.call, name.0 == handler)));
        }
        (
            calls.iter().filter(|(_, is_own)| *is_own).count(),
            calls.len(),
        )
    }

    pub(crate) fn ended(&mut self, name: &Name, token: LeaseToken, process: &str, succeeded: bool) {
        let key = self
            .deliveries
            .get(name)
            .and_then(|delivery| delivery.key.clone());
        let subject = (name.0.clone(), key.unwrap_or_else(|| name.1.clone()));
        if let Some(active) = self.active.get_mut(&subject)
            && let Some(index) = active
                .iter()
                .position(|run| run.process == process && run.event == name.1)
        {
            active.remove(index);
        }
        if let (true, Some(delivery)) = (succeeded, self.deliveries.get_mut(name)) {
            delivery.succeeded.push((process.to_owned(), token));
        }
    }

    /// Removes the running calls of a process that has died.
    pub(crate) fn died(&mut self, process: &str) {
        for active in self.active.values_mut() {
            active.retain(|run| run.process != process);
        }
    }

    pub(crate) fn is_running_anything(&self, process: &str) -> bool {
        self.active
            .values()
            .flatten()
            .any(|run| run.process == process)
    }

    /// An observer was told that a delivery ended.
    pub(crate) fn reported(&mut self, name: &Name, dead: bool, process: &str) {
        let Some(delivery) = self.deliveries.get_mut(name) else {
            return;
        };
        delivery.reports += 1;
        let reports = delivery.reports;
        let (status, requeues) = (delivery.status.clone(), delivery.requeues);
        // A dead letter may be reported after an operator has already requeued it.
        let agrees = if dead {
            status == Status::Dead || requeues > 0
        } else {
            status == Status::Completed
        };
        let what = if dead { "dead" } else { "completed" };
        if !agrees {
            self.broke(
                "reports are true",
                name,
                format!("{process} reported it {what}, but it is {status:?}"),
            );
        } else if reports > 1 + requeues {
            self.broke(
                "one terminal outcome",
                name,
                format!("{process} reported it {what}, the {reports}. report"),
            );
        }
    }

    /// The deliveries that have not ended, and the dead letters that park their keys.
    pub(crate) fn unfinished(&self) -> Vec<(&Name, &Delivery)> {
        self.deliveries
            .iter()
            .filter(|(name, delivery)| self.blocks_key(&name.0, delivery))
            .collect()
    }
}
