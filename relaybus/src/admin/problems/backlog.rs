//! Deliveries that wait too long although nothing fails: a handler is too slow, or an attempt hangs.

use std::time::Duration;

use super::rank::{Cause, Problem};
use crate::admin::deliveries::{Deliveries, waited};
use crate::admin::handle::Admin;
use crate::admin::handlers::{HandlerState, HandlerView, Scene};
use crate::admin::words::{counted, number, rough_span};
use crate::admin::workers::live_reports;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::HandlerId;
use crate::reports::{LONG_RUNS, MINUTE};
use crate::store::operate::{Count, Queue};

/// An attempt that has run for this long counts as hung.
pub(in crate::admin) const HUNG_AFTER: Duration = MINUTE.saturating_mul(5);

impl Admin {
    /// One problem for the longest attempt of each worker.
    pub(super) async fn hung_attempts(&self, scene: &Scene) -> Result<Vec<Problem>> {
        let mut problems: Vec<Problem> = Vec::new();
        for report in live_reports(&scene.workers) {
            let hung: usize = report
                .long_runs
                .partition_point(|run| scene.now.since(run.since) >= HUNG_AFTER);
            let [run, others @ ..] = &report.long_runs[..hung] else {
                continue;
            };
            let handler: &HandlerId = run.delivery.handler();
            let headline: String = format!(
                "An attempt of {handler} has been running for {}",
                rough_span(scene.now.since(run.since))
            );
            let mut detail: String = format!("It occupies a slot of worker {}", report.id);
            if let Some(held) = self.held_by_run(&run.delivery).await? {
                let behind: String = counted(held.behind, "event is waiting", "events are waiting");
                detail += &format!(", and {behind} behind it with the key {}", held.key);
            }
            if !others.is_empty() {
                detail += &format!(
                    ". At least {} more attempts on that worker have run for five minutes",
                    others.len()
                );
            }
            detail += ". Stop the attempt, and give the handler a timeout if it can hang.";
            let problem = Problem::of_handler(Cause::Hung, handler, headline, detail)
                .explained_by(&run.delivery);
            // Beside free slots, only a key can make the handler late. Without any, the hung attempts must hold them all.
            let is_all_hung = |running: u64| running <= hung as u64 || hung == LONG_RUNS;
            let explained = report
                .handlers
                .iter()
                .filter(|(id, one)| match *id == handler {
                    true => one.free > 0 || is_all_hung(one.running),
                    false => one.free == 0 && is_all_hung(report.running),
                });
            problems.push(problem.affecting(explained.map(|(id, _)| id)));
        }
        Ok(problems)
    }
}

pub(super) fn behind(view: &HandlerView, now: Timestamp) -> Option<Problem> {
    if view.state != HandlerState::Behind {
        return None;
    }
    let handler: &HandlerId = &view.queue.handler;
    let mut detail: String = format!(
        "{} The handler completes {} deliveries per minute and is running {} at once, out of a concurrency limit of {}.",
        waiting(&view.queue, now),
        number(view.per_minute),
        view.running,
        view.slots
    );
    if let Some(limits) = view
        .policy
        .as_ref()
        .and_then(|policy| policy.global_limits())
    {
        detail +=
            &format!(" More workers will not help, because it has a global limit ({limits}).");
    }
    let headline: String = format!("{handler} is falling behind");
    let problem = Problem::of_handler(Cause::Behind, handler, headline, detail);
    Some(problem.counting(Deliveries::default()))
}

/// Describes the due deliveries, and separately those that are not due yet.
pub(super) fn waiting(queue: &Queue, now: Timestamp) -> String {
    let due: String = are_waiting(queue.waiting);
    let due: String = match waited(queue.oldest_due_at, now) {
        _ if queue.waiting.is_zero() => "No delivery is waiting.".to_owned(),
        oldest if oldest.is_zero() => format!("{due}."),
        oldest => format!("{due}, the oldest for {}.", rough_span(oldest)),
    };
    match queue.later {
        later if later.is_zero() => due,
        later => format!("{due} {} not due yet.", counted(later, "is", "are")),
    }
}

pub(super) fn are_waiting(deliveries: Count) -> String {
    counted(deliveries, "delivery is waiting", "deliveries are waiting")
}
