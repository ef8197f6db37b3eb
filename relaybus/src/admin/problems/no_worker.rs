//! Deliveries that no live worker takes: all workers are down, one service is down, or a handler was renamed or removed.

use std::collections::BTreeMap;

use super::backlog::waiting;
use super::rank::{Cause, Problem};
use crate::admin::action::Action;
use crate::admin::deliveries::{Deliveries, event_ids};
use crate::admin::handle::{Admin, answers};
use crate::admin::handlers::{HandlerState, HandlerView, Scene};
use crate::admin::words::time;
use crate::admin::workers::{Worker, WorkerState, successor};
use crate::error::Result;
use crate::event::{EventId, HandlerId};
use crate::reports::WorkerReport;
use crate::store::operate::{Delivery, Listing, Queue};

/// How many of a handler's next deliveries are searched for evidence of a rename.
const SAMPLE: usize = 50;
/// How many past workers are searched for the service of a handler.
const MAX_ENDED_WORKERS: usize = 100;

impl Admin {
    pub(super) async fn no_worker(
        &self,
        scene: &Scene,
        handlers: &[HandlerView],
    ) -> Result<Vec<Problem>> {
        let without = handlers
            .iter()
            .filter(|view| view.state == HandlerState::NoWorker);
        let samples = without.map(|view| async move {
            let listing = Listing::Unfinished(view.queue.handler.clone());
            let sample: Vec<Delivery> = self.first_of(listing, SAMPLE).await?;
            Ok((&view.queue, event_ids(&sample)))
        });
        let mut backlogs: Vec<(&Queue, Vec<EventId>)> = answers(samples.collect()).await?;
        backlogs.retain(|(_, ids)| !ids.is_empty());
        if backlogs.is_empty() {
            return Ok(Vec::new());
        }
        let ended: Vec<Worker> = self.ended_workers(MAX_ENDED_WORKERS).await?;
        let (alive, past): (Vec<&Worker>, Vec<&Worker>) = scene
            .workers
            .iter()
            .partition(|one| one.state == WorkerState::Alive);
        let past = past
            .into_iter()
            .chain(&ended)
            .filter_map(|one| one.report.as_ref());
        let last_with = |queues: &[&Queue]| {
            let has_one = |report: &&WorkerReport| {
                queues
                    .iter()
                    .any(|queue| report.handlers.contains_key(&queue.handler))
            };
            past.clone()
                .filter(has_one)
                .max_by_key(|report| report.seen_at)
        };
        // A worker without a report may belong to any service.
        let is_down = |service: &&str| {
            alive.iter().all(|one| {
                one.report
                    .as_ref()
                    .is_some_and(|report| report.service != *service)
            })
        };
        let mut problems: Vec<Problem> = Vec::new();
        let mut down: BTreeMap<Option<&str>, Vec<&Queue>> = BTreeMap::new();
        for (queue, ids) in backlogs {
            if alive.is_empty() {
                down.entry(None).or_default().push(queue);
                continue;
            }
            // Only a delivery from before a rename reveals it, and later deliveries can be due earlier.
            let events = self.stored(&ids, ids.len()).await?;
            let new_id = events
                .iter()
                .find_map(|event| successor(&scene.workers, &queue.handler, event));
            let service = last_with(&[queue])
                .map(|report| report.service.as_str())
                .filter(is_down);
            match (new_id, service) {
                (Some(to), _) => problems.push(renamed(queue, to, service, scene)),
                (None, Some(_)) => down.entry(service).or_default().push(queue),
                (None, None) => problems.push(self.removed(queue, scene).await?),
            }
        }
        let down = down
            .iter()
            .map(|(service, queues)| workers_down(*service, queues, last_with(queues), scene));
        let all = problems.into_iter().chain(down);
        Ok(all.map(|one| one.counting(Deliveries::default())).collect())
    }

    async fn removed(&self, queue: &Queue, scene: &Scene) -> Result<Problem> {
        let handler: &HandlerId = &queue.handler;
        let (headline, mut detail) = (
            format!("No worker runs {handler}"),
            waiting(queue, scene.now),
        );
        detail += " The running workers do not have this handler: start one that registers it.";
        let unsubscribe = |discard: bool| Action::Unsubscribe {
            handler: handler.clone(),
            event_type: None,
            discard,
        };
        let subscriptions = self.subscriptions_of(handler, None).await?;
        let seen_at = subscriptions.iter().map(|one| one.seen_at).max();
        if let Some(seen_at) = seen_at {
            detail += &format!(
                " It was last seen at {}, and its subscription keeps adding deliveries.",
                time(seen_at, scene.now)
            );
        }
        let discard = unsubscribe(true);

        detail += &format!(
            " Only if the handler was removed permanently, run `{}`, which deletes its deliveries.",
            discard.command()
        );
        let mut problem = Problem::of_handler(Cause::Removed, handler, headline, detail);
        problem.need.remedy = seen_at.map(|_| unsubscribe(false));
        problem.need.discard = Some(discard);
        Ok(problem)
    }
}

/// `down` is the handler's service, if none of its workers is running. The similar id may then be a coincidence.
fn renamed(queue: &Queue, to: HandlerId, down: Option<&str>, scene: &Scene) -> Problem {
    let (handler, detail) = (&queue.handler, waiting(queue, scene.now));
    let mut problem = Problem::of_handler(
        Cause::Renamed,
        handler,
        format!("No worker runs {handler}"),
        detail,
    )
    .affecting([handler, &to]);
    let hand_over = Action::HandOver {
        from: handler.clone(),
        to: to.clone(),
    };
    let Some(service) = down else {
        // The new id is a guess, and a hand-over unsubscribes the old one, so it is not the problem's command.
        problem.need.detail += &format!(
            " Workers run {to} instead. Only if the handler was renamed, run `{}`.",
            hand_over.command()
        );
        return problem.offering(hand_over);
    };
    problem.need.detail += &format!(
        " No worker of {service} is running: start one. Only if the handler is now {to}, run `{}`.",
        hand_over.command()
    );
    problem
}

/// The problem of a `service` without workers, or of a store without any. `last` is the latest report of a past worker.
fn workers_down(
    service: Option<&str>,
    queues: &[&Queue],
    last: Option<&WorkerReport>,
    scene: &Scene,
) -> Problem {
    let mut total: Queue = queues[0].clone();
    total.waiting = queues.iter().map(|queue| queue.waiting).sum();
    total.later = queues.iter().map(|queue| queue.later).sum();
    total.oldest_due_at = queues.iter().filter_map(|queue| queue.oldest_due_at).min();
    let mut detail: String = waiting(&total, scene.now);
    detail += &match last.map(|report| (report, time(report.seen_at, scene.now))) {
        Some((report, at)) if report.has_stopped => {
            format!(" The last worker, {}, shut down at {at}.", report.id)
        }
        Some((report, at)) => format!(
            " The last worker, {} (process {} on {}), was last seen at {at} and did not shut down: it has crashed, is frozen or cannot reach the database.",
            report.id, report.process, report.host
        ),
        None => String::new(),
    };
    detail += " Start a worker. The deliveries are kept until then.";
    let headline: String = match service {
        Some(service) => format!("No worker of {service} is running"),
        None => "No worker is running".to_owned(),
    };
    let command: &str = match last.is_some_and(|report| report.has_stopped) {
        true => "workers --ended",
        false => "workers",
    };
    let handlers = queues.iter().map(|queue| &queue.handler);
    let mut problem =
        Problem::new(Cause::WorkersDown, headline, detail, command).affecting(handlers);
    problem.need.handler = (queues.len() == 1).then_some(total.handler);
    problem
}
