//! Executes a plan as a series of transactions.
//!
//! Each step is computed from the record that the store returned for the previous step, and the store applies
//! the step only if that record is unchanged. If a plan is submitted twice, or two operators continue the same
//! action, they therefore share one sequence of steps: no step is applied twice, and `first(10)` still requeues
//! only ten deliveries.

use std::time::Duration;

use super::access::{Actor, Level};
use super::action::{Action, Retired};
use super::handle::Admin;
use super::plan::Plan;
use super::records::{ActionRecord, Changes, NOTHING, Progress, Stage, hide_filter};
use super::selection::BATCH;
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{HandlerId, OrderingKey};
use crate::store::operate::{Change, Count, Delivery, Page, Pause, PauseTarget, Record, Step};
use crate::store::{DeliveryId, DeliveryStatus, PurgeRequest};
use crate::text::ascii_json;

/// How many of a requeue's deliveries are listed in its audit log entry.
const TRIED: usize = 10;
/// The maximum number of characters stored for an actor's name or a reason.
const MAX_TEXT_CHARS: usize = 500;

impl Admin {
    /// Executes a plan and records the actor and the reason in the audit log.
    ///
    /// The action changes up to 500 rows per transaction, and each transaction also updates the audit log entry. If a
    /// worker changes a delivery after the action has read it, the action skips that delivery.
    ///
    /// # Errors
    /// Returns `RELAYBUS_FORBIDDEN` if this `Admin` or the actor has an access level below [`Level::Act`]. It can also
    /// return the same errors as [`Admin::plan`]. After a store error, it is safe to submit the same plan again.
    /// An [erasure](Action::EraseKey) returns `RELAYBUS_CONFIGURATION` for work that it may not delete, and
    /// `RELAYBUS_POSTPONED` to a handler that must wait for others.
    ///
    /// # Cancel safety
    /// If the future is dropped, the completed transactions stay committed and recorded. Call
    /// [`Admin::continue_action`] to finish the action.
    #[doc(alias("execute", "apply"))]
    pub async fn act(&self, plan: Plan, actor: &Actor, reason: &str) -> Result<ActionRecord> {
        self.admit(actor)?;
        if plan.id.len() != 32 || !plan.id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(Error::configuration(
                "the plan has an invalid id: create a new plan with `Admin::plan` and submit it unchanged",
            ));
        }
        let now = self.now().await?;
        let progress = Progress::new(plan, &kept(&actor.name), &kept(reason), now);
        self.walk(progress, None).await
    }

    /// Finishes an admin action that was interrupted partway, for example by a crash. `number` identifies the action
    /// in the audit log. If the action is already finished, returns its record unchanged.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if no action has this number, and otherwise the same errors as
    /// [`Admin::act`].
    ///
    /// # Cancel safety
    /// The same as for [`Admin::act`].
    pub async fn continue_action(&self, number: u64, actor: &Actor) -> Result<ActionRecord> {
        self.admit(actor)?;
        let record = self.record(number).await?;
        let mut progress = Progress::of(&record)?;
        if record.is_finished {
            return Ok(progress.shown(&record));
        }
        progress.continued_by = Some(kept(&actor.name));
        self.walk(progress, Some(record)).await
    }

    /// Stops an unfinished admin action, whether it was interrupted or is still running. The changes that it has
    /// already made are kept. If the action is already finished, returns its record unchanged.
    ///
    /// # Errors
    /// The same as for [`Admin::continue_action`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the action is either fully abandoned or left as it was.
    pub async fn abandon_action(&self, number: u64, actor: &Actor) -> Result<ActionRecord> {
        self.admit(actor)?;
        let why = format!("{} abandoned it", kept(&actor.name));
        self.stop(self.record(number).await?, why).await
    }

    pub(super) async fn stop(&self, mut record: Record, why: String) -> Result<ActionRecord> {
        while !record.is_finished {
            let mut progress = Progress::of(&record)?;
            (progress.place, progress.stopped) = (None, Some(why.clone()));
            (progress.stage, progress.updated_at) = (Stage::None, self.now().await?);
            let change: Changes = self.last_change(&mut progress, &record).await?;
            record = self.step(&progress, record.steps, change).await?;
        }
        Ok(Progress::of(&record)?.shown(&record))
    }

    fn admit(&self, actor: &Actor) -> Result {
        if self.level.min(actor.level) < Level::Act {
            return Err(Error::Forbidden {
                actor: kept(&actor.name),
            });
        }
        Ok(())
    }

    /// Runs steps until the action is finished. `record` is `None` before the first step.
    async fn walk(
        &self,
        mut progress: Progress,
        mut record: Option<Record>,
    ) -> Result<ActionRecord> {
        if let Action::EraseKey { key, .. } = progress.action.clone() {
            let plan: String = progress.plan.clone();
            let result: Result<ActionRecord> = Box::pin(self.erase(progress, record)).await;
            if let Err(error @ Error::Configuration { .. }) = &result {
                self.note_stall(&key, &plan, error.to_string()).await?;
            }
            return result;
        }
        loop {
            if let Some(refusal) = self.refusal(&progress.action).await? {
                // Stop the action here. Otherwise it would stay listed as interrupted forever.
                if let Some(record) = record {
                    self.stop(record, "a worker runs the old handler again".into())
                        .await?;
                }
                return Err(refusal);
            }
            progress.updated_at = self.now().await?;
            let changed = record.as_ref().map_or(0, |record| record.count);
            let change = self.next_change(&mut progress, changed).await?;
            let steps_before = record.map_or(0, |record| record.steps);
            let after = self.step(&progress, steps_before, change).await?;
            let submitted_at: Timestamp = progress.at;
            progress = Progress::of(&after)?;
            if progress.stage == Stage::Cancelling && progress.at != submitted_at {
                // The plan was submitted before, and its cancel must not be repeated.
                progress.continued_by = Some(progress.actor.clone());
            }
            if after.is_finished {
                if after.count == 0 {
                    self.require_lasting_pause(&progress.action).await?;
                }
                if let Action::Purge { .. } = progress.action {
                    crate::reports::purge(self.store(), progress.updated_at).await;
                }
                return Ok(progress.shown(&after));
            }
            record = Some(after);
        }
    }

    /// Records the cause of the error that has left an erasure unfinished, because its caller may no longer be waiting.
    async fn note_stall(&self, key: &OrderingKey, plan: &str, error: String) -> Result {
        let cause: &str = error.rsplit_once(": ").map_or(&error, |(cause, _)| cause);
        for (record, mut progress) in self.unfinished_erasures(key).await? {
            if progress.plan == plan {
                progress.stall = Some((record.steps + 1, cause.to_owned()));
                self.step(&progress, record.steps, Vec::new()).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn step(
        &self,
        progress: &Progress,
        steps_before: u32,
        changes: Changes,
    ) -> Result<Record> {
        let mut progress: Progress = progress.clone();
        let is_last: bool = progress.place.is_none() && progress.stage == Stage::None;
        if is_last {
            hide_filter(&mut progress.action);
        }
        let step = Step {
            plan: progress.plan.clone(),
            steps_before,
            body: ascii_json(&progress),
            changes,
            is_last,
            now: progress.updated_at,
        };
        self.store().step(&step).await
    }

    /// Returns the next change, and updates `progress` to the state after that change. `changed` is the number of rows
    /// that the action has changed so far.
    async fn next_change(&self, progress: &mut Progress, changed: u64) -> Result<Changes> {
        // An operator who confirmed an empty plan saw no warnings about rows that have appeared since.
        if progress.planned == 0 && is_counted(&progress.action) {
            return Ok(progress.timed([NOTHING]));
        }
        let change: Change = match progress.action.clone() {
            Action::Requeue { selection, .. } => {
                let page = self.selected(&selection, progress.place.as_deref()).await?;
                requeue(progress, page)
            }
            Action::Discard { selection } => {
                let page = self.selected(&selection, progress.place.as_deref()).await?;
                Change::Discard(progress.select(page))
            }
            Action::RunNow { delivery } => self
                .pending(&delivery)
                .await?
                .map_or(NOTHING, Change::RunNow),
            Action::GiveUp { delivery, release } => {
                let parking = self.parking(delivery.handler(), release).await?;
                (self.pending(&delivery).await?).map_or(NOTHING, |one| parking.give_up(one))
            }
            Action::Deliver { delivery } => Change::deliver(delivery),
            Action::DeliverAgain { delivery } => again(&delivery),
            Action::Pause(target) => return self.next_pause(progress, target).await,
            Action::Resume(target) => Change::Resume(target),
            Action::HandOver { from, to } => self.next_hand_over(progress, from, to).await?,
            Action::EndSession { session } => Change::EndSession(session),
            Action::Purge { completed, dead } => {
                self.catch_up(|_| true).await?;
                Change::Purge(purge_request(progress.planned_at, completed, dead))
            }
            Action::Unsubscribe {
                handler,
                event_type,
                discard,
            } => {
                let retired = Retired {
                    handler: &handler,
                    event_type: event_type.as_ref(),
                    discard,
                };
                let next = self.next_unsubscribe_change(progress, retired, changed);
                return next.await;
            }
            Action::RunRetries { selection, .. } => {
                return self.next_run_retries(progress, &selection).await;
            }
            Action::GiveUpRetries { selection, release } => {
                return self
                    .next_give_up_retries(progress, &selection, release)
                    .await;
            }
            Action::CancelTimer { name } => {
                self.cancel_timer(progress, &name).await.map(|()| NOTHING)?
            }
            Action::ClearRetention { setting } => {
                self.clear_retention(&setting).await.map(|()| NOTHING)?
            }
            Action::SkipBackfill { handler } => {
                self.forget_left(&handler).await.map(|()| NOTHING)?
            }
            Action::EraseKey { .. } => NOTHING,
            Action::Backfill { handler, since } | Action::BackfillAgain { handler, since } => {
                return self.next_backfill_change(progress, &handler, since).await;
            }
        };
        Ok(progress.timed([change]))
    }

    /// An operator's pause replaces that of an erasure, which would end by itself.
    async fn next_pause(&self, progress: &Progress, target: PauseTarget) -> Result<Changes> {
        let is_replaced = |old: &Pause| old.target == target && old.is_of_erasure();
        let replaces: bool = self.pauses().await?.iter().any(is_replaced);
        let end: Option<Change> = replaces.then(|| Change::EndPause(target.clone()));
        let pause = Change::Pause(Pause {
            target,
            since: progress.at,
            actor: progress.actor.clone(),
            reason: progress.reason.clone(),
        });
        Ok(progress.timed(end.into_iter().chain([pause])))
    }

    /// Unsubscribes the old handler first, so that no new deliveries arrive for it afterwards.
    async fn next_hand_over(
        &self,
        progress: &mut Progress,
        from: HandlerId,
        to: HandlerId,
    ) -> Result<Change> {
        if progress.stage == Stage::Unsubscribing {
            self.catch_up(|one| one.handler == from).await?;
            self.remove_subscriptions(&from, None).await?;
            progress.stage = Stage::None;
        } else if let removed @ 1.. = self.subscriptions_of(&from, None).await?.len() {
            (progress.stage, progress.selected) = (Stage::Unsubscribing, removed as u64);
            return Ok(NOTHING);
        }
        let limit = BATCH;
        Ok(Change::HandOver { from, to, limit })
    }

    async fn pending(&self, id: &DeliveryId) -> Result<Option<Box<Delivery>>> {
        let delivery = self.located(id).await?;
        Ok(delivery
            .filter(|delivery| delivery.status == DeliveryStatus::Pending)
            .map(Box::new))
    }
}

fn again(id: &DeliveryId) -> Change {
    Change::DeliverAgain(id.handler().clone(), vec![id.event_id().clone()])
}

/// The request for one step of a purge that was planned `at`.
fn purge_request(
    at: Timestamp,
    completed: Option<Duration>,
    dead: Option<Duration>,
) -> PurgeRequest {
    let before = |age| at.before(age).max(Timestamp::EPOCH);
    let mut request = PurgeRequest::new(BATCH);
    request.completed_before = completed.map(before);
    request.dead_before = dead.map(before);
    request
}

impl Progress {
    pub(crate) fn new(plan: Plan, actor: &str, reason: &str, now: Timestamp) -> Self {
        Self {
            plan: plan.id,
            planned_at: plan.at.min(now),
            action: plan.action,
            planned: plan.count.map_or(0, Count::number),
            deletes: plan.deletes,
            stopped: None,
            actor: actor.to_owned(),
            continued_by: None,
            reason: reason.to_owned(),
            at: now,
            updated_at: now,
            place: None,
            selected: 0,
            last_due_at: None,
            tried: Vec::new(),
            stage: Stage::None,
            oldest_at: None,
            types: Vec::new(),
            sources: Vec::new(),
            takes_waiting: false,
            owns_pause: false,
            uncounted: 0,
            skipped: 0,
            pass_began_at: None,
            adoption: None,
            erasure: None,
            stall: None,
        }
    }

    /// Takes the deliveries of the next step from `page`. In total it never selects more than the operator confirmed.
    pub(super) fn select(&mut self, page: Page<Delivery>) -> Vec<Delivery> {
        let Page { mut items, next } = page;
        let left: u64 = self.planned.saturating_sub(self.selected);
        items.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        self.selected += items.len() as u64;
        self.place = next.filter(|_| self.selected < self.planned);
        items
    }

    /// Returns when the next delivery of an action that is spread over time becomes due.
    pub(super) fn next_due_time(&mut self) -> Timestamp {
        let spread: Duration = self.action.pacing().1.unwrap_or_default();
        let (gap, now) = (spread.div_f64(self.planned.max(1) as f64), self.updated_at);
        // Keep the same rate after an interruption, instead of catching up in a burst.
        let due_at: Timestamp = self
            .last_due_at
            .map_or(now, |last| last.after(gap).max(now));
        *self.last_due_at.insert(due_at)
    }

    /// Lists the delivery in the audit log entry, if it is among the first.
    pub(super) fn note_tried(&mut self, id: &DeliveryId) {
        if self.tried.len() < TRIED {
            self.tried.push(id.clone());
        }
    }
}

fn requeue(progress: &mut Progress, page: Page<Delivery>) -> Change {
    let timed = progress.select(page).into_iter().map(|delivery| {
        progress.note_tried(&delivery.id);
        (delivery, progress.next_due_time())
    });
    Change::Requeue(timed.collect())
}

/// Trims and truncates `text`, and removes NUL characters, which some stores cannot hold.
fn kept(text: &str) -> String {
    text.trim()
        .chars()
        .filter(|c| *c != '\0')
        .take(MAX_TEXT_CHARS)
        .collect()
}

/// Whether a plan counts everything that the action will change.
fn is_counted(action: &Action) -> bool {
    match action {
        Action::Purge { completed, .. } => completed.is_none(),
        Action::Backfill { .. } | Action::BackfillAgain { .. } => false,
        _ => true,
    }
}
