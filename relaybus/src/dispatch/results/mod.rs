//! The results of a dispatcher's attempts, from a slot's report until the store has acknowledged them.
//!
//! This file turns each report into a pending completion or failure. `answers` applies the store's responses to them.

mod answers;

use std::sync::Arc;

use super::claims::Claims;
use super::completions::{Completions, PendingCompletion};
use super::failures::{Failures, PendingFailure};
use super::runs::Runs;
use super::session::Session;
use super::slots::Report;
use super::{Context, reports};
use crate::attempt::{Decision, Ending, Judge, Judgement, Trouble};
use crate::engine::{Engine, HandlerSpec};
use crate::event::OrderingKey;
use crate::store::{AfterCrash, Claimed, Completed, Lease, RunPart, Settlement, Verdict};

pub(super) struct Results {
    cx: Arc<Context>,
    pub(super) completions: Completions,
    pub(super) failures: Failures,
    /// Leases that a handler's own transaction completed. The next dispatch cycle reports them to the store.
    finished: Vec<Lease>,
    /// A buffer that is reused to avoid allocations.
    reports: Vec<Report>,
}

impl Results {
    pub(super) fn new(cx: Arc<Context>) -> Self {
        Self {
            completions: Completions::new(cx.options()),
            failures: Failures::default(),
            finished: Vec::new(),
            reports: Vec::new(),
            cx,
        }
    }

    pub(super) fn finished(&self) -> &[Lease] {
        &self.finished
    }

    /// Processes all reports from the slots.
    pub(super) fn collect(&mut self, runs: &mut Runs, claims: &mut Claims, session: &Session) {
        let mut reports = std::mem::take(&mut self.reports);
        self.cx.board.collect(&mut reports);
        for report in reports.drain(..) {
            claims.attempt_ended();
            runs.attempt_ended(&report);
            self.decide(report, runs, claims, session);
        }
        self.reports = reports;
    }

    /// Decides what happens to the delivery after its attempt, and queues the resulting write.
    fn decide(&mut self, report: Report, runs: &mut Runs, claims: &mut Claims, session: &Session) {
        let (run, last, claimed) = (report.run, report.last, report.claimed);
        let Some(active) = runs.in_flight.get_mut(run) else {
            return;
        };
        if active.orphaned {
            match report.ending {
                // Its commit was fenced by the token, so it came before the takeover.
                Ending::Committed => reports::completed(&self.cx.engine, claimed.info()),
                _ => reports::lost(&self.cx.engine.observers, claimed.info()),
            }
            if last {
                self.end_run(run, runs, claims);
            }
            return;
        }
        let judge = Judge {
            spec: &active.spec,
            uncounted: &self.cx.shared.uncounted,
            chance: &self.cx.engine.chance,
            now: &|| self.cx.engine.time.now(),
            monotonic: &|| self.cx.monotonic(),
        };
        let decision = judge.decide(&claimed, report.ending);
        note_health(&self.cx.engine, &active.spec, &claimed, &decision);
        let is_chained = active.spec.is_chained();
        match decision {
            Decision::Complete | Decision::Confirm => {
                let more = !active.rest.is_empty() || !last;
                // A strict run goes no further once the dispatcher stops.
                let part = if more && (self.cx.board.is_claiming() || is_chained) {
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
                self.completions.add(completion, || self.cx.monotonic());
            }
            Decision::Completed => {
                reports::completed(&self.cx.engine, claimed.info());
                claims.transaction_committed();
                self.finished.push(claimed.lease);
            }
            Decision::Settle(judgement) => {
                let behind = report.unstarted.into_iter().chain(active.rest.drain(..));
                let rest = behind.map(|claimed| claimed.lease).collect();
                return self.fail(run, claimed, judgement, rest, claims, session);
            }
        }
        if last && is_chained {
            self.end_run(run, runs, claims);
        }
    }

    /// Queues a failure until the store has settled it. `rest` holds the later deliveries of the same run.
    fn fail(
        &mut self,
        run: usize,
        claimed: Claimed,
        judgement: Judgement,
        rest: Vec<Lease>,
        claims: &mut Claims,
        session: &Session,
    ) {
        let told_lost = matches!(judgement.trouble, Some(Trouble::LeaseLost));
        let is_conflict = matches!(judgement.trouble, Some(Trouble::Conflict));
        let (mut rate_limit, mut left_to) = (None, None);
        match judgement.trouble {
            Some(Trouble::RateLimited(limit)) => {
                self.cx.board.rate_limits.lock().add(&limit);
                rate_limit = self.cx.stores_rate_limits.then_some(limit);
            }
            Some(Trouble::LeaseLost) => reports::lost(&self.cx.engine.observers, claimed.info()),
            Some(Trouble::NoTransaction(error)) => {
                reports::no_transaction(&self.cx.engine, claimed.info(), &error);
                claims.no_transaction(&claimed.lease, error, session.max_backoff());
            }
            Some(Trouble::Declined(successor)) => {
                claims.decline(&claimed.lease);
                left_to = Some(successor);
            }
            Some(Trouble::Conflict) | None => {}
        }
        let verdict = AfterCrash::note_attempts(judgement.verdict, claimed.attempts);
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

    fn end_run(&mut self, run: usize, runs: &mut Runs, claims: &mut Claims) {
        runs.end(run, &mut self.failures, |ended, runs| {
            claims.run_ended(run, ended, runs)
        });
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
                Verdict::DeadLetter { counted, .. } => counted && Some(number) == limit,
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
