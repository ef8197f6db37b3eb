//! Plans describe what an action would do before it runs. The CLI's dry run and confirmation prompt and the
//! dashboard's confirmation page all show a plan.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::action::{Action, DeadLetters, Retired, to_type};
use super::errors::pattern_in;
use super::filters::filter_of;
use super::handle::Admin;
use super::why::Why;
use super::words::{counted, exactly, number, span, time};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventId, HandlerId};
use crate::store::operate::{Count, Listing, PauseTarget, Queue};
use crate::store::{DeliveryId, DeliveryStatus, is_erased};
use crate::task::Chance;

pub(super) const STAYS_BLOCKED: &str =
    "will wait until you requeue or discard the dead letter. To let them run, add `--release`";

/// A preview of an action that has not run yet. [`Admin::act`] executes a plan only once, even if you submit it
/// several times.
#[doc(alias("dry_run", "preview"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Plan {
    /// A random id that identifies this plan, so that submitting the plan twice executes its action only once.
    pub id: String,
    /// When the plan was created.
    pub at: Timestamp,
    /// The action to execute. If the action selects dead letters, it applies only to those that existed when the plan
    /// was created.
    pub action: Action,
    /// How many items the action would change. Zero means that there is nothing to do, and `None` means that the
    /// count is not known until the action runs.
    pub count: Option<Count>,
    /// A lower bound on the number of dead letters, pending deliveries and erased timers that the action would delete
    /// permanently.
    #[serde(default)]
    pub deletes: u64,
    /// What the action applies to, such as `4,812 dead letters of billing.invoice: tax service answered 503`.
    pub summary: String,
    /// Notes on how the action will be carried out.
    pub notes: Vec<String>,
    /// Risks that the operator should consider before confirming.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Returns the number that the operator must type to confirm this plan. This extra confirmation is required if the
    /// plan would delete more than 100 deliveries. For other plans, returns `None`, and a yes/no confirmation is
    /// enough.
    #[must_use]
    pub fn number_to_type(&self) -> Option<u64> {
        to_type(self.deletes)
    }

    pub(crate) fn new(id: String, at: Timestamp, action: Action) -> Self {
        Self {
            id,
            at,
            action,
            count: Some(Count::Exact(1)),
            deletes: 0,
            summary: String::new(),
            notes: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Sets and returns the count of an action that is limited to the first of `all` items, and begins the summary.
    pub(super) fn count_first(&mut self, all: u64) -> u64 {
        let first: Option<u64> = self.action.pacing().0;
        let count: u64 = first.map_or(all, |first| first.min(all));
        self.count = Some(Count::Exact(count));
        if count < all {
            self.summary = format!("The first {} of ", number(count));
        }
        count
    }

    /// Describes the rate at which the counted deliveries become due, unless they all do so at once.
    pub(super) fn pace(&self) -> Option<String> {
        let count: u64 = self.count.map_or(0, Count::number);
        let spread: Duration = self.action.pacing().1.unwrap_or_default();
        if spread.is_zero() || count <= 1 {
            return None;
        }
        let pace: String = match count as f64 / spread.as_secs_f64() {
            rate @ 1.0.. => format!("{} per second", number(rate.round() as u64)),
            _ => format!("one every {}", span(spread.div_f64(count as f64))),
        };
        Some(format!("{pace} for {}", span(spread)))
    }

    pub(super) fn has_nothing_to_do(&mut self, why: impl Into<String>) {
        self.count = Some(Count::Exact(0));
        self.warnings.push(why.into());
    }
}

impl Admin {
    /// Previews what `action` would do, without changing anything. If the action selects dead letters, this method
    /// counts them exactly, which can be slow if there are many.
    /// It does not count the events of a backfill or a purge, and its warnings may be based on a sample.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the action is unsafe or invalid. A requeue must not be spread over more than
    /// 30 days. A purge must have a minimum age. A reassignment of deliveries must name two different handlers, and no
    /// worker may still be running the source handler. A handler can be unsubscribed only if no worker runs it, and
    /// backfilled only if it is subscribed. It cannot be paused or resumed during a backfill. A backfill cannot repeat
    /// a whole history if events may have been purged. Returns the store's error if
    /// a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("dry_run", "preview"))]
    pub async fn plan(&self, mut action: Action) -> Result<Plan> {
        let at = self.now().await?;
        if let Action::Requeue { selection, .. } | Action::Discard { selection } = &mut action {
            *selection = selection.clone().until(at);
        }
        if let Action::EndSession { session } = &mut action {
            *session = self.session_named(session).await?;
        }
        if let Some(refusal) = self.refusal(&action).await? {
            return Err(refusal);
        }
        let id = format!("{:032x}", Chance::default().bits());
        let mut plan = Plan::new(id, at, action);
        self.describe(&mut plan).await?;
        self.warn_of_harmful_runs(&mut plan).await?;
        Ok(plan)
    }

    async fn describe(&self, plan: &mut Plan) -> Result {
        match &plan.action.clone() {
            Action::Requeue { selection, .. } => self.plan_requeue(plan, selection).await,
            Action::Discard { selection } => self.plan_discard(plan, selection).await,
            Action::RunRetries { selection, .. } => self.plan_run_retries(plan, selection).await,
            Action::GiveUpRetries { selection, release } => {
                self.plan_give_up_retries(plan, selection, *release).await
            }
            Action::RunNow { delivery }
            | Action::GiveUp { delivery, .. }
            | Action::Deliver { delivery } => self.plan_one(plan, delivery).await,
            Action::DeliverAgain { delivery } => self.plan_deliver_again(plan, delivery).await,
            Action::Pause(target) | Action::Resume(target) => self.plan_pause(plan, target).await,
            Action::HandOver { from, to } => self.plan_hand_over(plan, from, to).await,
            Action::EndSession { session } => self.plan_end(plan, session).await,
            Action::Purge { completed, dead } => {
                let letters = self.count_purged(*dead, plan.at).await?;
                plan_purge(plan, *completed, *dead, letters);
                let slack: Duration = self.store.backend().capabilities().purge_slack;
                warn_of_slack(plan, *completed, slack);
                Ok(())
            }
            Action::Unsubscribe {
                handler,
                event_type,
                discard,
            } => {
                let retired = Retired {
                    handler,
                    event_type: event_type.as_ref(),
                    discard: *discard,
                };
                self.plan_unsubscribe(plan, retired).await
            }
            Action::ClearRetention { setting } => self.plan_clear_retention(plan, setting).await,
            Action::EraseKey { .. } => self.plan_erase(plan).await,
            Action::CancelTimer { name } => self.plan_cancel_timer(plan, name).await,
            Action::SkipBackfill { handler } => self.plan_skip_backfill(plan, handler).await,
            Action::Backfill { handler, since } => self.plan_backfill(plan, handler, *since).await,
            Action::BackfillAgain { handler, since } => {
                self.plan_backfill_again(plan, handler, *since).await
            }
        }
    }

    async fn plan_requeue(&self, plan: &mut Plan, selection: &DeadLetters) -> Result {
        let count = self.plan_selection(plan, selection).await?;
        if let Some(pace) = plan.pace() {
            plan.notes.push(pace);
            plan.warnings.push(
                "Newer events with the same keys wait until the requeued deliveries have run"
                    .into(),
            );
        }
        plan.notes
            .push("events with the same key run in order".into());
        self.warn_of_erased(plan, selection, count).await?;
        self.warn_of_overtaking(plan, selection, count).await?;
        self.warn_of_standstill(plan, &selection.handler).await
    }

    async fn plan_discard(&self, plan: &mut Plan, selection: &DeadLetters) -> Result {
        plan.deletes = self.plan_selection(plan, selection).await?;
        plan.warnings
            .push("These dead letters will be deleted permanently and never handled".into());
        self.warn_of_released_keys(plan, selection).await
    }

    async fn plan_selection(&self, plan: &mut Plan, selection: &DeadLetters) -> Result<u64> {
        let all = self.count_selected(selection).await?;
        let count: u64 = plan.count_first(all);
        let letters = exactly(all, "dead letter", "dead letters");
        plan.summary += &format!("{letters} of {}", selection.handler);
        if selection.error.is_some() {
            let mut newest = self.first_of(Listing::Dead(selection.range()), 1).await?;
            self.redact(&mut newest).await?;
            plan.summary.extend(
                newest
                    .iter()
                    .map(|newest| format!(": {}", pattern_in(newest))),
            );
        }
        let event = selection.event.iter().map(|id| format!("only event {id}"));
        let others = filter_of!(selection).notes("deliveries dead-lettered", plan.at);
        plan.notes.extend(event.chain(others));
        Ok(count)
    }

    async fn plan_one(&self, plan: &mut Plan, id: &DeliveryId) -> Result {
        let found = self.explain(id).await?;
        plan.summary = format!("The delivery {id}");
        let is_new = found
            .event
            .is_some_and(|event| !event.handlers.contains(id.handler()));
        let pending = found
            .delivery
            .filter(|one| one.status == DeliveryStatus::Pending);
        match (&plan.action, pending) {
            (Action::RunNow { .. }, Some(pending)) if pending.due_at > plan.at => {
                plan.notes.push(format!(
                    "the delivery becomes due now instead of at {}",
                    time(pending.due_at, plan.at)
                ));
                if !matches!(found.why, Why::Later { .. }) {
                    plan.warnings.push(found.sentence);
                }
            }
            (Action::GiveUp { release, .. }, Some(pending)) => {
                let parks: bool = self.parking(id.handler(), *release).await?.parks(&pending);
                plan.notes
                    .push("the delivery becomes a dead letter, which you can requeue later".into());
                if let Why::Behind { first, .. } = &found.why
                    && first.is_parked
                {
                    plan.warnings.push(format!(
                        "The key stays blocked by the parked dead letter {}",
                        first.id
                    ));
                } else if parks {
                    plan.warnings
                        .push(format!("Later events with the same key {STAYS_BLOCKED}"));
                } else if !found.behind.is_zero() {
                    let later = counted(found.behind, "later event", "later events");
                    plan.warnings.push(format!(
                        "{later} with the same key will run without waiting for it"
                    ));
                }
            }
            (Action::Deliver { .. }, _) if is_new => {
                let event: &[EventId] = std::slice::from_ref(id.event_id());
                if self
                    .count_events(event, |one| is_erased(&one.envelope))
                    .await?
                    > 0
                {
                    plan.has_nothing_to_do(
                        "The event's payload has been erased, so it cannot be delivered",
                    );
                    return Ok(());
                }
                plan.notes
                    .push("the delivery is due immediately, unless the event's delay has not yet passed; later events with the same key may already have run".into());
                if found.why == Why::NotAddressed && found.remedies.is_empty() {
                    plan.warnings.push(format!(
                        "{}, so the delivery will become a dead letter",
                        found.sentence
                    ));
                }
                self.warn_of_standstill(plan, id.handler()).await?;
            }
            _ => plan.has_nothing_to_do(found.sentence),
        }
        Ok(())
    }

    async fn plan_pause(&self, plan: &mut Plan, target: &PauseTarget) -> Result {
        let handler = &target.handler;
        plan.summary = match &target.key {
            Some(key) => format!("The key {key} of {handler}"),
            None => format!("The handler {handler}"),
        };
        let is_paused: bool = match plan.action {
            Action::Pause(_) => self.has_lasting_pause(target).await?,
            _ => self
                .pauses()
                .await?
                .iter()
                .any(|pause| pause.target == *target),
        };
        let mut limits = 0;
        if matches!(plan.action, Action::Resume(_)) && target.key.is_none() {
            let all = self.rate_limits_at(plan.at).await?;
            limits = all.iter().filter(|limit| limit.handler == *handler).count() as u64;
        }
        if limits > 0 {
            let limits = exactly(limits, "rate limit ends", "rate limits end");
            plan.notes.push(format!("{limits} early"));
        }
        match (&plan.action, is_paused || limits > 0) {
            (Action::Pause(_), true) => {
                self.require_lasting_pause(&plan.action).await?;
                plan.has_nothing_to_do("It is already paused");
            }
            (Action::Pause(_), false) => {
                let workers = self.workers().await?;
                let running: u64 = workers
                    .iter()
                    .filter(|worker| worker.runs(handler))
                    .filter_map(|worker| Some(worker.report_of(handler)?.running))
                    .sum();
                plan.notes.push(
                    "workers stop starting attempts within one poll interval; new events are still stored, and wait until you resume".into(),
                );
                plan.notes.push(format!(
                    "attempts that are already running will be allowed to finish (workers last reported {running} running for {handler})"
                ));
                self.warn_of_idle_key(plan, target).await?;
                self.warn_of_standstill(plan, handler).await?;
            }
            (_, true) => {
                plan.notes
                    .push("the waiting deliveries can run again".into());
                if target.key.is_some() {
                    self.warn_of_standstill(plan, handler).await?;
                }
            }
            (_, false) => plan.has_nothing_to_do("It is not paused"),
        }
        Ok(())
    }

    async fn plan_hand_over(&self, plan: &mut Plan, from: &HandlerId, to: &HandlerId) -> Result {
        let queues = self.store().queues(self.counting, plan.at).await?;
        let queue = queues.into_iter().find(|queue| queue.handler == *from);
        let queue = queue.unwrap_or_else(|| Queue::new(from.clone()));
        let count = queue.waiting + queue.later + queue.dead;
        plan.count = Some(count);
        plan.summary = format!(
            "{} of {from}, to {to}",
            counted(count, "delivery", "deliveries")
        );
        plan.notes.push(
            "the hand-over also moves dead letters, and deliveries that arrive while it runs; events with the same key keep their order".into(),
        );
        plan.notes.push(format!(
            "a delivery is deleted instead of moved if {to} has already received the same event"
        ));
        plan.warnings.push(format!(
            "{to} may already have run later events with the same ordering keys, and the moved deliveries get new idempotency keys"
        ));
        self.plan_handed_subscriptions(plan, from, to).await?;
        self.warn_of_losses(plan, from, to).await?;
        self.warn_of_pauses(plan, from, to).await?;
        self.warn_of_standstill(plan, to).await
    }

    async fn plan_end(&self, plan: &mut Plan, owner: &str) -> Result {
        plan.summary = format!("The session {owner}");
        plan.notes
            .push("the deliveries that this worker session is processing will be retried, and the interrupted attempts count toward the attempt limit".into());
        let workers = self.workers().await?;
        match workers.iter().flat_map(|worker| &worker.sessions).find(|one| one.owner == owner) {
            None => plan.has_nothing_to_do("No such session exists: `relaybus workers` lists the sessions"),
            Some(session) if session.expires_at > plan.at => plan.warnings.push(
                "The lease has not expired, so the worker may be alive: until it notices that its session has ended, a delivery may run on two workers at once".into(),
            ),
            Some(_) => {}
        }
        Ok(())
    }
}

fn plan_purge(plan: &mut Plan, completed: Option<Duration>, dead: Option<Duration>, letters: u64) {
    let before = |age| time(plan.at.before(age).max(Timestamp::EPOCH), plan.at);
    let parts = [
        completed.map(|age| format!("events that were completed before {}", before(age))),
        dead.map(|age| {
            format!(
                "deliveries that were dead-lettered before {} ({})",
                before(age),
                number(letters)
            )
        }),
    ];
    plan.deletes = letters;
    plan.count = match (letters, completed) {
        (0, Some(_)) => None,
        (0, None) => Some(Count::Exact(0)),
        _ => Some(Count::AtLeast(letters)),
    };
    plan.summary = format!(
        "All {}",
        parts
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" and ")
    );
    plan.warnings.push(
        "Deletion is permanent, and deleted events are no longer deduplicated: if the same event arrives again, it will be handled again".into(),
    );
}

fn warn_of_slack(plan: &mut Plan, completed: Option<Duration>, slack: Duration) {
    if let Some(age) = completed.filter(|_| !slack.is_zero()) {
        let since: Timestamp = plan.at.before(age).before(slack).max(Timestamp::EPOCH);
        plan.notes.push(format!(
            "events stored after {} may be kept, because this store assumes that an event takes {} to complete",
            time(since, plan.at),
            span(slack)
        ));
    }
}
