//! Plans and applies the actions on many of a handler's retries.

use super::filters::{Retries, filter_of, is_retry};
use super::give_up::Parking;
use super::handle::Admin;
use super::plan::{Plan, STAYS_BLOCKED};
use super::records::{Changes, Progress};
use super::words::{counted, exactly};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::store::MAX_PAGE;
use crate::store::operate::{Change, Count, Delivery, Listing, Page};

/// How many retries one transaction changes. Each takes a statement of its own.
const BATCH: usize = 100;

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
        let listing = |handler| Listing::unfinished(handler, selection.key.as_ref());
        let is_wanted = |one: &Delivery| filter_of!(selection).has(one) && is_retry(one);
        let (handler, after) = (Some(&selection.handler), after.as_deref());
        let page = self.across(handler, after, limit, listing, is_wanted);
        let mut page: Page<Delivery> = page.await?;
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

    /// Counts the selection into `plan`, and passes each retry to `visit`.
    async fn plan_retries(
        &self,
        plan: &mut Plan,
        selection: &Retries,
        due_after: Option<Timestamp>,
        visit: &mut (dyn FnMut(&Delivery) + Send),
    ) -> Result {
        let first: Option<u64> = plan.action.pacing().0;
        let (mut all, mut after): (u64, Option<String>) = (0, None);
        loop {
            let page: Page<Delivery> = self
                .retries(selection, after.take(), MAX_PAGE, plan.at, due_after)
                .await?;
            all += page.items.len() as u64;
            page.items.iter().for_each(&mut *visit);
            after = page.next;
            if after.is_none() || first.is_some_and(|first| all > first) {
                break;
            }
        }
        plan.count_first(all);
        let found: Count = after.map_or(Count::Exact(all), |_| Count::AtLeast(all));
        let retries: String = counted(found, "retry", "retries");
        plan.summary += &format!("{retries} of {}", selection.handler);
        let group = selection.error.map(|id| format!("only error group {id}"));
        let others = filter_of!(selection).notes("events stored", plan.at);
        plan.notes.extend(group.into_iter().chain(others));
        plan.notes
            .push("deliveries that have never failed are left alone".into());
        Ok(())
    }

    pub(super) async fn plan_run_retries(&self, plan: &mut Plan, selection: &Retries) -> Result {
        self.plan_retries(plan, selection, Some(plan.at), &mut |_| {})
            .await?;
        plan.notes.push(match plan.pace() {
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
        release: bool,
    ) -> Result {
        let parking: Parking = self.parking(&selection.handler, release).await?;
        let (mut parked, mut released): (u64, u64) = (0, 0);
        let mut count = |one: &Delivery| match parking.parks(one) {
            true => parked += 1,
            false => released += u64::from(one.key.is_some()),
        };
        self.plan_retries(plan, selection, None, &mut count).await?;
        plan.notes
            .push("the deliveries become dead letters, which you can requeue later".into());
        for (count, effect) in [
            (parked, STAYS_BLOCKED),
            (released, "will run without waiting for these deliveries"),
        ] {
            if count > 0 {
                let keys: String = exactly(count, "ordering key", "ordering keys");
                plan.warnings
                    .push(format!("Later events of {keys} {effect}"));
            }
        }
        Ok(())
    }

    async fn next_retries(
        &self,
        progress: &mut Progress,
        selection: &Retries,
        due_after: Option<Timestamp>,
    ) -> Result<Vec<Delivery>> {
        let after: Option<String> = progress.place.take();
        let page = self.retries(selection, after, BATCH, progress.planned_at, due_after);
        let page: Page<Delivery> = page.await?;
        Ok(progress.select(page))
    }

    pub(super) async fn next_run_retries(
        &self,
        progress: &mut Progress,
        selection: &Retries,
    ) -> Result<Changes> {
        let now: Timestamp = progress.updated_at;
        let mut changes: Changes = Vec::new();
        for retry in self.next_retries(progress, selection, Some(now)).await? {
            let last_due_at: Option<Timestamp> = progress.last_due_at;
            let due_at: Timestamp = progress.next_due_time();
            if retry.due_at <= due_at {
                // It is due sooner anyway, so the next retry gets this time.
                progress.last_due_at = last_due_at;
                continue;
            }
            progress.note_tried(&retry.id);
            changes.push((Change::RunNow(Box::new(retry)), due_at));
        }
        Ok(changes)
    }

    pub(super) async fn next_give_up_retries(
        &self,
        progress: &mut Progress,
        selection: &Retries,
        release: bool,
    ) -> Result<Changes> {
        let parking: Parking = self.parking(&selection.handler, release).await?;
        let retries: Vec<Delivery> = self.next_retries(progress, selection, None).await?;
        let give_up = |retry: Delivery| parking.give_up(Box::new(retry));
        Ok(progress.timed(retries.into_iter().map(give_up)))
    }
}
