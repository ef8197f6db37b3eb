//! A plan's warnings about deliveries that would be lost, would run out of order, or would not run at all.

use std::collections::HashSet;

use super::action::{Action, DeadLetters};
use super::deliveries::event_ids;
use super::handle::Admin;
use super::plan::Plan;
use super::problems::{error_code, has_crashed_workers};
use super::selection::BATCH;
use super::words::number;
use crate::error::{Error, Result};
use crate::event::{EventId, HandlerId};
use crate::store::operate::bodies::EVENTS_AT_ONCE;
use crate::store::operate::{COUNTED, Delivery, Listing, Page, Pause, PauseTarget, StoredEvent};
use crate::store::{DEFAULT_PAGE, is_erased};

impl Admin {
    pub(super) async fn warn_of_standstill(&self, plan: &mut Plan, handler: &HandlerId) -> Result {
        let is_own = |pause: &Pause| pause.target.covers(handler, None);
        if self.pauses().await?.iter().any(is_own) {
            plan.warnings.push(format!(
                "{handler} is paused: nothing runs until it is resumed"
            ));
        } else if !self.workers().await?.iter().any(|one| one.runs(handler)) {
            plan.warnings
                .push(format!("No worker runs {handler} at the moment"));
        }
        Ok(())
    }

    /// A mistyped key would be paused instead of the one that was meant.
    pub(super) async fn warn_of_idle_key(&self, plan: &mut Plan, target: &PauseTarget) -> Result {
        let Some(key) = &target.key else {
            return Ok(());
        };
        let listing = Listing::Key(target.handler.clone(), key.clone());
        if self.first_of(listing, 1).await?.is_empty() {
            plan.warnings.push(
                "No delivery with exactly this key is pending at the moment: check its spelling"
                    .into(),
            );
        }
        Ok(())
    }

    /// Discarding a parked dead letter lets the events behind it run. Only the first page of the selection is checked.
    pub(super) async fn warn_of_released_keys(
        &self,
        plan: &mut Plan,
        selection: &DeadLetters,
    ) -> Result {
        let page = self.selected(selection, None).await?;
        if page.items.iter().any(|letter| letter.is_parked) {
            plan.warnings.push(
                "The events that are waiting behind a parked dead letter will then run without it"
                    .into(),
            );
        }
        Ok(())
    }

    /// A poison message that is requeued, resumed or run early crashes another worker, and a handler that has committed by itself
    /// writes twice. Only the first page is checked.
    pub(super) async fn warn_of_harmful_runs(&self, plan: &mut Plan) -> Result {
        let found: Vec<Delivery> = match &plan.action {
            Action::Requeue { selection, .. } => self.selected(selection, None).await?.items,
            Action::Resume(PauseTarget { handler, key }) => {
                let listing = Listing::unfinished(handler.clone(), key.as_ref());
                self.first_of(listing, DEFAULT_PAGE).await?
            }
            Action::RunNow { delivery } => Vec::from_iter(self.located(delivery).await?),
            _ => return Ok(()),
        };
        let ended: &str = Error::transaction_ended(None).code();
        if matches!(plan.action, Action::Requeue { .. })
            && !self.store.backend().capabilities().rejects_stray_writes
            && let Some(one) = found.iter().find(|one| error_code(one) == Some(ended))
        {
            plan.warnings.push(format!("The transaction of {} ended early, so its writes may be stored, and a requeue would repeat them: check them first", one.id));
        }
        plan.warnings.extend(found.into_iter().find(has_crashed_workers).map(|one| {
            format!("Workers crashed while they ran {}: unless the cause is fixed, it may crash a worker again", one.id)
        }));
        Ok(())
    }

    /// A requeue preserves the order only among the `count` dead letters that it selects.
    pub(super) async fn warn_of_overtaking(
        &self,
        plan: &mut Plan,
        selection: &DeadLetters,
        count: u64,
    ) -> Result {
        let is_without_key = selection.event.is_some()
            && self
                .selected(selection, None)
                .await?
                .items
                .iter()
                .all(|one| one.key.is_none());
        if count == 0 || is_without_key {
            return Ok(());
        }
        let all = DeadLetters::of(selection.handler.clone()).range();
        let (mut left_dead, mut selected, mut keyed, mut overtaking) = (HashSet::new(), 0, 0, 0);
        self.look_through(&Listing::DeadInOrder(all), |letter| {
            // The message is not redacted here, which can only make the warning less exact.
            if selection.has(&letter) {
                selected += 1;
                keyed += u64::from(letter.key.is_some() && !letter.is_parked);
                overtaking += u64::from(letter.key.is_some_and(|key| left_dead.contains(&key)));
            } else {
                left_dead.extend(letter.key);
            }
            selected < count
        })
        .await?;
        if keyed > 0 {
            plan.notes
                .push("later events with the same keys may already have run".into());
        }
        if overtaking > 0 {
            plan.warnings.push(format!(
                "{} of them would run ahead of an older dead letter with the same ordering key: to keep the order, requeue all dead letters of that key",
                number(overtaking)
            ));
        } else if selected < count && !left_dead.is_empty() {
            plan.warnings.push(
                "These deliveries may run ahead of older dead letters with the same keys".into(),
            );
        }
        Ok(())
    }

    /// A dead letter whose payload was erased cannot run. Only the earliest of the `count` selected ones are checked.
    pub(super) async fn warn_of_erased(
        &self,
        plan: &mut Plan,
        selection: &DeadLetters,
        count: u64,
    ) -> Result {
        let most: usize = count.min(BATCH as u64) as usize;
        let (mut ids, mut after): (Vec<EventId>, Option<String>) = (Vec::new(), None);
        while ids.len() < most {
            let page: Page<Delivery> = self.selected(selection, after.as_deref()).await?;
            ids.extend(event_ids(&page.items));
            let Some(next) = page.next else { break };
            after = Some(next);
        }
        ids.truncate(most);
        let erased = self.count_events(&ids, |event| is_erased(&event.envelope));
        if let erased @ 1.. = erased.await? {
            plan.warnings.push(format!(
                "{} of the first {} cannot run, because the payload was erased: such a delivery is dead-lettered again, and RELAYBUS_PAYLOAD_ERASED replaces its last error",
                number(erased),
                number(ids.len() as u64)
            ));
        }
        Ok(())
    }

    /// A hand-over deletes the deliveries of events that `to` already received, and `to` dead-letters the event
    /// types that it does not handle.
    pub(super) async fn warn_of_losses(
        &self,
        plan: &mut Plan,
        from: &HandlerId,
        to: &HandlerId,
    ) -> Result {
        let dead = Listing::Dead(DeadLetters::of(from.clone()).range());
        let mut line = Vec::new();
        for listing in [Listing::Unfinished(from.clone()), dead] {
            self.look_through(&listing, |one| {
                line.push((one.id.event_id().clone(), one.event_type));
                true
            })
            .await?;
        }
        let ids: Vec<EventId> = line.iter().map(|(id, _)| id.clone()).collect();
        let was_received = |event: &StoredEvent| event.handlers.contains(to);
        plan.deletes += self.count_events(&ids, was_received).await?;
        if plan.deletes > 0 {
            let (had, of) = (number(plan.deletes), number(line.len() as u64));
            plan.warnings.push(format!(
                "{to} already received {had} of the first {of} events: \
                 those deliveries will be deleted permanently, not run"
            ));
        }
        let workers = self.workers().await?;
        if let Some(taker) = workers.iter().find_map(|worker| worker.report_of(to))
            && let Some((_, foreign)) = line
                .iter()
                .find(|(_, name)| !taker.policy.events.contains(name))
        {
            plan.warnings.push(format!(
                "{to} does not handle {foreign}: deliveries of that type will become dead letters"
            ));
        }
        Ok(())
    }

    /// A pause does not move with the deliveries, so paused deliveries would start to run.
    pub(super) async fn warn_of_pauses(
        &self,
        plan: &mut Plan,
        from: &HandlerId,
        to: &HandlerId,
    ) -> Result {
        let pauses = self.pauses().await?;
        let targets = || pauses.iter().map(|pause| &pause.target);
        let lost = targets()
            .filter(|target| target.handler == *from)
            .map(|target| target.key.as_ref())
            .filter(|key| !targets().any(|target| target.covers(to, *key)));
        let warning = |key| match key {
            Some(key) => format!("The key {key} is paused in {from} but not in {to}"),
            None => format!("{from} is paused but {to} is not"),
        };
        plan.warnings.extend(lost.map(warning));
        Ok(())
    }

    /// Counts the stored events among `ids` that satisfy `counts`, which does not see the bodies of large events.
    pub(super) async fn count_events(
        &self,
        ids: &[EventId],
        counts: impl Fn(&StoredEvent) -> bool + Send,
    ) -> Result<u64> {
        let mut count: u64 = 0;
        for ids in ids.chunks(EVENTS_AT_ONCE) {
            let events: Vec<StoredEvent> = self.stored(ids, ids.len()).await?;
            count += events.into_iter().filter(&counts).count() as u64;
        }
        Ok(count)
    }

    /// Passes the deliveries of a listing to `goes_on` until it returns `false` or the counting limit is
    /// reached.
    async fn look_through(
        &self,
        listing: &Listing,
        mut goes_on: impl FnMut(Delivery) -> bool + Send,
    ) -> Result {
        let mut after = None;
        for _ in 0..COUNTED / BATCH as u64 {
            let page = self.store().page(listing, after.as_deref(), BATCH).await?;
            after = page.next;
            if !page.items.into_iter().all(&mut goes_on) || after.is_none() {
                break;
            }
        }
        Ok(())
    }
}
