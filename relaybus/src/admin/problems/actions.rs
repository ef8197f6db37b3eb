//! What operators have left unfinished: pauses, backfills and interrupted actions.

use super::backlog::waiting;
use super::rank::{Cause, Problem};
use crate::admin::action::{Action, Command};
use crate::admin::deliveries::Deliveries;
use crate::admin::handle::Admin;
use crate::admin::handlers::HandlerView;
use crate::admin::records::ActionRecord;
use crate::admin::words::time;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::HandlerId;
use crate::reports::MINUTE;
use crate::store::operate::{Pause, Queue};

impl Admin {
    pub(super) async fn actions_and_pauses(
        &self,
        handlers: &[HandlerView],
        now: Timestamp,
    ) -> Result<Vec<Problem>> {
        let unfinished: Vec<ActionRecord> = self.shown(&self.store().unfinished_records().await?);
        let stalled = unfinished
            .iter()
            .filter(|action| now.since(action.updated_at) >= MINUTE);
        let mut problems: Vec<Problem> = stalled.map(interrupted).collect();
        for view in handlers {
            let backfill = unfinished
                .iter()
                .find(|action| backfilled(action) == Some(&view.queue.handler));
            // An erasure ends its own pauses. Resuming one would run the work that it is to delete.
            let pauses = (view.pauses.iter()).filter(|pause| !pause.is_of_erasure());
            problems.extend(pauses.map(|pause| match backfill {
                Some(action) if pause.target.key.is_none() => {
                    backfilling(&view.queue.handler, action)
                }
                _ => paused(&view.queue, pause, now),
            }));
        }
        Ok(problems)
    }
}

fn backfilled(record: &ActionRecord) -> Option<&HandlerId> {
    record.action.backfill().map(|(handler, _)| handler)
}

fn interrupted(action: &ActionRecord) -> Problem {
    let headline: String = format!(
        "Action {} by {} was interrupted",
        action.number, action.actor
    );
    let detail: String = format!("{}. Continue or abandon the action.", action.outcome);
    Problem::new(
        Cause::Interrupted,
        headline,
        detail,
        &format!("actions continue {}", action.number),
    )
    .affecting(backfilled(action))
}

/// The pause of a backfill ends by itself, so its problem shows the progress instead of a remedy.
fn backfilling(handler: &HandlerId, action: &ActionRecord) -> Problem {
    let headline: String = format!("{handler} is paused for a backfill");
    let detail: String = format!("Action {}: {}.", action.number, action.outcome);
    Problem::of_handler(Cause::Backfilling, handler, headline, detail)
        .with_command(Command::new("actions"))
}

fn paused(queue: &Queue, pause: &Pause, now: Timestamp) -> Problem {
    let handler = &queue.handler;
    let mut detail = format!("Paused by {} at {}", pause.actor, time(pause.since, now));
    if !pause.reason.is_empty() {
        detail += &format!(": “{}”", pause.reason);
    }
    let (headline, detail) = match &pause.target.key {
        Some(key) => (
            format!("Key {key} is paused in {handler}"),
            format!("{detail}."),
        ),
        None => (
            format!("{handler} is paused"),
            format!("{detail}. {}", waiting(queue, now)),
        ),
    };
    let problem = Problem::of_handler(Cause::Paused, handler, headline, detail)
        .fixed_by(Action::Resume(pause.target.clone()));
    if (queue.waiting + queue.later).is_zero() {
        return problem;
    }
    problem.counting(Deliveries {
        key: pause.target.key.clone(),
        ..Deliveries::default()
    })
}
