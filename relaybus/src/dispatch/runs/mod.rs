//! The claimed runs of a dispatcher, from the claim that returns them until their last results are stored.
//!
//! A run may first wait for a global limit (`key_rate`, [`RateBudget`]) or for its key (`key_order`). A run that cannot
//! start goes back to the store through the [`Failures`] that the caller passes.

mod ahead;
mod key_order;
mod key_rate;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use self::key_rate::Line;
use super::completions::Completions;
use super::failures::Failures;
use super::filling::Filling;
use super::in_flight::{InFlight, Running, bytes_of};
use super::poison::PoisonIsolation;
use super::rate_budget::{Gathered, RateBudget};
use super::slots::Report;
use super::{Context, ProcessDispatchers, overdue};
use crate::registry::Cancel;
use crate::store::Run;
use crate::task::AbortOnDrop;

pub(super) struct Runs {
    cx: Arc<Context>,
    /// Dropping these handles aborts the running handlers.
    _slots: Vec<AbortOnDrop>,
    pub(super) in_flight: InFlight,
    /// Also changes the state of the process: it can pause or wake the dispatchers of other buses.
    pub(super) poison: PoisonIsolation,
    pub(super) filling: Filling,
    /// Exists only for a handler with `global_rate`.
    pub(super) budget: Option<RateBudget>,
    /// The runs that have no slot yet. Exists only for a handler with `key_rate`.
    line: Option<Line>,
    /// The runs that are waiting for an orphan with the same key to end, or for suspects to be released.
    held: Vec<Run>,
    /// The number of runs that the slots have not finished.
    in_slots: usize,
    /// Cancels the handlers of the current session.
    cancel: Cancel,
    /// Whether any delivery in flight is listed as overdue.
    is_overdue: bool,
    /// Receives the number of deliveries in flight, for the result of a shutdown that times out.
    flights: Option<watch::Sender<usize>>,
}

impl Runs {
    pub(super) fn new(
        cx: Arc<Context>,
        slots: Vec<AbortOnDrop>,
        flights: Option<watch::Sender<usize>>,
    ) -> Self {
        // A manual run isolates poison messages only from its own deliveries. A handler may call `drain`, and must not end
        // up waiting for itself to finish.
        let member = match cx.assignment.is_manual {
            true => ProcessDispatchers::default().join(cx.wake.clone()),
            false => cx.shared.process_dispatchers.join(cx.wake.clone()),
        };
        let limited = cx.assignment.limited.as_ref();
        let batch: Option<usize> = limited.and_then(|spec| Some(spec.batch.as_ref()?.size));
        Self {
            _slots: slots,
            in_flight: InFlight::new(&cx.assignment),
            poison: PoisonIsolation::new(member, cx.options().lease),
            filling: Filling::default(),
            budget: (cx.board.throttle.clone()).map(|one| RateBudget::new(one, batch)),
            line: cx.board.keys.is_some().then(Line::default),
            held: Vec::new(),
            in_slots: 0,
            cancel: Cancel::default(),
            is_overdue: false,
            flights,
            cx,
        }
    }

    /// The number of unfinished runs, without those in the line.
    pub(super) fn len(&self) -> usize {
        self.in_flight.active() + self.held.len()
    }

    pub(super) fn are_slots_idle(&self) -> bool {
        self.in_slots == 0
    }

    /// The batch that is being gathered under a global rate.
    pub(super) fn gathered(&mut self) -> Option<&mut Gathered> {
        self.budget.as_mut()?.gathered.as_mut()
    }

    /// The bytes of the runs that are held or in the line.
    pub(super) fn waiting_bytes(&self) -> usize {
        let in_line: usize = self.line.as_ref().map_or(0, |line| line.bytes);
        self.held.iter().map(bytes_of).sum::<usize>() + in_line
    }

    /// The number of unoccupied slots.
    fn free(&self) -> usize {
        let taken = self.in_flight.occupied() + self.held_slots();
        self.cx.options().concurrency.saturating_sub(taken)
    }

    /// The number of slots that are reserved for held runs. Those of a handler with `batch` share one.
    fn held_slots(&self) -> usize {
        let (mut slots, mut batched): (usize, Vec<usize>) = (0, Vec::new());
        for first in self.held.iter().filter_map(|run| run.deliveries.first()) {
            match self.in_flight.spec(&first.lease.handler) {
                Some((handler, _)) if batched.contains(&handler) => {}
                Some((handler, spec)) if spec.batch.is_some() => batched.push(handler),
                _ => slots += 1,
            }
        }
        slots + batched.len()
    }

    /// The number of slots that will be free once the pending completions are written. The same store call may claim
    /// for those slots, because each run ends whatever the store returns for its completion.
    pub(super) fn free_with_turn(&self, completions: &Completions) -> usize {
        if completions.fall_behind() {
            return 0;
        }
        if let Some(line) = &self.line
            && !self.poison.is_isolating()
        {
            return self.cx.options().concurrency.saturating_sub(line.counted);
        }
        self.free() + completions.ending_runs().count()
    }

    /// The free slots that the timer counts. There are none while a global rate allows no call.
    pub(super) fn free_for_timer(&self, now: Duration, completions: &Completions) -> usize {
        let budget = self.budget.as_ref();
        let calls = budget.map_or(usize::MAX, |budget| budget.allowance(now).calls);
        self.free_with_turn(completions).min(calls)
    }

    /// The next time at which a run is released, may start or may be claimed.
    pub(super) fn deadline(&self, now: Duration) -> Duration {
        let deadlines: [Option<Duration>; _] = [
            self.filling.deadline(),
            Some(self.line_due_at()).filter(|at| *at > now),
            self.budget.as_ref().and_then(|budget| budget.opens_at(now)),
        ];
        let first: Duration = self.waiting_deadline();
        deadlines.into_iter().flatten().fold(first, Duration::min)
    }

    /// Starts the waiting runs whose time has come, and tells the process's other dispatchers whether this one is busy.
    pub(super) fn advance(&mut self, now: Duration, failures: &mut Failures) {
        self.advance_line(now, failures);
        self.poison.set_busy(self.in_flight.active() > 0);
        self.poison.let_others_go_on(now);
    }

    /// Records that a slot has finished an attempt.
    pub(super) fn attempt_ended(&mut self, report: &Report) {
        if report.last {
            self.in_slots -= 1;
        }
        let Some(active) = self.in_flight.get_mut(report.run) else {
            return;
        };
        let ended = active.ends(|| self.cx.monotonic());
        if report.last {
            active.behind.clear();
            if let Some(next) = active
                .next_in_slot
                .and_then(|next| self.in_flight.get_mut(next))
            {
                next.stops_waiting(self.cx.monotonic());
            }
        }
        if let Some(took) = report.took.filter(|_| report.last) {
            self.in_flight.run_took(report.run, took);
        }
        self.forget_overdue(ended.as_ref());
    }

    /// Cancels the running handlers, because another worker may own their deliveries.
    pub(super) fn cancel_for_lease(&mut self) {
        std::mem::take(&mut self.cancel).token.cancel();
    }

    pub(super) fn cancel_for_shutdown(&self) {
        self.cancel.stop();
    }

    /// Forgets the runs that never started. The end of the session releases them.
    pub(super) fn drop_waiting(&mut self) {
        self.held.clear();
        self.line = self.line.is_some().then(Line::default);
    }

    /// Reports handlers that have run for long, and remembers which they are.
    pub(super) fn report_overdue(&mut self, now: Duration) {
        let overdue = overdue::report(&mut self.in_flight, &self.cx.engine, now);
        // A manual run is not listed, because its caller is already waiting for it.
        if !self.cx.assignment.is_manual {
            self.is_overdue = !overdue.is_empty();
            (self.cx.shared.overdue).replace(self.cx.assignment.number, overdue);
        }
    }

    /// Removes a delivery that has ended from the overdue list, or all of this dispatcher's entries for `None`.
    fn forget_overdue(&mut self, ended: Option<&Running>) {
        if self.is_overdue {
            (self.cx.shared.overdue).forget(self.cx.assignment.number, ended);
        }
    }

    /// Publishes the number of deliveries in flight, for the result of a shutdown that times out.
    pub(super) fn report_flights(&self, completions: &Completions) {
        if let Some(flights) = &self.flights {
            // A run that waits for a completion or settlement is still tracked as active. A chained run has already
            // ended, so its completions are counted separately.
            let chained = completions
                .iter()
                .filter(|pending| pending.waits.is_none())
                .count();
            flights.send_replace(self.in_flight.running_deliveries() + chained);
        }
    }
}

/// Dropping a running dispatcher drops its handlers. This cancels their tokens, so that tasks they spawned can stop
/// too.
impl Drop for Runs {
    fn drop(&mut self) {
        self.forget_overdue(None);
        if self.in_flight.active() > 0 {
            self.cancel.stop();
        }
    }
}
