//! Carrying out a plan, one transaction after another.
//!
//! Each step is worked out from the record that the store answered the last one with, and the store makes it
//! only if the record is still that. So a plan that is sent twice, and two people who continue one action,
//! take turns in the same walk: no step is made twice, and `first(10)` stays ten.

use std::time::Duration;

use super::access::{Actor, Level};
use super::action::{Action, DeadLetters};
use super::handle::Admin;
use super::plan::Plan;
use super::records::{ActionRecord, Progress};
use super::selection::BATCH;
use crate::clock::Timestamp;
use crate::error::{Error, ErrorInfo, Result};
use crate::store::operate::{Change, Count, Delivery, Pause, Record, Step};
use crate::store::{DeliveryId, DeliveryStatus, PurgeRequest};
use crate::text::ascii_json;

/// Deliveries of a requeue that its record names.
const TRIED: usize = 10;
/// Characters of a name or reason that are kept.
const LONGEST_TEXT: usize = 500;
/// Leaves a record and nothing else.
const NOTHING: Change = Change::Discard(Vec::new());

impl Admin {
    /// Carries out a plan, and records who did it and why in the transactions that change the rows: 500
    /// in each. What a worker has changed meanwhile stays as it is.
    ///
    /// # Errors
    /// `RELAYBUS_FORBIDDEN` below [`Level::Act`]; those of [`Admin::plan`]. After an error of the store the
    /// same plan may be given again.
    ///
    /// # Cancel safety
    /// What was done is recorded, and [`Admin::continue_action`] does the rest.
    pub async fn act(&self, plan: Plan, actor: &Actor, reason: &str) -> Result<ActionRecord> {
        self.admit(actor)?;
        if plan.id.len() != 32 || !plan.id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(Error::configuration(
                "this plan was altered: plan the action again",
            ));
        }
        let now = self.now().await?;
        let progress = Progress {
            plan: plan.id,
            planned_at: plan.at.min(now),
            action: plan.action,
            planned: plan.count.map_or(0, Count::number),
            deletes: plan.deletes,
            stopped: None,
            actor: kept(&actor.name),
            continued_by: None,
            reason: kept(reason),
            at: now,
            updated_at: now,
            place: None,
            selected: 0,
            last_due_at: None,
            tried: Vec::new(),
        };
        self.walk(progress, None).await
    }

    /// Does the rest of an action that was interrupted. One that is finished is returned as it is.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when there is none of this number; those of [`Admin::act`].
    ///
    /// # Cancel safety
    /// As [`Admin::act`].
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

    /// Ends an action where it is, be it interrupted or at work. What it has done stays. One that is
    /// finished is returned as it is.
    ///
    /// # Errors
    /// As [`Admin::continue_action`].
    ///
    /// # Cancel safety
    /// It is ended or it is not.
    pub async fn abandon_action(&self, number: u64, actor: &Actor) -> Result<ActionRecord> {
        self.admit(actor)?;
        let why = format!("{} abandoned it", kept(&actor.name));
        self.stop(self.record(number).await?, why).await
    }

    async fn stop(&self, mut record: Record, why: String) -> Result<ActionRecord> {
        while !record.is_finished {
            let mut progress = Progress::of(&record)?;
            (progress.place, progress.stopped) = (None, Some(why.clone()));
            progress.updated_at = self.now().await?;
            record = self.step(&progress, record.steps, NOTHING).await?;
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

    /// `record` is none before the first step.
    async fn walk(
        &self,
        mut progress: Progress,
        mut record: Option<Record>,
    ) -> Result<ActionRecord> {
        loop {
            if let Some(refusal) = self.refusal(&progress.action).await? {
                // It ends where it is, or it would wait to be continued for ever.
                if let Some(record) = record {
                    self.stop(record, "a worker has the handler again".into())
                        .await?;
                }
                return Err(refusal);
            }
            progress.updated_at = self.now().await?;
            let change = self.next_change(&mut progress).await?;
            let steps_before = record.map_or(0, |record| record.steps);
            let after = self.step(&progress, steps_before, change).await?;
            progress = Progress::of(&after)?;
            if after.is_finished {
                return Ok(progress.shown(&after));
            }
            record = Some(after);
        }
    }

    async fn step(&self, progress: &Progress, steps_before: u32, change: Change) -> Result<Record> {
        let step = Step {
            plan: progress.plan.clone(),
            steps_before,
            body: ascii_json(progress),
            change,
            is_last: progress.place.is_none(),
            now: progress.updated_at,
        };
        self.store()?.step(&step).await
    }

    /// The next change; `progress` becomes what it is once that is made.
    async fn next_change(&self, progress: &mut Progress) -> Result<Change> {
        // Who agreed to a plan with nothing to do has seen no warning about what there is by now.
        let is_counted = !matches!(
            progress.action,
            Action::Purge {
                completed: Some(_),
                ..
            }
        );
        if progress.planned == 0 && is_counted {
            return Ok(NOTHING);
        }
        Ok(match progress.action.clone() {
            Action::Requeue {
                selection, spread, ..
            } => {
                let deliveries = self.next_selected(progress, &selection).await?;
                requeue(progress, deliveries, spread.unwrap_or_default())
            }
            Action::Discard { selection } => {
                Change::Discard(self.next_selected(progress, &selection).await?)
            }
            Action::RunNow { delivery } => self
                .pending(&delivery)
                .await?
                .map_or(NOTHING, Change::RunNow),
            Action::GiveUp { delivery } => self.pending(&delivery).await?.map_or(NOTHING, give_up),
            Action::Deliver { delivery } => Change::Deliver(delivery),
            Action::Pause(target) => Change::Pause(Pause {
                target,
                since: progress.at,
                actor: progress.actor.clone(),
                reason: progress.reason.clone(),
            }),
            Action::Resume(target) => Change::Resume(target),
            Action::HandOver { from, to } => Change::HandOver {
                from,
                to,
                limit: BATCH,
            },
            Action::EndSession { session } => Change::EndSession(session),
            Action::Purge { completed, dead } => {
                let before = |age| progress.planned_at.before(age).max(Timestamp::EPOCH);
                let mut request = PurgeRequest::new(BATCH);
                request.completed_before = completed.map(before);
                request.dead_before = dead.map(before);
                Change::Purge(request)
            }
        })
    }

    /// Never more in all than the operator has agreed to.
    async fn next_selected(
        &self,
        progress: &mut Progress,
        selection: &DeadLetters,
    ) -> Result<Vec<Delivery>> {
        let mut page = self.selected(selection, progress.place.as_deref()).await?;
        let left = progress.planned.saturating_sub(progress.selected);
        page.items
            .truncate(usize::try_from(left).unwrap_or(usize::MAX));
        progress.selected += page.items.len() as u64;
        progress.place = page.next.filter(|_| progress.selected < progress.planned);
        Ok(page.items)
    }

    async fn pending(&self, id: &DeliveryId) -> Result<Option<Box<Delivery>>> {
        let delivery = self.located(id).await?;
        Ok(delivery
            .filter(|delivery| delivery.status == DeliveryStatus::Pending)
            .map(Box::new))
    }
}

fn requeue(progress: &mut Progress, deliveries: Vec<Delivery>, spread: Duration) -> Change {
    let gap = spread.div_f64(progress.planned.max(1) as f64);
    let now = progress.updated_at;
    let timed = deliveries.into_iter().map(|delivery| {
        // After an interruption the pace stays: what was missed is not made up for at once.
        let due_at = progress
            .last_due_at
            .map_or(now, |last| last.after(gap).max(now));
        progress.last_due_at = Some(due_at);
        if progress.tried.len() < TRIED {
            progress.tried.push(delivery.id.clone());
        }
        (delivery, due_at)
    });
    Change::Requeue(timed.collect())
}

/// It keeps its error, and so lies with the others of its kind.
fn give_up(delivery: Box<Delivery>) -> Change {
    let untried = || ErrorInfo::of(&Error::non_retryable("an operator gave up on it"));
    let error = delivery.error.clone().unwrap_or_else(untried).to_json();
    Change::GiveUp(delivery, error)
}

/// Not every store keeps NUL.
fn kept(text: &str) -> String {
    text.trim()
        .chars()
        .filter(|c| *c != '\0')
        .take(LONGEST_TEXT)
        .collect()
}
