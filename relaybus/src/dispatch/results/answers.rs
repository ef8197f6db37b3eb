//! Applies the store's responses to completions and settlements. Each write is repeated until the store acknowledges it.

use super::Results;
use crate::dispatch::claims::Claims;
use crate::dispatch::completions::PendingCompletion;
use crate::dispatch::failures::PendingFailure;
use crate::dispatch::reports;
use crate::dispatch::runs::Runs;
use crate::store::{Completed, Run, RunPart, Settled, Verdict};

impl Results {
    /// Applies the store's results for the first `count` completions.
    pub(crate) fn completed(
        &mut self,
        count: usize,
        answers: &[Settled],
        runs: &mut Runs,
        claims: &mut Claims,
    ) {
        self.finished.clear();
        let answered = self.completions.answered(count, || self.cx.monotonic());
        for (place, pending) in answered.into_iter().enumerate() {
            let handler = &pending.completed.lease.handler;
            let is_durable = match answers.get(place) {
                Some(Settled::Applied) => true,
                Some(Settled::Gone) => pending.repeated,
                Some(Settled::Lost) | None => false,
            };
            if is_durable {
                reports::completed(&self.cx.engine, pending.info());
            } else {
                reports::lost(&self.cx.engine.observers, pending.info());
                runs.in_flight.set_caught_up(handler, false);
            }
            match pending.waits {
                Some(run) if is_durable => self.go_on(run, runs, claims),
                Some(run) => self.break_off(run, runs, claims),
                None if pending.frees_its_key() => claims.key_freed(handler, runs),
                None => {}
            }
        }
    }

    /// Continues or ends a strict run, now that its latest completion is durable.
    fn go_on(&mut self, run: usize, runs: &mut Runs, claims: &mut Claims) {
        let next = runs.in_flight.get_mut(run).and_then(|one| one.rest.front());
        if next.is_some_and(|next| self.cx.board.is_paused(&self.cx.engine, next)) {
            self.break_off(run, runs, claims);
        } else if !runs.start_next(run) {
            self.end_run(run, runs, claims);
        }
    }

    /// Ends a strict run early, because it was paused or a completion found its delivery gone or owned by another
    /// session. The rest of the run is released here. Otherwise it would stay claimed, and its key blocked, for as long
    /// as the session lives.
    fn break_off(&mut self, run: usize, runs: &mut Runs, claims: &mut Claims) {
        let active = runs.in_flight.get_mut(run);
        let rest = active.map(|active| std::mem::take(&mut active.rest));
        self.end_run(run, runs, claims);
        let deliveries = rest.into_iter().flatten().collect();
        runs.give_back(Run { deliveries }, Verdict::Release, &mut self.failures);
    }

    /// Applies the store's result for one settlement.
    pub(crate) fn settled(
        &mut self,
        failure: PendingFailure,
        answer: Settled,
        runs: &mut Runs,
        claims: &mut Claims,
    ) {
        let handler = &failure.settlement.lease.handler;
        runs.in_flight.set_caught_up(handler, false);
        claims.settled(&failure);
        match failure.settlement.verdict {
            Verdict::Join { .. } => return self.end_run(failure.run, runs, claims),
            Verdict::DeadLetter { .. } => self.cx.shared.dead_letters.notify_one(),
            _ => {}
        }
        match answer {
            Settled::Applied => reports::failed(&self.cx.engine, &failure),
            // If the session is still alive, the handler's own commit succeeded although its response was lost.
            Settled::Gone if !failure.repeated => {
                let completion = PendingCompletion {
                    completed: Completed::new(failure.settlement.lease, RunPart::Last),
                    event: failure.event,
                    attempt: failure.attempt,
                    waits: Some(failure.run),
                    repeated: true,
                };
                self.completions.add(completion, || self.cx.monotonic());
                return;
            }
            // Either the earlier statement succeeded or the session was taken over. The next dispatch cycle shows
            // which.
            Settled::Gone | Settled::Lost if failure.repeated && !failure.told_lost => {
                self.failures.doubt(failure);
                return;
            }
            Settled::Gone | Settled::Lost if failure.told_lost => {}
            Settled::Gone | Settled::Lost => {
                reports::lost(&self.cx.engine.observers, failure.info());
            }
        }
        self.end_run(failure.run, runs, claims);
    }

    /// Ends the doubt about repeated settlements: a dispatch cycle has succeeded, so the session has stored them.
    pub(crate) fn resolve_doubts(&mut self, runs: &mut Runs, claims: &mut Claims) {
        for failure in self.failures.resolved() {
            reports::failed(&self.cx.engine, &failure);
            self.end_run(failure.run, runs, claims);
        }
    }

    /// Handles the store's report that the session no longer exists.
    pub(crate) fn session_lost(&mut self, runs: &mut Runs, claims: &mut Claims) {
        // Before runs end, which would start them.
        runs.drop_waiting();
        runs.cancel_for_lease();
        let observers = &self.cx.engine.clone().observers;
        for pending in self.completions.lost() {
            reports::lost(observers, pending.info());
            if let Some(run) = pending.waits {
                self.end_run(run, runs, claims);
            }
        }
        for pending in self.failures.lost() {
            if !pending.told_lost {
                reports::lost(observers, pending.info());
            }
            self.end_run(pending.run, runs, claims);
        }
        self.finished.clear();
        runs.in_flight.orphan_all();
    }
}
