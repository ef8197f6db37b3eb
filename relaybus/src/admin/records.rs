//! The record of actions: who did what and why, how far it came, and how a trial ended.

use serde::{Deserialize, Serialize};

use super::action::{Action, to_type};
use super::handle::Admin;
use super::words::{number, time};
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::store::operate::Record;
use crate::store::{DEFAULT_PAGE, DeliveryId, DeliveryStatus, MAX_PAGE};

/// An action that was carried out, or begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ActionRecord {
    /// Its number.
    pub number: u64,
    /// When it began.
    pub at: Timestamp,
    /// When its last transaction was.
    pub updated_at: Timestamp,
    /// Who did it.
    pub actor: String,
    /// Who went on with it after an interruption.
    pub continued_by: Option<String>,
    /// Why.
    pub reason: String,
    /// What.
    pub action: Action,
    /// Rows that it changed.
    pub count: u64,
    /// Whether nothing is left to do; else [`Admin::continue_action`] does the rest.
    pub is_finished: bool,
    /// How many of the deliveries that its plan would delete may still be there; 0 once it is finished.
    pub left_to_delete: u64,
    /// What came of it: `4,812 requeued, the last is due at 14:41:12`.
    pub outcome: String,
    /// The first ten that a requeue selected, for [`Admin::trial`].
    pub tried: Vec<DeliveryId>,
}

impl ActionRecord {
    /// The number that a person types to continue it, as for [its plan](super::Plan::number_to_type).
    #[must_use]
    pub fn number_to_type(&self) -> Option<u64> {
        to_type(self.left_to_delete)
    }
}

/// What has become of the first deliveries of a requeue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Trial {
    /// Done.
    pub handled: u64,
    /// Gone, where a later action may have taken them away.
    pub gone: u64,
    /// Their first attempt has not ended.
    pub waiting: u64,
    /// Failed again, with attempts left.
    pub failing: u64,
    /// Dead again.
    pub dead: u64,
}

impl std::fmt::Display for Trial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (done, failed, waiting) = (self.handled, self.failing + self.dead, self.waiting);
        let tried = done + failed + waiting + self.gone;
        write!(
            f,
            "Of the first {tried}: {done} done, {failed} failed again, {waiting} not ended yet"
        )?;
        if self.gone > 0 {
            write!(f, ", {} done or taken away by a later action", self.gone)?;
        }
        Ok(())
    }
}

/// The body of a record: all that anybody needs to go on. It has no text of an error or a payload, because
/// its readers may see less than its writer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    pub(super) plan: String,
    pub(super) planned_at: Timestamp,
    pub(super) action: Action,
    /// What the plan counted.
    pub(super) planned: u64,
    #[serde(default)]
    pub(super) deletes: u64,
    /// Why it has ended with work left.
    #[serde(default)]
    pub(super) stopped: Option<String>,
    pub(super) actor: String,
    pub(super) continued_by: Option<String>,
    pub(super) reason: String,
    pub(super) at: Timestamp,
    pub(super) updated_at: Timestamp,
    /// Where in its selection the next step begins.
    pub(super) place: Option<String>,
    pub(super) selected: u64,
    pub(super) last_due_at: Option<Timestamp>,
    pub(super) tried: Vec<DeliveryId>,
}

impl Progress {
    pub(super) fn of(record: &Record) -> Result<Self> {
        serde_json::from_str(&record.body).map_err(|_| {
            Error::configuration(format!(
                "action `{}` cannot be read: use the version of relaybus that began it",
                record.number
            ))
        })
    }

    pub(super) fn shown(self, record: &Record) -> ActionRecord {
        let left_to_delete = match self.action {
            _ if record.is_finished => 0,
            Action::Discard { .. } => self.deletes.saturating_sub(self.selected),
            // Dead letters go first.
            Action::Purge { .. } => self.deletes.saturating_sub(record.count),
            _ => self.deletes,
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
            count: record.count,
            is_finished: record.is_finished,
            tried: self.tried,
        }
    }

    fn outcome(&self, record: &Record) -> String {
        let count = number(record.count);
        let done = match self.action {
            _ if record.count == 0 => "Nothing changed".to_owned(),
            Action::Requeue { .. } => format!("{count} requeued"),
            Action::Discard { .. } => format!("{count} discarded"),
            Action::HandOver { ref to, .. } if self.deletes > 0 => {
                format!("{count} handed over, or deleted where {to} had had them")
            }
            Action::HandOver { .. } => format!("{count} handed over"),
            Action::Purge { .. } => format!("{count} purged"),
            Action::RunNow { .. } | Action::Deliver { .. } => "It is due now".to_owned(),
            Action::GiveUp { .. } => "It is a dead letter now".to_owned(),
            Action::Pause(_) => "Paused".to_owned(),
            Action::Resume(_) => "Resumed".to_owned(),
            Action::EndSession { .. } => "The session has ended".to_owned(),
        };
        if let Some(why) = &self.stopped {
            let split = match self.action {
                Action::HandOver { .. } => ", so a key may be split between both handlers",
                _ => "",
            };
            return format!("{done}; the rest was left because {why}{split}");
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

impl Admin {
    /// Up to `limit` actions with a number below `before`, the latest first. Those of a sort that only a
    /// later version knows are left out.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn actions(&self, before: Option<u64>, limit: usize) -> Result<Vec<ActionRecord>> {
        let records = self
            .store()?
            .records(before, limit.clamp(1, MAX_PAGE))
            .await?;
        Ok(records
            .iter()
            .filter_map(|record| Some(Progress::of(record).ok()?.shown(record)))
            .collect())
    }

    /// One action.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when there is none of this number; the store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn action(&self, number: u64) -> Result<ActionRecord> {
        let record = self.record(number).await?;
        Ok(Progress::of(&record)?.shown(&record))
    }

    pub(super) async fn record(&self, number: u64) -> Result<Record> {
        let record = self.store()?.records(number.checked_add(1), 1).await?.pop();
        record
            .filter(|record| record.number == number)
            .ok_or_else(|| {
                Error::configuration(format!(
                    "there is no action `{number}`: `relaybus actions` lists them"
                ))
            })
    }

    /// How the first ten of a requeue have ended so far.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn trial(&self, action: &ActionRecord) -> Result<Trial> {
        let mut trial = Trial::default();
        let mut later = self.actions(None, DEFAULT_PAGE).await?;
        later.retain(|other| other.number > action.number && other.count > 0);
        for id in &action.tried {
            let is_doubtful = later.iter().any(|other| match &other.action {
                Action::Discard { selection } => selection.handler == *id.handler(),
                Action::HandOver { from, .. } => from == id.handler(),
                Action::Purge { dead, .. } => dead.is_some(),
                _ => false,
            });
            match self.located(id).await? {
                None if is_doubtful => trial.gone += 1,
                None => trial.handled += 1,
                Some(delivery) if delivery.status == DeliveryStatus::Dead => trial.dead += 1,
                Some(delivery) if delivery.attempts > 0 => trial.failing += 1,
                Some(_) => trial.waiting += 1,
            }
        }
        Ok(trial)
    }
}
