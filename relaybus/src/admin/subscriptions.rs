//! Lists durable subscriptions, and removes those of a retired handler.

use super::action::Retired;
use super::handle::Admin;
use super::plan::Plan;
use super::records::{Changes, NOTHING, Progress, Stage};
use super::selection::BATCH;
use super::words::exactly;
use super::workers::Worker;
use crate::error::{Error, Result};
use crate::event::{EventType, HandlerId};
use crate::store::DeliveryStatus;
use crate::store::operate::{Change, Count, Counting, Delivery, Listing, Page};
use crate::store::subscriptions::Subscription;
use crate::subscriptions::announce::{TIMEOUT, announce};
use crate::subscriptions::catch_up::catch_up;

impl Admin {
    /// Returns all durable subscriptions, sorted by handler and event type. The list is empty if the store does not
    /// support durable subscriptions.
    ///
    /// # Errors
    /// Returns the store's error if the query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn subscriptions(&self) -> Result<Vec<Subscription>> {
        let mut all = self.subscription_store().subscriptions().await?;
        all.sort_by(|one, other| {
            (&one.handler, &one.event_type).cmp(&(&other.handler, &other.event_type))
        });
        Ok(all)
    }

    pub(super) async fn subscriptions_of(
        &self,
        handler: &HandlerId,
        event_type: Option<&EventType>,
    ) -> Result<Vec<Subscription>> {
        let mut all = self.subscriptions().await?;
        all.retain(|one| {
            one.handler == *handler && event_type.is_none_or(|name| one.event_type == *name)
        });
        Ok(all)
    }

    /// Completes the catch-up if a subscription that `matters` to the caller has a mark.
    pub(crate) async fn catch_up(&self, matters: impl Fn(&Subscription) -> bool) -> Result {
        let all: Vec<Subscription> = self.subscription_store().subscriptions().await?;
        if all
            .iter()
            .any(|one| one.details.mark.is_some() && matters(one))
        {
            Box::pin(catch_up(&self.store, self.clock.as_ref(), Some(TIMEOUT))).await?;
        }
        Ok(())
    }

    /// Rejects an unsubscribe action while a live worker takes these events, because it would subscribe again.
    pub(super) async fn unsubscribe_refusal(&self, retired: Retired<'_>) -> Result<Option<Error>> {
        let Retired {
            handler,
            event_type,
            ..
        } = retired;
        let takes = |worker: &&Worker| match event_type {
            Some(event_type) => worker.takes(handler, event_type),
            None => worker.runs(handler),
        };
        let workers = self.workers().await?;
        Ok(workers.iter().find(takes).map(|worker| {
            let of_type = event_type.map(|name| format!(" for `{name}`")).unwrap_or_default();
            Error::configuration(format!(
                "the worker `{}` still runs `{handler}`{of_type}: deploy a version without it, or stop the worker; if the worker has died, wait for its lease to expire or use `relaybus end-session`",
                worker.id
            ))
        }))
    }

    pub(super) async fn plan_unsubscribe(&self, plan: &mut Plan, retired: Retired<'_>) -> Result {
        let handler = retired.handler;
        let subscriptions = self.subscriptions_of(handler, retired.event_type).await?;
        let (removed, left) = (
            subscriptions.len() as u64,
            self.count_deliveries(retired, plan).await?,
        );
        let deliveries = exactly(left, "delivery", "deliveries");
        plan.summary = format!(
            "{} of {handler}",
            exactly(removed, "subscription", "subscriptions")
        );
        if removed > 0 {
            let types: Vec<&str> = subscriptions
                .iter()
                .map(|one| one.event_type.as_str())
                .collect();
            plan.notes.push(format!(
                "new events of type {} get no delivery for {handler}",
                types.join(", ")
            ));
            plan.warnings
                .push("If the handler's workers are only down, it will miss those events".into());
        }
        if retired.discard && left > 0 {
            plan.deletes = left;
            plan.summary += &format!(", and {deliveries}");
            plan.warnings.push("These pending deliveries and dead letters will be deleted permanently and never handled".into());
        } else if left > 0 {
            plan.notes.push(format!(
                "the handler keeps {deliveries}; unsubscribe with `--discard` to delete them"
            ));
        }
        plan.count = Some(Count::Exact(removed + plan.deletes));
        if removed + plan.deletes == 0 {
            plan.warnings
                .push("No such subscription exists: `relaybus subscriptions` lists them".into());
        }
        Ok(())
    }

    /// Counts the pending deliveries and dead letters.
    async fn count_deliveries(&self, retired: Retired<'_>, plan: &Plan) -> Result<u64> {
        if retired.event_type.is_none() {
            let queues = self.store().queues(Counting::Exact, plan.at).await?;
            let queue = queues
                .iter()
                .find(|queue| queue.handler == *retired.handler);
            return Ok(queue.map_or(0, |queue| {
                (queue.waiting + queue.later + queue.dead).number()
            }));
        }
        let mut count = self.count_selected(&retired.dead_letters()).await?;
        let mut after: Option<String> = None;
        loop {
            let page = self.pending_page(retired, after.as_deref()).await?;
            count += page.items.len() as u64;
            after = page.next;
            if after.is_none() {
                return Ok(count);
            }
        }
    }

    async fn pending_page(
        &self,
        retired: Retired<'_>,
        after: Option<&str>,
    ) -> Result<Page<Delivery>> {
        let listing = Listing::Unfinished(retired.handler.clone());
        let mut page = self.store().page(&listing, after, BATCH).await?;
        page.items.retain(|delivery| {
            delivery.status == DeliveryStatus::Pending
                && retired
                    .event_type
                    .is_none_or(|name| delivery.event_type == *name)
        });
        Ok(page)
    }

    /// `changed` is the number of rows that the action has changed so far.
    pub(super) async fn next_unsubscribe_change(
        &self,
        progress: &mut Progress,
        retired: Retired<'_>,
        changed: u64,
    ) -> Result<Changes> {
        let change = match progress.stage {
            Stage::Unsubscribing => {
                self.remove_subscriptions(retired.handler, retired.event_type)
                    .await?;
                progress.stage = if retired.discard {
                    Stage::DiscardingPending
                } else {
                    Stage::None
                };
                NOTHING
            }
            // Deleting the first delivery of a key can move the next one before the cursor. So the list is read
            // again until a whole pass deletes nothing.
            Stage::DiscardingPending
                if progress.place.is_none() && progress.pass_began_at == Some(changed) =>
            {
                progress.stage = Stage::DiscardingDead;
                NOTHING
            }
            Stage::DiscardingPending => {
                if progress.place.is_none() {
                    progress.pass_began_at = Some(changed);
                }
                let page = self
                    .pending_page(retired, progress.place.as_deref())
                    .await?;
                progress.place = page.next;
                Change::DiscardPending(page.items)
            }
            Stage::DiscardingDead => {
                let page = self
                    .selected(&retired.dead_letters(), progress.place.as_deref())
                    .await?;
                progress.place = page.next;
                if progress.place.is_none() {
                    progress.stage = Stage::None;
                }
                Change::Discard(page.items)
            }
            // The audit log entry comes first, so that an interrupted removal can be continued.
            _ => {
                let subscriptions = self
                    .subscriptions_of(retired.handler, retired.event_type)
                    .await?;
                progress.selected = subscriptions.len() as u64;
                progress.stage = Stage::Unsubscribing;
                NOTHING
            }
        };
        Ok(progress.timed([change]))
    }

    /// Returns when no publisher creates deliveries for these subscriptions any more.
    pub(super) async fn remove_subscriptions(
        &self,
        handler: &HandlerId,
        event_type: Option<&EventType>,
    ) -> Result {
        let store = self.subscription_store();
        let subscriptions = self.subscriptions_of(handler, event_type).await?;
        store.remove_subscriptions(&subscriptions).await?;
        announce(store, self.clock.as_ref(), TIMEOUT).await
    }

    /// Adds to the plan of a hand-over that it also unsubscribes the old handler.
    pub(super) async fn plan_handed_subscriptions(
        &self,
        plan: &mut Plan,
        from: &HandlerId,
        to: &HandlerId,
    ) -> Result {
        let old = self.subscriptions_of(from, None).await?;
        if old.is_empty() {
            return Ok(());
        }
        plan.notes
            .push(format!("the hand-over also unsubscribes {from}"));
        if plan.count.is_some_and(Count::is_zero) {
            plan.count = Some(Count::Exact(old.len() as u64));
        }
        let new = self.subscriptions_of(to, None).await?;
        for lost in old
            .iter()
            .filter(|old| new.iter().all(|new| new.event_type != old.event_type))
        {
            plan.warnings.push(format!(
                "{to} is not subscribed to {}, so it may miss new events of that type",
                lost.event_type
            ));
        }
        Ok(())
    }
}
