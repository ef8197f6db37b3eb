//! Processes the attempt results that slots report, turning each into a pending completion or failure.

use super::DispatchLoop;
use crate::attempt::{Decision, Ending, Judge, Judgement, Trouble};
use crate::dispatch::completions::PendingCompletion;
use crate::dispatch::failures::PendingFailure;
use crate::dispatch::reports;
use crate::dispatch::slots::Report;
use crate::engine::{Engine, HandlerSpec};
use crate::event::OrderingKey;
use crate::store::{AfterCrash, Claimed, Completed, Lease, RunPart, Settlement, Verdict};

impl DispatchLoop {
    /// Processes all reports from the slots.
    pub(super) fn collect(&mut self) {
        let mut reports = std::mem::take(&mut self.reports);
        self.board.collect(&mut reports);
        for report in reports.drain(..) {
            self.take_in(report);
        }
        self.reports = reports;
    }

    fn take_in(&mut self, report: Report) {
        self.idle.changed();
        if let Some(round) = &mut self.manual_run {
            round.ended += 1;
        }
        if report.last {
            self.in_slots -= 1;
        }
        let Some(active) = self.in_flight.get_mut(report.run) else {
            return;
        };
        let ended = active.ends(|| self.engine.clock.monotonic());
        if report.last {
            active.behind.clear();
            if let Some(next) = active
                .next_in_slot
                .and_then(|next| self.in_flight.get_mut(next))
            {
                next.stops_waiting(self.engine.clock.monotonic());
            }
        }
        if let Some(took) = report.took.filter(|_| report.last) {
            self.in_flight.run_took(report.run, took);
        }
        self.forget_overdue(ended.as_ref());
        self.conclude(report);
    }

    /// Decides what happens to the delivery after its attempt, and queues the resulting write.
    fn conclude(&mut self, report: Report) {
        let (run, last, claimed) = (report.run, report.last, report.claimed);
        let Some(active) = self.in_flight.get_mut(run) else {
            return;
        };
        if active.orphaned {
            match report.ending {
                // Its commit was fenced by the token, so it came before the takeover.
                Ending::Committed => reports::completed(&self.engine, claimed.info()),
                _ => reports::lost(&self.engine.observers, claimed.info()),
            }
            if last {
                self.end_run(run);
            }
            return;
        }
        let judge = Judge {
            spec: &active.spec,
            uncharged: &self.shared.uncharged,
            chance: &self.engine.chance,
            now: &|| self.engine.now(),
            monotonic: &|| self.engine.clock.monotonic(),
        };
        let decision = judge.decide(&claimed, report.ending);
        note_health(&self.engine, &active.spec, &claimed, &decision);
        let is_chained = active.spec.is_chained();
        match decision {
            Decision::Complete | Decision::Confirm => {
                let more = !active.rest.is_empty() || !last;
                // A strict run goes no further once the dispatcher stops.
                let part = if more && (self.claiming || is_chained) {
                    RunPart::Continues
                } else {
                    RunPart::Last
                };
                let completion = PendingCompletion {
                    attempt: claimed.info().number,
                    completed: Completed::new(claimed.lease, part),
                    event: claimed.event,
                    waits: (!is_chained).then_some(run),
                    repeated: matches!(decision, Decision::Confirm),
                };
                self.completions
                    .add(completion, || self.engine.clock.monotonic());
            }
            Decision::Completed => {
                reports::completed(&self.engine, claimed.info());
                self.transactions.succeeded();
                self.finished.push(claimed.lease);
            }
            Decision::Settle(judgement) => {
                let behind = report.unstarted.into_iter().chain(active.rest.drain(..));
                let rest = behind.map(|claimed| claimed.lease).collect();
                return self.fail(run, claimed, judgement, rest);
            }
        }
        if last && is_chained {
            self.end_run(run);
        }
    }

    /// Queues a failure until the store has settled it. `rest` holds the later deliveries of the same run.
    fn fail(&mut self, run: usize, claimed: Claimed, judgement: Judgement, rest: Vec<Lease>) {
        let told_lost = matches!(judgement.trouble, Some(Trouble::LeaseLost));
        let is_conflict = matches!(judgement.trouble, Some(Trouble::Conflict));
        let (mut rate_limit, mut left_to) = (None, None);
        match judgement.trouble {
            Some(Trouble::RateLimited(limit)) => {
                self.board.rate_limits.lock().add(&limit);
                rate_limit = self.stores_rate_limits.then_some(limit);
            }
            Some(Trouble::LeaseLost) => reports::lost(&self.engine.observers, claimed.info()),
            Some(Trouble::NoTransaction(error)) => self.no_transaction(&claimed, error),
            Some(Trouble::Declined(successor)) => {
                self.decline(&claimed.lease);
                left_to = Some(successor);
            }
            Some(Trouble::Conflict) | None => {}
        }
        let verdict = AfterCrash::mark(judgement.verdict, claimed.attempts);
        let mut settlement = Settlement::new(claimed.lease, verdict);
        settlement.rest = rest;
        settlement.may_park = judgement.may_park;
        settlement.rate_limit = rate_limit;
        self.failures.add(PendingFailure {
            settlement,
            run,
            event: claimed.event,
            attempt: judgement.attempt,
            report: judgement.report,
            repeated: false,
            told_lost,
            is_requested: judgement.is_requested,
            is_conflict,
            left_to,
        });
    }

    /// Handles a handler that could not run because the store could not open its transaction. The dispatcher's own
    /// statements may still succeed, so completions continue. Claims for transactional handlers back off until a transaction commits.
    fn no_transaction(&mut self, claimed: &Claimed, error: crate::Error) {
        reports::no_transaction(&self.engine, claimed.info(), &error);
        if let Some(round) = &mut self.manual_run {
            round.fault = Some(error);
        }
        if self.engine.transactions.has_failed() {
            self.decline(&claimed.lease);
        }
        let (now, longest) = (self.engine.clock.monotonic(), self.max_backoff());
        if let Some(until) = self.transactions.failed(now, longest) {
            self.timer.wake_at(until);
        }
    }
}

fn note_health(engine: &Engine, spec: &HandlerSpec, claimed: &Claimed, decision: &Decision) {
    let has_changed: bool = match decision {
        Decision::Complete | Decision::Confirm | Decision::Completed => spec.health.succeeded(),
        Decision::Settle(judgement) => {
            let (number, limit) = (claimed.info().number, spec.retry.attempts);
            let counts: bool = match judgement.verdict {
                Verdict::Reschedule { .. } => true,
                // An earlier dead letter had an error that is not retryable, which is the event's fault.
                Verdict::Bury { charge, .. } => charge && Some(number) == limit,
                _ => false,
            };
            let event = &claimed.event;
            let key = event
                .key
                .as_ref()
                .map_or(event.id.as_str(), OrderingKey::as_str);
            let left = limit.map_or(u32::MAX, |limit| limit.saturating_sub(number));
            counts
                && spec.shares_retries()
                && spec.health.failed(key, left, engine.clock.monotonic())
        }
    };
    if has_changed {
        engine.compare_health.notify_one();
    }
}
