//! The audit log: who ran each action and why, how far the action got, and the results of a trial requeue.

use serde::{Deserialize, Serialize};

use super::access::Level;
use super::action::{Action, to_type};
use super::erase::Erasure;
use super::handle::Admin;
use super::words::{exactly, number, time};
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::EventType;
use crate::event::redaction::HIDDEN;
use crate::store::operate::{Change, Delivery, Record};
use crate::store::{DeliveryId, DeliveryStatus, MAX_PAGE};

/// An entry in the audit log: an admin action that has finished or is partly done.
#[doc(alias = "audit_log")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ActionRecord {
    /// The action's number, which identifies it in the audit log.
    pub number: u64,
    /// When the action started.
    pub at: Timestamp,
    /// When the action last made progress. A large action runs as a series of transactions, and each one updates this
    /// time.
    pub updated_at: Timestamp,
    /// The name of the actor who started the action.
    pub actor: String,
    /// The name of the actor who continued the action after an interruption.
    pub continued_by: Option<String>,
    /// The reason that the actor gave.
    pub reason: String,
    /// The action that was run.
    pub action: Action,
    /// The number of rows that the action has changed.
    pub count: u64,
    /// The number of durable subscriptions that the action removes. They are not part of `count`.
    #[serde(skip_serializing_if = "is_zero")]
    pub unsubscribed: u64,
    /// The number of events that a backfill has skipped because their payloads were erased.
    #[serde(skip_serializing_if = "is_zero")]
    pub skipped: u64,
    /// Whether the action has finished. If it has not, [`Admin::continue_action`] finishes it.
    pub is_finished: bool,
    /// An estimate of how many deliveries the action will still delete permanently if it is continued. This is 0 once
    /// the action has finished.
    pub left_to_delete: u64,
    /// The result as text, such as `4,812 requeued, the last is due at 14:41:12`.
    pub outcome: String,
    /// The ids of the first ten dead letters that the action requeued, if it requeued any. [`Admin::trial`] reports
    /// whether those deliveries have succeeded since then.
    pub tried: Vec<DeliveryId>,
    /// Not public API. The id of the plan that the action executed.
    #[doc(hidden)]
    #[serde(skip)]
    pub plan: String,
    /// Not public API. Why an unfinished erasure waits for an operator to continue or abandon it.
    #[doc(hidden)]
    #[serde(skip)]
    pub stall: Option<String>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl ActionRecord {
    /// Returns the number that the operator must type to confirm that an interrupted action should continue. This extra
    /// confirmation is required if the action may still delete more than 100 deliveries. Otherwise returns `None`, and
    /// a yes/no confirmation is enough. See also [`Plan::number_to_type`](super::Plan::number_to_type).
    #[must_use]
    pub fn number_to_type(&self) -> Option<u64> {
        to_type(self.left_to_delete)
    }
}

/// Counts that show what has happened to a sample of requeued dead letters. The sample is the first ten dead letters
/// that an admin action requeued. Use these counts to check a fix before you requeue the remaining dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Trial {
    /// The number of requeued deliveries that were handled successfully.
    pub handled: u64,
    /// The number of requeued deliveries that were removed unhandled since, or whose event has been purged.
    pub gone: u64,
    /// The number of requeued deliveries that have not finished an attempt since they were requeued.
    pub waiting: u64,
    /// The number of requeued deliveries that failed again and will be retried.
    pub failing: u64,
    /// The number of requeued deliveries that were dead-lettered again.
    pub dead: u64,
}

impl std::fmt::Display for Trial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (done, failed, waiting) = (self.handled, self.failing + self.dead, self.waiting);
        let tried = done + failed + waiting + self.gone;
        match tried {
            1 => f.write_str("The first delivery")?,
            _ => write!(f, "Of the first {tried} deliveries")?,
        }
        write!(
            f,
            ": {done} done, {failed} failed again, {waiting} not finished yet"
        )?;
        if self.gone > 0 {
            write!(f, ", {} removed or purged", self.gone)?;
        }
        Ok(())
    }
}

/// The body of an audit log entry, with everything needed to continue the action. It contains no error messages
/// or payloads, because its readers may have a lower access level than its writer. A message filter is hidden from them, and
/// the last step removes it, because no erasure would find it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Progress {
    pub(crate) plan: String,
    pub(crate) planned_at: Timestamp,
    pub(crate) action: Action,
    /// The count from the plan.
    pub(crate) planned: u64,
    #[serde(default)]
    pub(crate) deletes: u64,
    /// Why the action was stopped before it was complete.
    #[serde(default)]
    pub(crate) stopped: Option<String>,
    pub(crate) actor: String,
    pub(crate) continued_by: Option<String>,
    pub(crate) reason: String,
    pub(crate) at: Timestamp,
    pub(crate) updated_at: Timestamp,
    /// The cursor at which the next step starts.
    pub(crate) place: Option<String>,
    pub(crate) selected: u64,
    pub(crate) last_due_at: Option<Timestamp>,
    pub(crate) tried: Vec<DeliveryId>,
    #[serde(default)]
    pub(crate) stage: Stage,
    /// The event types that a backfill delivers.
    #[serde(default)]
    pub(crate) types: Vec<EventType>,
    /// When the oldest event of those types that a backfill has found was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) oldest_at: Option<Timestamp>,
    /// The sources whose events the backfill of a route delivers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sources: Vec<String>,
    /// Whether it also delivers the events of other sources that have had no delivery.
    #[serde(default)]
    pub(crate) takes_waiting: bool,
    /// Whether a backfill has created its handler's pause, and so must remove it.
    #[serde(default)]
    pub(crate) owns_pause: bool,
    /// How many of the changed rows were a backfill's pause rather than deliveries.
    #[serde(default)]
    pub(crate) uncounted: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) skipped: u64,
    /// The number of changed rows when an unsubscribe action began its current pass over the pending deliveries.
    #[serde(default)]
    pub(crate) pass_began_at: Option<u64>,
    /// Set if release 0.12.0 began this backfill for a new subscription. Its cursor belongs to another kind of scan.
    #[serde(default, skip_serializing)]
    pub(crate) adoption: Option<serde::de::IgnoredAny>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) erasure: Option<Erasure>,
    /// The step at which an erasure began to wait for an operator, and the cause. Any later step outdates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stall: Option<(u32, String)>,
}

/// How far an action with several stages has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Stage {
    /// Before the first stage or after the last one.
    #[default]
    None,
    Paused,
    Scanning,
    Scanned,
    Unsubscribing,
    DiscardingPending,
    DiscardingDead,
    Cancelling,
    /// Only release 0.12.0 writes this stage of an erasure.
    CancellingTimers,
    Erasing,
}

/// The changes of an action's next step, each with the time at which it applies.
pub(crate) type Changes = Vec<(Change, Timestamp)>;

/// A change that writes only the audit log entry.
pub(crate) const NOTHING: Change = Change::Discard(Vec::new());

impl Progress {
    /// Applies `changes` at the time of the current step.
    pub(super) fn timed(&self, changes: impl IntoIterator<Item = Change>) -> Changes {
        Vec::from_iter(changes.into_iter().map(|one| (one, self.updated_at)))
    }

    pub(crate) fn of(record: &Record) -> Result<Self> {
        let mut progress: Self = serde_json::from_str(&record.body).map_err(|_| {
            Error::configuration(format!(
                "action `{}` cannot be read: use the version of relaybus that started it",
                record.number
            ))
        })?;
        progress.place.take_if(|_| progress.adoption.is_some());
        if progress.stage == Stage::Paused {
            // Only the store knows whether the handler was already paused.
            (progress.owns_pause, progress.uncounted) = (record.count > 0, record.count);
        }
        Ok(progress)
    }

    pub(super) fn shown(self, record: &Record) -> ActionRecord {
        let erasure: Erasure = self.erasure.clone().unwrap_or_default();
        let left_to_delete = match self.action {
            _ if record.is_finished => 0,
            Action::Discard { .. } => self.deletes.saturating_sub(self.selected),
            // Dead letters go first.
            Action::Purge { .. } | Action::Unsubscribe { .. } => {
                self.deletes.saturating_sub(record.count)
            }
            Action::EraseKey { .. } => self.deletes.saturating_sub(erasure.deleted(record)),
            _ => self.deletes,
        };
        let unsubscribed = match self.action {
            Action::Unsubscribe { .. } | Action::HandOver { .. } => self.selected,
            _ => 0,
        };
        let count: u64 = match self.action {
            Action::CancelTimer { .. } => self.selected,
            Action::ClearRetention { .. } | Action::SkipBackfill { .. } => self.planned,
            Action::EraseKey { .. } => erasure.changed(record),
            Action::Pause(_) => record.count.min(1),
            _ => record.count.saturating_sub(self.uncounted),
        };
        ActionRecord {
            number: record.number,
            left_to_delete,
            outcome: self.outcome(record),
            at: self.at,
            updated_at: self.updated_at,
            actor: self.actor,
            continued_by: self.continued_by,
            reason: self.reason,
            action: self.action,
            count,
            unsubscribed,
            skipped: self.skipped,
            is_finished: record.is_finished,
            tried: self.tried,
            plan: self.plan,
            stall: (self.stall).and_then(|(step, cause)| (step == record.steps).then_some(cause)),
        }
    }

    /// What the action has changed so far.
    fn changes(&self, record: &Record) -> String {
        let count = number(record.count);
        let deliveries = |count: u64| exactly(count, "delivery", "deliveries");
        let removed = exactly(self.selected, "subscription", "subscriptions");
        match self.action {
            Action::Backfill { .. } | Action::BackfillAgain { .. } => format!(
                "{} added after scanning {}",
                deliveries(record.count.saturating_sub(self.uncounted)),
                exactly(self.selected, "event", "events")
            ),
            Action::Unsubscribe { discard: true, .. } => {
                format!(
                    "{removed} removed and {} discarded",
                    deliveries(record.count)
                )
            }
            Action::Unsubscribe { .. } => format!("{removed} removed"),
            Action::HandOver { .. } if record.count == 0 && self.selected > 0 => {
                format!("{removed} removed")
            }
            Action::CancelTimer { .. } if self.selected > 0 => "The timer is cancelled".to_owned(),
            Action::CancelTimer { .. } if self.stopped.is_some() || !record.is_finished => {
                "The cancel has begun".to_owned()
            }
            Action::CancelTimer { .. } => "No timer with this name was pending".to_owned(),
            Action::EraseKey { .. } => self.erasure.clone().unwrap_or_default().outcome(record),
            Action::SkipBackfill { .. } if self.planned > 0 => {
                "The past events are skipped".to_owned()
            }
            Action::ClearRetention { .. } => "The record is cleared".to_owned(),
            _ if record.count == 0 => "Nothing changed".to_owned(),
            Action::Requeue { .. } => format!("{count} requeued"),
            Action::Discard { .. } => format!("{count} discarded"),
            Action::RunRetries { .. } => format!(
                "{} brought forward",
                exactly(record.count, "retry", "retries")
            ),
            Action::GiveUpRetries { .. } => format!("{count} dead-lettered"),
            Action::HandOver { ref to, .. } if self.deletes > 0 => {
                format!(
                    "{count} handed over to {to}, or deleted where it had already received the event"
                )
            }
            Action::HandOver { .. } => format!("{count} handed over"),
            Action::Purge { .. } => format!("{count} purged"),
            Action::SkipBackfill { .. } => "Nothing changed".to_owned(),
            Action::RunNow { .. } => "The delivery is due now".to_owned(),
            Action::Deliver { .. } | Action::DeliverAgain { .. } => {
                "The delivery was created".to_owned()
            }
            Action::GiveUp { .. } => "The delivery is now a dead letter".to_owned(),
            Action::Pause(_) => "Paused".to_owned(),
            Action::Resume(_) => "Resumed".to_owned(),
            Action::EndSession { .. } => "The session has ended".to_owned(),
        }
    }

    fn outcome(&self, record: &Record) -> String {
        let mut done: String = self.changes(record);
        if self.skipped > 0 {
            let erased: String = exactly(self.skipped, "erased event", "erased events");
            done += &format!(", {erased} skipped");
        }
        if let Some(((_, since), oldest_at)) = self.action.backfill().zip(self.oldest_at)
            && record.is_finished
            && since.is_none_or(|since| since < oldest_at)
        {
            done += &format!(
                ", and no event of its types is stored from before {}",
                time(oldest_at, self.updated_at)
            );
        }
        if let (
            Action::Requeue { .. } | Action::Discard { .. } | Action::GiveUpRetries { .. },
            None,
        ) = (&self.action, &self.stopped)
            && let missing @ 1.. = self.planned.saturating_sub(record.count)
            && record.is_finished
        {
            done += &format!(
                "; {} of the planned deliveries had changed meanwhile",
                number(missing)
            );
        }
        if let Some(why) = &self.stopped {
            let split = match self.action {
                Action::HandOver { .. } => {
                    ". Some deliveries of an ordering key may now belong to the old handler and others to the new handler"
                }
                Action::Backfill { .. } | Action::BackfillAgain { .. } => {
                    ". The handler stays paused until you resume it"
                }
                _ => "",
            };
            return format!("{done}; the rest was skipped because {why}{split}");
        }
        match self.last_due_at.filter(|due_at| *due_at > self.updated_at) {
            _ if !record.is_finished => format!("{done} so far"),
            Some(due_at) => format!(
                "{done}, the last is due at {}",
                time(due_at, self.updated_at)
            ),
            None => done,
        }
    }
}

/// Replaces a filter that quotes error messages.
pub(super) fn hide_filter(action: &mut Action) {
    let message: &mut Option<String> = match action {
        Action::Requeue { selection, .. } | Action::Discard { selection } => &mut selection.message,
        Action::RunRetries { selection, .. } | Action::GiveUpRetries { selection, .. } => {
            &mut selection.message
        }
        _ => return,
    };
    *message = message.take().map(|_| HIDDEN.to_owned());
}

impl Admin {
    /// Returns up to `limit` entries of the audit log, newest first. If `before` is set, only actions with a lower
    /// number are returned. Entries that a newer version of relaybus wrote are skipped if this version cannot parse
    /// them.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("audit_log", "history"))]
    pub async fn actions(&self, before: Option<u64>, limit: usize) -> Result<Vec<ActionRecord>> {
        let records = self
            .store()
            .records(before, limit.clamp(1, MAX_PAGE))
            .await?;
        Ok(self.shown(&records))
    }

    /// Reads the whole audit log, and returns what `pick` finds in it, newest first.
    pub(super) async fn search_audit_log<T>(
        &self,
        pick: fn(Record) -> Option<T>,
    ) -> Result<Vec<T>> {
        let (mut found, mut before): (Vec<T>, Option<u64>) = (Vec::new(), None);
        loop {
            let records = self.store().records(before, MAX_PAGE).await?;
            before = records.get(MAX_PAGE - 1).map(|last| last.number);
            found.extend(records.into_iter().filter_map(pick));
            if before.is_none() {
                return Ok(found);
            }
        }
    }

    pub(super) fn shown(&self, records: &[Record]) -> Vec<ActionRecord> {
        let shown = |record| Some(self.for_level(Progress::of(record).ok()?.shown(record)));
        records.iter().filter_map(shown).collect()
    }

    /// Returns the audit log entry with this number.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if no action has this number, and the store's error if the query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn action(&self, number: u64) -> Result<ActionRecord> {
        let record = self.record(number).await?;
        Ok(self.for_level(Progress::of(&record)?.shown(&record)))
    }

    /// A message filter is usually a part of an error message, which the lowest level may not read.
    fn for_level(&self, mut record: ActionRecord) -> ActionRecord {
        if self.level < Level::Read || record.is_finished {
            hide_filter(&mut record.action);
        }
        record
    }

    pub(super) async fn record(&self, number: u64) -> Result<Record> {
        let record = self.store().records(number.checked_add(1), 1).await?.pop();
        record
            .filter(|record| record.number == number)
            .ok_or_else(|| {
                Error::configuration(format!(
                    "there is no action `{number}`: `relaybus actions` lists them"
                ))
            })
    }

    /// Reports on the first ten dead letters that `action` requeued, or the first ten retries that it ran: how many have succeeded, have failed again or
    /// are still waiting.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn trial(&self, action: &ActionRecord) -> Result<Trial> {
        let mut trial = Trial::default();
        let has_failed_again = |delivery: &Delivery| match action.action {
            Action::RunRetries { .. } => delivery
                .failures
                .last()
                .is_some_and(|failure| failure.at >= action.at),
            _ => delivery.attempts > 0,
        };
        for id in &action.tried {
            match self.located(id).await? {
                Some(delivery) if delivery.status == DeliveryStatus::Dead => trial.dead += 1,
                Some(delivery) if has_failed_again(&delivery) => trial.failing += 1,
                Some(_) => trial.waiting += 1,
                None => {
                    let event = self
                        .events(std::slice::from_ref(id.event_id()))
                        .await?
                        .pop();
                    match event.and_then(|event| event.status_of(id.handler(), &[])) {
                        Some(_) => trial.handled += 1,
                        None => trial.gone += 1,
                    }
                }
            }
        }
        Ok(trial)
    }
}
