//! Selects the deliveries that wait for a retry, and plans and applies the actions on them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::act::{TRIED, give_up};
use super::action::Command;
use super::deliveries::Deliveries;
use super::handle::Admin;
use super::next_change::NextChange;
use super::plan::{Plan, pace};
use super::records::Progress;
use super::words::{counted, number, time};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventType, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::operate::{Change, Count, Delivery, ErrorId, Page};
use crate::store::{DeliveryStatus, MAX_PAGE};

/// How many retries one transaction changes. Each takes a statement of its own.
const BATCH: usize = 100;

/// A filter that selects the pending deliveries of one handler that have failed at least once. A field that is `None`
/// matches every such delivery. An action skips a delivery that fails again after the action was planned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Retries {
    /// The handler whose retries are selected.
    pub handler: HandlerId,
    /// Selects only retries whose last error belongs to this error group.
    pub error: Option<ErrorId>,
    /// Selects only retries whose last error message contains this text, in any case. Redacted values do not match.
    pub message: Option<String>,
    /// Selects only events of this type.
    pub event_type: Option<EventType>,
    /// Selects only events with this ordering key.
    pub key: Option<OrderingKey>,
    /// Selects only events that were stored at or after this time.
    pub since: Option<Timestamp>,
    /// Selects only events that were stored at or before this time.
    pub until: Option<Timestamp>,
}

impl Retries {
    /// Selects all retries of `handler`.
    #[must_use]
    pub fn of(handler: HandlerId) -> Self {
        Self {
            handler,
            error: None,
            message: None,
            event_type: None,
            key: None,
            since: None,
            until: None,
        }
    }

    pub(super) fn command(&self, name: &str) -> Command {
        Command::new(name)
            .argument(&self.handler)
            .option("error", self.error)
            .option("message", self.message.as_ref())
            .option("type", self.event_type.as_ref())
            .option("key", self.key.as_ref())
            .option("since", self.since)
            .option("until", self.until)
    }

    fn notes(&self, now: Timestamp) -> impl Iterator<Item = String> {
        let notes: [Option<String>; 6] = [
            self.error.map(|id| format!("only error group {id}")),
            self.message
                .as_ref()
                .map(|text| format!("only errors that contain “{text}”")),
            self.event_type
                .as_ref()
                .map(|name| format!("only events of type {name}")),
            self.key
                .as_ref()
                .map(|key| format!("only events with key {key}")),
            self.since
                .map(|at| format!("only events stored at or after {}", time(at, now))),
            self.until
                .map(|at| format!("only events stored at or before {}", time(at, now))),
        ];
        notes.into_iter().flatten()
    }
}

/// Whether a delivery, which must not be redacted yet, is a retry whose last error is in the group `error`.
pub(super) fn is_retry(delivery: &Delivery, error: Option<ErrorId>) -> bool {
    let own = || {
        Some(ErrorId::of(
            delivery.id.handler(),
            &delivery.error.as_ref()?.to_json(),
        ))
    };
    delivery.status == DeliveryStatus::Pending
        && delivery.attempts > 0
        && (error.is_none() || error == own())
}

impl Admin {
    /// The next selected retries that have not failed again since `planned_at`. With `due_after`, which only an action
    /// that runs retries has, they must also be due after that time.
    async fn retries(
        &self,
        selection: &Retries,
        after: Option<String>,
        limit: usize,
        planned_at: Timestamp,
        due_after: Option<Timestamp>,
    ) -> Result<Page<Delivery>> {
        let query = Deliveries {
            handler: Some(selection.handler.clone()),
            key: selection.key.clone(),
            event_type: selection.event_type.clone(),
            error: selection.error,
            since: selection.since,
            until: selection.until,
            retrying: true,
            after,
            ..Deliveries::default()
        };
        let mut page: Page<Delivery> = self.unredacted(&query, limit).await?;
        page.items
            .retain(|one| match (one.failures.last(), due_after) {
                (Some(failure), _) if failure.at > planned_at => false,
                (_, Some(due_after)) => one.due_at > due_after,
                // A worker's crash counts an attempt without a failure, and may have come after the plan.
                (failure, None) => failure.is_some(),
            });
        self.keep_with_message(&mut page.items, selection.message.as_deref())
            .await?;
        Ok(page)
    }

    /// Counts the selection into `plan`, and returns how many of the retries have an ordering key.
    async fn plan_retries(
        &self,
        plan: &mut Plan,
        selection: &Retries,
        first: Option<u64>,
        due_after: Option<Timestamp>,
    ) -> Result<u64> {
        let (mut all, mut keyed, mut after): (u64, u64, Option<String>) = (0, 0, None);
        loop {
            let page: Page<Delivery> = self
                .retries(selection, after.take(), MAX_PAGE, plan.at, due_after)
                .await?;
            all += page.items.len() as u64;
            keyed += page.items.iter().filter(|one| one.key.is_some()).count() as u64;
            after = page.next;
            if after.is_none() || first.is_some_and(|first| all > first) {
                break;
            }
        }
        let count: u64 = first.map_or(all, |first| first.min(all));
        plan.count = Some(Count::Exact(count));
        if count < all {
            plan.summary = format!("The first {} of ", number(count));
        }
        plan.summary += &format!(
            "{} of {}",
            counted(
                if after.is_some() {
                    Count::AtLeast(all)
                } else {
                    Count::Exact(all)
                },
                "retry",
                "retries"
            ),
            selection.handler
        );
        plan.notes.extend(selection.notes(plan.at));
        plan.notes
            .push("deliveries that have never failed are left alone".into());
        Ok(keyed)
    }

    pub(super) async fn plan_run_retries(
        &self,
        plan: &mut Plan,
        selection: &Retries,
        first: Option<u64>,
        spread: Option<Duration>,
    ) -> Result {
        self.plan_retries(plan, selection, first, Some(plan.at))
            .await?;
        let count: u64 = plan.count.map_or(0, Count::number);
        plan.notes
            .push(match pace(count, spread.unwrap_or_default()) {
                Some(pace) => format!("{pace}, but no retry is postponed"),
                None => "the retries become due now".into(),
            });
        plan.notes
            .push("a retry that fails again uses up an attempt".into());
        self.warn_of_standstill(plan, &selection.handler).await
    }

    pub(super) async fn plan_give_up_retries(
        &self,
        plan: &mut Plan,
        selection: &Retries,
    ) -> Result {
        let keyed: u64 = self.plan_retries(plan, selection, None, None).await?;
        plan.notes
            .push("the deliveries become dead letters, which you can requeue later".into());
        if keyed > 0 {
            let keys: String = counted(Count::Exact(keyed), "ordering key", "ordering keys");
            plan.warnings.push(format!(
                "Later events of {keys} will run without waiting for these deliveries"
            ));
        }
        Ok(())
    }

    /// Returns the next batch. In total it never selects more retries than the operator confirmed.
    async fn next_retries(
        &self,
        progress: &mut Progress,
        selection: &Retries,
        due_after: Option<Timestamp>,
    ) -> Result<Vec<Delivery>> {
        let mut page: Page<Delivery> = self
            .retries(
                selection,
                progress.place.take(),
                BATCH,
                progress.planned_at,
                due_after,
            )
            .await?;
        let left: u64 = progress.planned.saturating_sub(progress.selected);
        page.items
            .truncate(usize::try_from(left).unwrap_or(usize::MAX));
        progress.selected += page.items.len() as u64;
        progress.place = page.next.filter(|_| progress.selected < progress.planned);
        Ok(page.items)
    }

    pub(super) async fn next_run_retries(
        &self,
        progress: &mut Progress,
        selection: &Retries,
        spread: Duration,
    ) -> Result<NextChange> {
        let now: Timestamp = progress.updated_at;
        let mut changes: Vec<(Change, Timestamp)> = Vec::new();
        for retry in self.next_retries(progress, selection, Some(now)).await? {
            let last_due_at: Option<Timestamp> = progress.last_due_at;
            let due_at: Timestamp = progress.next_due_time(spread);
            if retry.due_at <= due_at {
                // It is due sooner anyway, so the next retry gets this time.
                progress.last_due_at = last_due_at;
                continue;
            }
            if progress.tried.len() < TRIED {
                progress.tried.push(retry.id.clone());
            }
            changes.push((Change::RunNow(Box::new(retry)), due_at));
        }
        Ok(NextChange::Each(changes))
    }

    pub(super) async fn next_give_up_retries(
        &self,
        progress: &mut Progress,
        selection: &Retries,
    ) -> Result<NextChange> {
        let retries: Vec<Delivery> = self.next_retries(progress, selection, None).await?;
        let changes = retries
            .into_iter()
            .map(|retry| (give_up(Box::new(retry)), progress.updated_at));
        Ok(NextChange::Each(changes.collect()))
    }
}
