//! Crash loops: workers that end without a shutdown again and again, and the delivery that probably causes it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::rank::{Cause, Problem};
use crate::admin::action::{Action, Command};
use crate::admin::handle::{Admin, answers};
use crate::admin::handlers::{HandlerView, Scene};
use crate::admin::words::time;
use crate::admin::workers::WorkerState;
use crate::error::{Error, Result};
use crate::reports::{self, ALWAYS, HOUR, MINUTE, WorkerReport};
use crate::store::operate::{Delivery, FAILURES_KEPT, Listing, PauseTarget, ReportKind};

/// How long a crash is remembered. The retries of a poison message can be hours apart.
const REMEMBERED: Duration = HOUR.saturating_mul(3);
/// A delivery is a suspect once this many of its attempts have ended in a crash.
const SUSPECT_AFTER: u32 = 2;
/// Without a suspect, this many crashes in a row within [`LOOP_PERIOD`] are a crash loop.
const LOOP_CRASHES: usize = 3;
const LOOP_PERIOD: Duration = MINUTE.saturating_mul(5);
/// How many of a handler's next deliveries are searched for a suspect.
const SAMPLE: usize = 100;
const MAX_NAMED: usize = 10;
const MAX_ENDED_WORKERS: usize = 50;

impl Admin {
    pub(super) async fn crashes(
        &self,
        scene: &Scene,
        handlers: &[HandlerView],
    ) -> Result<Vec<Problem>> {
        if handlers.is_empty() {
            return Ok(Vec::new());
        }
        let recent = scene.now.before(REMEMBERED).max(ALWAYS.start)..ALWAYS.end;
        let ended = reports::read::<WorkerReport>(
            self.store(),
            ReportKind::EndedWorker,
            recent,
            MAX_ENDED_WORKERS,
        )
        .await?;
        let gone = scene
            .workers
            .iter()
            .filter(|worker| worker.state == WorkerState::Gone);
        // A worker that was only frozen or cut off has come back under the same id.
        let is_back = |report: &WorkerReport| {
            scene
                .workers
                .iter()
                .any(|one| one.id == report.id && one.report.is_some())
        };
        let ended = ended
            .iter()
            .map(|(_, report)| report)
            .filter(|report| !report.has_stopped && !is_back(report));
        let mut by_service: BTreeMap<&str, Vec<&WorkerReport>> = BTreeMap::new();
        for report in gone
            .filter_map(|worker| worker.report.as_ref())
            .chain(ended)
        {
            by_service.entry(&report.service).or_default().push(report);
        }
        let mut problems: Vec<Problem> = Vec::new();
        for mut crashed in by_service.into_values() {
            crashed.sort_by_key(|report| report.seen_at);
            problems.extend(self.crash_loop(&crashed, scene, handlers).await?);
        }
        Ok(problems)
    }

    /// `crashed` has the last reports of one service's crashed workers, oldest first.
    async fn crash_loop(
        &self,
        crashed: &[&WorkerReport],
        scene: &Scene,
        handlers: &[HandlerView],
    ) -> Result<Option<Problem>> {
        let Some(last) = crashed
            .last()
            .filter(|_| in_a_row(crashed.iter().copied()) >= SUSPECT_AFTER as usize)
        else {
            return Ok(None);
        };
        let own = handlers
            .iter()
            .filter(|view| last.handlers.contains_key(&view.queue.handler));
        let suspects: Vec<Delivery> = self.suspects(own.clone()).await?;
        let is_recent = |report: &&WorkerReport| scene.now.since(report.seen_at) <= LOOP_PERIOD;
        let has_backlog: bool = own.clone().any(|view| !view.queue.waiting.is_zero());
        if suspects.is_empty()
            && !(has_backlog && in_a_row(crashed.iter().copied().filter(is_recent)) >= LOOP_CRASHES)
        {
            return Ok(None);
        }
        let mut detail: String = format!(
            "{} workers have ended without a shutdown, the last at about {} (process {} on {}). ",
            crashed.len(),
            time(last.seen_at, scene.now),
            last.process,
            last.host
        );
        if own.clone().all(|view| view.workers.is_empty()) {
            detail += "None is running now. ";
        }
        let headline: String = format!("The workers of {} keep crashing", last.service);
        let problem: Problem = Problem::new(Cause::Crashing, headline, detail, "workers")
            .affecting(last.handlers.keys());
        Ok(Some(name_suspects(problem, &suspects, scene)))
    }

    /// The deliveries of which the most attempts have ended in a crash, newest first.
    async fn suspects(
        &self,
        handlers: impl Iterator<Item = &HandlerView>,
    ) -> Result<Vec<Delivery>> {
        let listings = handlers.map(|view| Listing::Unfinished(view.queue.handler.clone()));
        let pages: Vec<_> = listings.map(|one| self.first_of(one, SAMPLE)).collect();
        let mut found: Vec<Delivery> = answers(pages).await?.concat();
        let most: u32 = found
            .iter()
            .map(crashed_attempts)
            .fold(SUSPECT_AFTER, u32::max);
        found.retain(|one| crashed_attempts(one) == most);
        found.sort_by_key(|one| Reverse(one.stored_at));
        Ok(found)
    }
}

/// How many of the workers started after an earlier one had ended. A fleet that is killed at once counts as one.
fn in_a_row<'a>(crashed: impl Iterator<Item = &'a WorkerReport>) -> usize {
    let mut previous: Option<&WorkerReport> = None;
    let follows = |report: &&'a WorkerReport| {
        let follows: bool = previous.is_none_or(|previous| report.started_at > previous.seen_at);
        previous = follows.then_some(*report).or(previous);
        follows
    };
    crashed.filter(follows).count()
}

fn name_suspects(mut problem: Problem, suspects: &[Delivery], scene: &Scene) -> Problem {
    let [newest, others @ ..] = suspects else {
        problem.need.detail +=
            "No delivery stands out as the cause: see the workers' logs and exit codes.";
        return problem;
    };
    let (id, handler, crashes) = (&newest.id, newest.id.handler(), crashed_attempts(newest));
    if others.is_empty() {
        problem.need.detail += &format!(
            "The suspected cause is the delivery {id}, which was running in {crashes} of the crashes. "
        );
        problem = problem.explained_by(id);
    } else {
        let ids: Vec<String> = suspects
            .iter()
            .take(MAX_NAMED)
            .map(|one| one.id.to_string())
            .collect();
        problem.need.detail += &format!(
            "The cause is probably one of {} deliveries that were running in {crashes} of the crashes, newest first: {}. ",
            suspects.len(),
            ids.join(", ")
        );
    }
    if others.iter().any(|other| other.id.handler() != handler) {
        problem.need.detail += "To find it, pause their handlers one at a time.";
        return problem;
    }
    problem.need.handler = Some(handler.clone());
    let key = newest.key.clone().filter(|_| others.is_empty());
    if !scene
        .pauses
        .iter()
        .any(|pause| pause.target.covers(handler, key.as_ref()))
    {
        let what: &str = if key.is_some() {
            "the key"
        } else {
            "the handler"
        };
        problem.need.detail += &format!("Pause {what} to end the crashes.");
        return problem.fixed_by(Action::Pause(PauseTarget::new(handler, key.as_ref())));
    }
    problem.cause = Cause::PoisonPaused;
    problem.need.headline = format!("A suspected poison message is paused in {handler}");
    problem.need.detail += "Resuming will probably crash a worker again. First fix the handler, or dead-letter the delivery with `give-up`.";
    problem = problem.affecting([handler]);
    match others {
        [] => problem.fixed_by(Action::give_up(id.clone())),
        _ => problem.with_command(Command::new("list --handler").argument(handler)),
    }
}

/// A lower bound on the attempts that ended in a crash. A takeover counts an attempt, but records no failure.
fn crashed_attempts(delivery: &Delivery) -> u32 {
    // A full history has dropped entries, and release 0.1.0 kept none.
    let has_failed: bool = delivery
        .error
        .as_ref()
        .is_some_and(|error| !error.message.ends_with(Delivery::GIVEN_UP));
    match delivery.failures.len() {
        0 if has_failed => 0,
        FAILURES_KEPT.. => 0,
        failures => delivery.attempts.saturating_sub(failures as u32),
    }
}

/// Whether this delivery is a suspected poison message, so that running it again may crash a worker.
pub(in crate::admin) fn has_crashed_workers(letter: &Delivery) -> bool {
    let exhausted = Error::AttemptsExhausted {
        attempts: 0,
        max_attempts: 0,
    };
    error_code(letter) == Some(exhausted.code()) || crashed_attempts(letter) >= SUSPECT_AFTER
}

pub(in crate::admin) fn error_code(delivery: &Delivery) -> Option<&str> {
    delivery.error.as_ref()?.code.as_deref()
}
