//! Workers that are running but do not do their work: they report a problem, have stopped responding, or fail a handler that
//! works elsewhere.

use std::collections::BTreeMap;

use super::rank::{Cause, Problem};
use crate::admin::action::{Action, Command};
use crate::admin::handle::Admin;
use crate::admin::handlers::{FAILURES, HandlerView, Scene};
use crate::admin::words::{number, time};
use crate::admin::workers::{Worker, WorkerState, unresponsive_owner};
use crate::error::Result;
use crate::event::HandlerId;
use crate::reports::{ALWAYS, ByHandler, Figure, MINUTE, floor};
use crate::store::MAX_PAGE;
use crate::store::operate::{Report, ReportKind};

/// A worker counts as broken if it has at least this many times the failures of an average other worker.
const MORE_FAILURES: u64 = 4;
const NO_REPORTS: &str = "It renews its lease, but has not written a report for over a minute. It may be unable to open \
    connections, as after a password rotation: see its log.";

/// One problem for each text that workers report, because the replicas of a service usually share a cause.
pub(super) fn impaired(scene: &Scene) -> Vec<Problem> {
    let mut by_text: BTreeMap<&str, Vec<&Worker>> = BTreeMap::new();
    for worker in &scene.workers {
        for problem in worker.problems(scene.now) {
            by_text.entry(problem).or_default().push(worker);
        }
        if has_stopped_reporting(worker) {
            by_text.entry(NO_REPORTS).or_default().push(worker);
        }
    }
    let problem = |(text, workers): (&str, Vec<&Worker>)| {
        let whose: &str = if workers.len() == 1 { "its" } else { "their" };
        let headline: String = format!("{} cannot do {whose} work", named(&workers));
        Problem::new(Cause::Impaired, headline, text.to_owned(), "workers")
            .affecting(handlers_of(&workers))
    };
    by_text.into_iter().map(problem).collect()
}

/// Whether the worker has renewed a lease long after its last report, so that it cannot report its own problems.
fn has_stopped_reporting(worker: &Worker) -> bool {
    let Some(report) = worker.report.as_ref().filter(|one| !one.lease.is_zero()) else {
        return false;
    };
    let latest = report.seen_at.after(report.lease).after(MINUTE);
    worker.state == WorkerState::Alive && worker.sessions.iter().any(|one| one.expires_at > latest)
}

/// The workers that have missed a renewal of their lease, and still own deliveries until it expires.
pub(super) fn unresponsive(scene: &Scene, handlers: &[HandlerView]) -> Vec<Problem> {
    let mut problems: Vec<Problem> = handlers
        .iter()
        .filter_map(|view| stalled_global_limit(view, scene))
        .collect();
    let is_owner = |worker: &Worker| {
        let mut owners = handlers
            .iter()
            .filter_map(|view| unresponsive_owner(&scene.workers, &view.queue.handler, scene.now));
        owners.any(|(owner, _)| owner.id == worker.id)
    };
    let silent = scene.workers.iter().filter(|worker| {
        worker.state == WorkerState::Alive
            && worker.has_missed_renewal(scene.now)
            && worker.problems(scene.now).is_empty()
            && !is_owner(worker)
    });
    let silent: Vec<&Worker> = silent.collect();
    let Some(report) = silent.first().and_then(|worker| worker.report.as_ref()) else {
        return problems;
    };
    let sessions = silent.iter().flat_map(|worker| &worker.sessions);
    let until = sessions
        .map(|session| session.expires_at)
        .max()
        .unwrap_or(scene.now);
    let headline: String = format!("{} stopped responding", named(&silent));
    let detail: String = format!(
        "Process {} on {} has not renewed its lease: it is frozen, has crashed or cannot reach the database. \
         Restart it. Other workers can take over its deliveries after {}.",
        report.process,
        report.host,
        time(until, scene.now)
    );
    problems.push(
        Problem::new(Cause::Unresponsive, headline, detail, "workers")
            .affecting(handlers_of(&silent)),
    );
    problems
}

fn stalled_global_limit(view: &HandlerView, scene: &Scene) -> Option<Problem> {
    let handler: &HandlerId = &view.queue.handler;
    let limits: String = view.policy.as_ref()?.global_limits()?;
    let (owner, session) = unresponsive_owner(&scene.workers, handler, scene.now)?;
    let headline: String = format!("The owner of {handler} has stopped responding");
    let detail: String = format!(
        "Worker {} enforces the handler's global limit ({limits}), and has not renewed its lease, which lasts until {}. \
         No other worker runs the handler before a takeover. If the worker has died, end its session.",
        owner.id,
        time(session.expires_at, scene.now)
    );
    let session: String = session.owner.clone();
    Some(
        Problem::of_handler(Cause::Unresponsive, handler, headline, detail)
            .fixed_by(Action::EndSession { session }),
    )
}

impl Admin {
    /// Compares the workers on which all recent calls of the handler have failed with the other workers.
    pub(super) async fn broken_workers(
        &self,
        view: &HandlerView,
        scene: &Scene,
    ) -> Result<Option<Problem>> {
        let handler: &HandlerId = &view.queue.handler;
        let (mut failing, mut others): (Vec<&Worker>, Vec<&Worker>) = Default::default();
        for worker in scene.workers.iter().filter(|worker| worker.runs(handler)) {
            match worker.report_of(handler).filter(|report| report.is_failing) {
                Some(report) if report.fails_on_few_keys => {}
                Some(_) => failing.push(worker),
                None => others.push(worker),
            }
        }
        let Some(first) = failing
            .first()
            .and_then(|worker| worker.report.as_ref())
            .filter(|_| !others.is_empty())
        else {
            return Ok(None);
        };
        let recent = floor(scene.now.before(2 * MINUTE), MINUTE).max(ALWAYS.start)..ALWAYS.end;
        let minutes: Vec<Report> = self
            .store()
            .reports(ReportKind::WorkerMinute, recent, MAX_PAGE)
            .await?;
        let [broken, healthy] =
            [&failing, &others].map(|workers| total(&minutes, workers, handler));
        let (failed, failed_elsewhere) =
            (broken.failed + broken.dead, healthy.failed + healthy.dead);
        let stands_out: bool =
            failed / failing.len() as u64 >= MORE_FAILURES * failed_elsewhere / others.len() as u64;
        if failed < FAILURES || !stands_out || healthy.handled <= failed_elsewhere {
            return Ok(None);
        }
        let headline: String = format!("{} cannot run {handler}", named(&failing));
        let detail: String = format!(
            "All recent attempts of the handler have failed on that worker ({}), while the other workers handled {}.{} \
             Check the disk, configuration and version of process {} on {}, or stop it.",
            number(failed),
            number(healthy.handled),
            self.example_error(handler).await?,
            first.process,
            first.host
        );
        Ok(Some(
            Problem::of_handler(Cause::BrokenWorker, handler, headline, detail)
                .with_command(Command::new("workers")),
        ))
    }
}

/// The sum of the metrics that `workers` have reported for `handler`.
fn total(minutes: &[Report], workers: &[&Worker], handler: &HandlerId) -> Figure {
    let reports = workers.iter().filter_map(|worker| worker.report.as_ref());
    let own = minutes
        .iter()
        .filter(|minute| reports.clone().any(|report| report.name() == minute.name));
    let mut sum: Figure = Figure::default();
    for figures in own.filter_map(|minute| serde_json::from_str::<ByHandler>(&minute.body).ok()) {
        figures.get(handler).inspect(|figure| sum.add(figure));
    }
    sum
}

fn named(workers: &[&Worker]) -> String {
    match workers {
        [] => String::new(),
        [only] => format!("Worker {}", only.id),
        [first, others @ ..] => format!("Worker {} and {} more", first.id, others.len()),
    }
}

fn handlers_of<'a>(workers: &[&'a Worker]) -> impl Iterator<Item = &'a HandlerId> {
    let reports = workers.iter().filter_map(|worker| worker.report.as_ref());
    reports.flat_map(|report| report.handlers.keys())
}
