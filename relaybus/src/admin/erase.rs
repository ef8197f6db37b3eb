//! The action that erases the data of one ordering key.
//!
//! **Invariant:** once the action has finished, no *covered* event has a payload, headers, an error text or a delivery that
//! is unfinished or dead. An event is covered if it has the key and was stored before the key's timers were gone.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A timer fires before it is cancelled | Its event is covered. |
//! | A publisher adds events with the key | They are not covered, and keep their deliveries. |
//! | A dead letter is announced during the scan | Every announcement with the key is covered. A scan that has deleted a dead letter is followed by another. |
//! | Deleting a delivery lets its follower start | Pending deliveries are deleted last first, and dead letters after all of them. |
//! | A worker has claimed a delivery | The scan waits at its event. The delivery may run, and is deleted if it fails. |
//! | An operator adds or requeues a delivery | The store then keeps the payload. The scan moves on only when it reads the page as erased. |
//! | The process dies | Each step can be repeated, and the cursor is in the action's record. |

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::handle::Admin;
use super::key_scan::KeyPage;
use super::next_change::{NOTHING, NextChange};
use super::plan::Plan;
use super::records::{Progress, Stage};
use super::selection::BATCH;
use super::words::{counted, number};
use crate::clock::Timestamp;
use crate::dead_lettered::DeadLettered;
use crate::error::{Error, Result};
use crate::event::{Event, EventId, OrderingKey};
use crate::store::operate::{Change, Count, Delivery, Listing, StoredEvent};
use crate::store::{DEFAULT_PAGE, DeliveryId, DeliveryStatus, EraseRequest, MAX_PAGE, is_erased};

/// How long a plan counts.
const COUNTING: Duration = Duration::from_secs(2);
/// How long one step may scan without finding anything. The action's record shows the progress after each step.
const STEP: Duration = Duration::from_millis(500);
/// How long the action waits for a claimed delivery before it returns an error, and how often it checks.
const MAX_WAIT: Duration = Duration::from_secs(30);
const WAIT: Duration = Duration::from_millis(250);

/// How far an erasure has come.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Erasure {
    /// The events that were stored up to this time are covered.
    until: Timestamp,
    timers: u64,
    events: u64,
    scanned: u64,
    /// The last delivery that the previous step tried to delete.
    discarded: Option<DeliveryId>,
    /// Whether this scan has deleted a dead letter, whose announcement may have been stored behind it.
    needs_rescan: bool,
    /// The claimed delivery that the scan waits for, and since when.
    waits_for: Option<(DeliveryId, Timestamp)>,
}

impl Erasure {
    /// The number of events and timers that the action has changed.
    pub(super) fn changed(&self) -> u64 {
        self.events + self.timers
    }

    /// `deliveries` is the number that the action has deleted.
    pub(super) fn outcome(&self, deliveries: u64, is_finished: bool) -> String {
        let count = |count: u64, one: &str, many: &str| counted(Count::Exact(count), one, many);
        let mut outcome = format!(
            "{} erased, {} deleted and {} cancelled",
            count(self.events, "event", "events"),
            count(deliveries, "delivery", "deliveries"),
            count(self.timers, "timer", "timers")
        );
        match &self.waits_for {
            _ if is_finished => {}
            Some((delivery, _)) => outcome += &format!(" while waiting for {delivery}"),
            None => outcome += &format!(" after scanning {} events", number(self.scanned)),
        }
        outcome
    }

    fn covers(&self, event: &StoredEvent) -> bool {
        // An announcement can quote the error of a covered event.
        event.stored_at <= self.until || event.envelope.event_type == DeadLettered::TYPE
    }
}

impl Admin {
    pub(super) async fn plan_erase(&self, plan: &mut Plan, key: &OrderingKey) -> Result {
        let deadline: Duration = self.clock.monotonic() + COUNTING;
        let (mut events, mut timers, mut after): (u64, u64, Option<String>) = (0, 0, None);
        loop {
            let page = self.timeline(key, after.as_deref()).await?;
            events += page.events.iter().filter(|one| !one.is_erased).count() as u64;
            timers += page.timers.len() as u64;
            plan.deletes += page
                .events
                .iter()
                .map(|one| one.deliveries.len() as u64)
                .sum::<u64>();
            after = page.next;
            if after.is_none() || self.clock.monotonic() >= deadline {
                break;
            }
        }
        let count = if after.is_some() {
            Count::AtLeast
        } else {
            Count::Exact
        };
        // Events that retention has erased can still have error texts, so the action runs even if this finds nothing.
        plan.count = None;
        plan.summary = format!(
            "The data of the key {key}: {}, {} and {}",
            counted(count(events), "event", "events"),
            counted(
                count(plan.deletes),
                "unfinished or dead delivery",
                "unfinished or dead deliveries"
            ),
            counted(count(timers), "timer", "timers")
        );
        plan.notes.extend([
            "this covers the events that are stored when the erasure begins".to_owned(),
            "their ids, their types and the key remain until they are purged, and the audit log keeps the key".to_owned(),
        ]);
        if !self.store.backend().capabilities().timers {
            plan.notes.push(
                "timers are not searched, because the store has none or your code opened it without `timers(true)`".to_owned(),
            );
        }
        plan.warnings.push(match events + timers + plan.deletes {
            0 if after.is_none() => "No event or timer with this key has data: check the spelling of the key".into(),
            _ => "Payloads, headers and errors are deleted permanently. Pending deliveries, dead letters and timers are never handled".into(),
        });
        Ok(())
    }

    pub(super) async fn next_erase_change(
        &self,
        progress: &mut Progress,
        key: &OrderingKey,
    ) -> Result<NextChange> {
        let mut erasure: Erasure = progress.erasure.take().unwrap_or_default();
        let change = match progress.stage {
            // The audit log entry comes first, so that an interrupted erasure can be continued.
            Stage::None => {
                progress.stage = Stage::CancellingTimers;
                NextChange::One(NOTHING)
            }
            Stage::CancellingTimers => {
                self.cancel_timers_of(key, progress, &mut erasure).await?;
                NextChange::One(NOTHING)
            }
            Stage::DiscardingPending => {
                let last: Vec<Delivery> = self.last_pending(key, erasure.until).await?;
                let newest: Option<DeliveryId> = last.last().map(|one| one.id.clone());
                // What the store has skipped belongs to a claimed run, for which the scan waits.
                if newest.is_none() || newest == erasure.discarded {
                    progress.stage = Stage::Scanning;
                }
                erasure.discarded = newest;
                discard_pending(last)
            }
            _ => self.scan_key(key, progress, &mut erasure).await?,
        };
        progress.erasure = Some(erasure);
        Ok(change)
    }

    async fn cancel_timers_of(
        &self,
        key: &OrderingKey,
        progress: &mut Progress,
        erasure: &mut Erasure,
    ) -> Result {
        let deadline: Duration = self.clock.monotonic() + STEP;
        loop {
            let page = self.timers(progress.place.as_deref(), DEFAULT_PAGE).await?;
            for timer in page
                .items
                .iter()
                .filter(|one| one.key.as_ref() == Some(key))
            {
                erasure.timers +=
                    u64::from(self.cancel_alone(&timer.name, progress.updated_at).await?);
            }
            progress.place = page.next;
            if progress.place.is_none() {
                (progress.stage, erasure.until) = (Stage::DiscardingPending, self.now().await?);
                return Ok(());
            }
            if self.clock.monotonic() >= deadline {
                return Ok(());
            }
        }
    }

    /// The last covered pending deliveries in the key's order, of one handler that has any.
    async fn last_pending(&self, key: &OrderingKey, until: Timestamp) -> Result<Vec<Delivery>> {
        for handler in self.handlers_with_deliveries().await? {
            let listing = Listing::Key(handler, key.clone());
            let (mut last, mut after): (VecDeque<Delivery>, Option<String>) = Default::default();
            loop {
                let page = self
                    .store()
                    .page(&listing, after.as_deref(), MAX_PAGE)
                    .await?;
                let is_wanted = |one: &Delivery| {
                    one.status == DeliveryStatus::Pending && one.stored_at <= until
                };
                last.extend(page.items.into_iter().filter(is_wanted));
                last.drain(..last.len().saturating_sub(BATCH));
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
            if !last.is_empty() {
                return Ok(last.into());
            }
        }
        Ok(Vec::new())
    }

    /// Erases pages of the key's events, until one has deliveries to delete first or the step's time is up.
    async fn scan_key(
        &self,
        key: &OrderingKey,
        progress: &mut Progress,
        erasure: &mut Erasure,
    ) -> Result<NextChange> {
        let deadline: Duration = self.clock.monotonic() + STEP;
        while progress.stage != Stage::None && self.clock.monotonic() < deadline {
            let KeyPage {
                mut events,
                scanned,
                next,
            } = self.key_page(key, progress.place.as_deref()).await?;
            events.retain(|event| erasure.covers(event));
            let deliveries: Vec<Delivery> = self.deliveries_of(&events).await?;
            if !deliveries.is_empty() {
                return self.remove(deliveries, erasure).await;
            }
            erasure.waits_for = None;
            let ids: Vec<EventId> = events
                .iter()
                .map(|event| event.envelope.id.clone())
                .collect();
            if !ids.is_empty() {
                let mut request = EraseRequest::new(&ids);
                request.clears_errors = true;
                erasure.events += self.store.retention().erase_payloads(&request).await?;
                if self
                    .count_events(&ids, |event| !is_erased(&event.envelope))
                    .await?
                    > 0
                {
                    self.clock.sleep(WAIT).await;
                    break;
                }
            }
            (progress.place, erasure.scanned) = (next, erasure.scanned + scanned);
            if progress.place.is_none() && !std::mem::take(&mut erasure.needs_rescan) {
                progress.stage = Stage::None;
            }
        }
        Ok(NextChange::One(NOTHING))
    }

    /// Deletes those of one handler's `deliveries` whose turn it is, or waits for a claimed one.
    async fn remove(
        &self,
        mut deliveries: Vec<Delivery>,
        erasure: &mut Erasure,
    ) -> Result<NextChange> {
        let rank = |one: &Delivery| match one.status {
            DeliveryStatus::Pending => 0,
            DeliveryStatus::Processing => 1,
            _ => 2,
        };
        deliveries.sort_by_key(rank);
        let first: Delivery = deliveries[0].clone();
        deliveries
            .retain(|one| one.status == first.status && one.id.handler() == first.id.handler());
        if first.status == DeliveryStatus::Dead {
            erasure.needs_rescan = true;
            return Ok(NextChange::One(Change::Discard(deliveries)));
        }
        // A store also skips a pending delivery that belongs to a claimed run.
        let now: Timestamp = self.now().await?;
        match &erasure.waits_for {
            Some((id, since))
                if *id == first.id
                    && now.since(*since) >= MAX_WAIT
                    && self.is_claimed(&first).await? =>
            {
                return Err(Error::configuration(format!(
                    "the erasure is unfinished, because a worker has claimed `{id}`: wait for that attempt to end, then run `relaybus actions continue` with the number that `relaybus actions` shows"
                )));
            }
            Some((id, _)) if *id == first.id => self.clock.sleep(WAIT).await,
            _ => erasure.waits_for = Some((first.id, now)),
        }
        deliveries.retain(|one| one.status == DeliveryStatus::Pending);
        Ok(discard_pending(deliveries))
    }

    async fn is_claimed(&self, delivery: &Delivery) -> Result<bool> {
        let chain = self.store().chain(delivery).await?;
        Ok(delivery.session.is_some() || chain.is_some_and(|chain| chain.first.session.is_some()))
    }
}

fn discard_pending(deliveries: Vec<Delivery>) -> NextChange {
    match deliveries.is_empty() {
        true => NextChange::One(NOTHING),
        false => NextChange::One(Change::DiscardPending(deliveries)),
    }
}
