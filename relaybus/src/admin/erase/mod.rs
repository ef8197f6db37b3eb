//! The action that erases the data of one ordering key.
//!
//! It runs in *rounds*. A round stops the key, fixes a cutoff, counts the unfinished work, deletes that work if it may, and
//! erases the events. A round that meets something that it has not counted is followed by another, with a new cutoff.
//!
//! **Invariant:** once the action has succeeded, no event up to the cutoff has a payload, headers, an error text or a delivery,
//! and neither has anything that its handlers published. Only the events of erasing handlers follow later.
//!
//! **Invariant:** without `discard`, it deletes and pauses nothing. With it, it deletes no more than was confirmed.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A worker has not seen the pause yet, or a timer fires | Less is deleted than was counted, so another round follows. |
//! | A timer or a delayed event becomes due while a call is awaited | The key is paused for every subscriber, so the count finds its deliveries. |
//! | A call publishes or sets a timer after the cutoff | Erasing begins only when no covered call is left, so it meets them. |
//! | A dead letter is announced | The announcement is caused by a covered event, and cannot commit after the letter is deleted. |
//! | Another publisher adds events after the cutoff | They are not covered, and keep their deliveries. |
//! | Deleting a delivery lets its follower start | Pending deliveries are deleted newest first, and dead letters after all of them. |
//! | An operator adds or requeues a delivery | The store keeps the payload, so another round follows. |
//! | An operator pauses the key | That pause replaces the erasure's, and the store lets the erasure end only its own. |
//! | The process dies | The action continues with a new round and the recorded cutoff. So does any later erasure of the key. |

mod handlers;
mod scope;
mod stop;
mod undelivered;
mod work;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::scope::Scope;
use self::undelivered::Undelivered;
use self::work::Work;
use super::action::Action;
use super::handle::Admin;
use super::records::{ActionRecord, Changes, Progress, Stage};
use super::words::{exactly, number};
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{EventId, OrderingKey};
use crate::store::operate::{Change, Delivery, Record, StoredEvent};
use crate::store::{DeliveryId, DeliveryStatus, EraseRequest, is_erased};
use crate::text::ascii_json;

/// How often the action's record shows the progress of a scan.
const SAVE_EVERY: Duration = Duration::from_millis(500);
/// The time between two rounds, and between two checks of a claimed delivery.
const WAIT: Duration = Duration::from_millis(250);
const MAX_ROUNDS: usize = 40;

/// How far an erasure has come.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Erasure {
    /// The cutoff, or the epoch if there is none.
    until: Timestamp,
    /// The timers that were counted with this cutoff. If one is missing, it has fired after the cutoff.
    timers_left: u64,
    timers: u64,
    events: u64,
    scanned: u64,
    /// How many of the rows that the record counts were pauses and sessions.
    uncounted: u64,
    /// The record's count before the last step, unless that step deleted deliveries.
    counted_until: Option<u64>,
    /// The claimed delivery that the erasure waits for, and since when.
    waits_for: Option<(DeliveryId, Timestamp)>,
    leaves_own_event: bool,
}

impl Erasure {
    /// The number of deliveries and timers that the action has deleted.
    pub(super) fn deleted(&self, record: &Record) -> u64 {
        self.deliveries(record) + self.timers
    }

    pub(super) fn changed(&self, record: &Record) -> u64 {
        self.deleted(record) + self.events
    }

    pub(super) fn outcome(&self, record: &Record) -> String {
        let mut outcome = format!(
            "{} erased, {} deleted and {} cancelled",
            exactly(self.events, "event", "events"),
            exactly(self.deliveries(record), "delivery", "deliveries"),
            exactly(self.timers, "timer", "timers")
        );
        match &self.waits_for {
            _ if self.leaves_own_event => {
                outcome += "; the handler's own event is erased after it completes"
            }
            _ if record.is_finished => {}
            Some((delivery, _)) => outcome += &format!(" while waiting for {delivery}"),
            None if self.scanned > 0 => {
                outcome += &format!(" after scanning {} events", number(self.scanned))
            }
            None => {}
        }
        outcome
    }

    fn deliveries(&self, record: &Record) -> u64 {
        let count: u64 = self.counted_until.unwrap_or(record.count);
        count.saturating_sub(self.uncounted)
    }

    /// Leaves the rows that the next step changes out of the deleted deliveries.
    fn skip_next_rows(&mut self, record: &Record) {
        let before: Option<u64> = self.counted_until.replace(record.count);
        self.uncounted += before.map_or(0, |before| record.count.saturating_sub(before));
    }
}

/// One call that runs an erasure.
struct Run<'a> {
    admin: &'a Admin,
    scope: Scope,
    /// What the record holds.
    progress: Progress,
    record: Record,
    /// How many deliveries and timers the action may delete in all.
    confirmed: u64,
    /// Monotonic time.
    saved_at: Duration,
}

impl Admin {
    /// Runs an erasure until it is finished. `record` is `None` for a new one.
    pub(super) async fn erase(
        &self,
        progress: Progress,
        record: Option<Record>,
    ) -> Result<ActionRecord> {
        let mut scope: Scope = self.scope_of(&progress.action).await?;
        self.yield_to_other_handlers(&mut scope).await?;
        let (confirmed, continued_by) = (progress.deletes, progress.continued_by.clone());
        let mut run = Run {
            admin: self,
            scope,
            progress,
            record: record.unwrap_or_default(),
            confirmed,
            saved_at: Duration::ZERO,
        };
        let result: Result = async {
            run.save(Vec::new(), |progress, _| {
                progress.continued_by.clone_from(&continued_by);
            })
            .await?;
            run.rounds().await
        }
        .await;
        if !run.record.is_finished {
            result?;
        }
        match &run.progress.stopped {
            // A caller must not take an abandoned erasure for a complete one.
            Some(why) => Err(Error::configuration(format!(
                "the key was not erased, because {why}"
            ))),
            None => self
                .leave_own_events(&run.scope)
                .await
                .map(|()| run.progress.shown(&run.record)),
        }
    }
}

impl Run<'_> {
    async fn rounds(&mut self) -> Result {
        let (admin, number) = (self.admin, self.record.number);
        self.scope.until = self.erasure().until;
        let mut claimed: Option<DeliveryId> = None;
        for _ in 0..MAX_ROUNDS {
            // A new subscription may still need events that look finished.
            admin.catch_up(|_| true).await?;
            self.scope.undelivered = Undelivered::read(admin).await?;
            if self.scope.discard && self.scope.own.is_empty() {
                self.stop_key(claimed.as_ref()).await?;
            }
            let work: Work = self.count().await?;
            self.require_consent(&work).await?;
            if self.delete(&work).await? && self.erase_events().await? {
                return self.finish().await;
            }
            (claimed, self.scope.until) = (work.claimed, Timestamp::EPOCH);
            self.save(Vec::new(), |_, erasure| erasure.until = Timestamp::EPOCH)
                .await?;
            admin.clock.sleep(WAIT).await;
        }
        Err(Error::configuration(format!(
            "the erasure is unfinished, because the key's data keeps changing: stop publishing for the key, then run `relaybus actions continue {number}`"
        )))
    }

    /// Fixes the cutoff after it has listed the timers, so that it covers the event of one that has just fired.
    async fn count(&mut self) -> Result<Work> {
        let mut work: Work = Work::default();
        self.list_timers(&mut work).await?;
        let timers: u64 = work.timers.len() as u64;
        if self.scope.until == Timestamp::EPOCH || timers < self.erasure().timers_left {
            self.scope.until = self.admin.now().await?;
        }
        let mut after: Option<String> = None;
        while let Some(page) = self.next_page(&mut after).await? {
            work.add(&self.scope, &page);
        }
        Ok(work)
    }

    async fn list_timers(&mut self, work: &mut Work) -> Result {
        let mut after: Option<String> = None;
        loop {
            after = work
                .add_timers(self.admin, &self.scope, after.as_deref())
                .await?;
            if after.is_none() {
                return Ok(());
            }
            self.save_if_due().await?;
        }
    }

    /// Returns an error unless the work may be deleted.
    async fn require_consent(&mut self, work: &Work) -> Result {
        let (until, timers) = (self.scope.until, work.timers.len() as u64);
        let refusal: Option<String> = match work.total() {
            _ if work.can_finish => Some("other handlers still had work on it".to_owned()),
            1.. if !self.scope.discard => Some(work.refusal()),
            _ => None,
        };
        if let Some(why) = refusal {
            self.admin.stop(self.record.clone(), why.clone()).await?;
            if work.can_finish {
                return Err(Error::postponed(WAIT));
            }
            (self.progress.stopped, self.record.is_finished) = (Some(why), true);
            return Err(ended());
        }
        let deleted: u64 = self.erasure().deleted(&self.record);
        // No person confirms a handler's plan, and an announcement only tells of work that was confirmed.
        let is_outgrown: bool = self.scope.own.is_empty()
            && work.total() - work.announcements > self.confirmed.saturating_sub(deleted);
        let all: u64 = deleted + work.total();
        self.save(Vec::new(), |progress, erasure| {
            (progress.deletes, erasure.until, erasure.timers_left) = (all, until, timers);
        })
        .await?;
        if is_outgrown {
            let number: u64 = self.record.number;
            return Err(Error::configuration(format!(
                "the erasure is unfinished and keeps the key paused, because there is more to delete than its plan showed ({}): confirm that with `relaybus actions continue {number}`, or run `relaybus actions abandon {number}`",
                work.names()
            )));
        }
        Ok(())
    }

    /// Returns whether it has deleted exactly the counted work.
    async fn delete(&mut self, work: &Work) -> Result<bool> {
        let mut cancelled: u64 = 0;
        for name in &work.timers {
            cancelled += u64::from(self.admin.cancel_alone(name, self.scope.until).await?);
        }
        if !work.timers.is_empty() {
            let left: u64 = work.timers.len() as u64 - cancelled;
            self.save(Vec::new(), |_, erasure| {
                (erasure.timers, erasure.timers_left) = (erasure.timers + cancelled, left)
            })
            .await?;
        }
        Ok(cancelled == work.timers.len() as u64
            && self.discard(false, work.pending).await?
            && self.discard(true, work.dead).await?)
    }

    /// Deletes `left` dead letters or unfinished deliveries, and returns whether there were exactly these.
    async fn discard(&mut self, is_dead: bool, mut left: u64) -> Result<bool> {
        let (mut after, mut is_exact): (Option<String>, bool) = (None, true);
        while left > 0
            && let Some(page) = self.next_page(&mut after).await?
        {
            let mut found: Vec<Delivery> = page.deliveries;
            found.retain(|one| (one.status == DeliveryStatus::Dead) == is_dead);
            let count: u64 = found.len() as u64;
            if count > left || found.iter().any(|one| self.scope.can_finish(one)) {
                return Ok(false);
            }
            found.sort_by(|a, b| a.id.handler().cmp(b.id.handler()));
            let change = if is_dead {
                Change::Discard
            } else {
                Change::DiscardPending
            };
            let handlers = found.chunk_by(|a, b| a.id.handler() == b.id.handler());
            let changes: Vec<Change> = handlers.map(|own| change(own.to_vec())).collect();
            if !changes.is_empty() {
                is_exact &= self
                    .save(changes, |_, erasure| erasure.counted_until = None)
                    .await?
                    == count;
            }
            left -= count;
        }
        Ok(is_exact && left == 0)
    }

    /// Returns `false` if it meets work, or an event that a covered call has published after the cutoff.
    async fn erase_events(&mut self) -> Result<bool> {
        let (admin, mut later, mut after) = (self.admin, Work::default(), None);
        self.list_timers(&mut later).await?;
        if later.total() > 0 {
            return Ok(false);
        }
        while let Some(page) = self.next_page(&mut after).await? {
            let has_takers = |event: &StoredEvent| !self.scope.undelivered.takers(event).is_empty();
            if page.has_follow_up
                || !page.deliveries.is_empty()
                || !self.scope.discard && page.events.iter().any(has_takers)
            {
                return Ok(false);
            }
            for eraser in &page.spared {
                admin.add_eraser(&self.scope.key, eraser, true).await?;
            }
            let ids: Vec<EventId> = page
                .events
                .into_iter()
                .map(|event| event.envelope.id)
                .collect();
            let (erased, is_complete) = admin.erase_finished(&ids).await?;
            if erased > 0 {
                self.save(Vec::new(), |_, erasure| erasure.events += erased)
                    .await?;
            }
            if !is_complete {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn finish(&mut self) -> Result {
        let admin: &Admin = self.admin;
        let leaves_own_event: bool = self
            .scope
            .own
            .iter()
            .any(|own| self.scope.has_type(&own.event_type));
        for (earlier, mut progress) in admin.unfinished_erasures(&self.scope.key).await? {
            if earlier.number < self.record.number
                && progress.at <= self.scope.until
                && self.scope.includes(&progress.action)
            {
                (progress.stage, progress.continued_by) =
                    (Stage::None, Some(self.progress.actor.clone()));
                progress.updated_at = self.progress.updated_at;
                let change: Changes = admin.last_change(&mut progress, &earlier).await?;
                admin.step(&progress, earlier.steps, change).await?;
            }
        }
        let changes: Vec<Change> = admin.ends_of_pauses(&self.progress.action).await?;
        self.save(changes, |progress, erasure| {
            (progress.stage, erasure.leaves_own_event) = (Stage::None, leaves_own_event);
        })
        .await
        .map(drop)
    }

    /// Returns the next page of a scan. `after` is `None` before the first page, and empty after the last.
    async fn next_page(&mut self, after: &mut Option<String>) -> Result<Option<scope::Covered>> {
        if after.as_deref() == Some("") {
            return Ok(None);
        }
        self.save_if_due().await?;
        let mut page = self.scope.page(self.admin, after.as_deref()).await?;
        self.scope.scanned = page.scanned + after.as_ref().map_or(0, |_| self.scope.scanned);
        *after = Some(page.next.take().unwrap_or_default());
        Ok(Some(page))
    }

    async fn save_if_due(&mut self) -> Result {
        if self.admin.clock.monotonic() >= self.saved_at + SAVE_EVERY {
            self.save(Vec::new(), |_, _| {}).await?;
        }
        Ok(())
    }

    /// Applies `changes` and `update` in one step, and returns the number of changed rows. If another call runs the same
    /// action and was first, the step is repeated on top of that call's.
    async fn save(
        &mut self,
        changes: Vec<Change>,
        update: impl Fn(&mut Progress, &mut Erasure) + Send,
    ) -> Result<u64> {
        while !self.record.is_finished {
            let (mut progress, now) = (self.progress.clone(), self.admin.now().await?);
            let mut erasure: Erasure = self.erasure();
            erasure.skip_next_rows(&self.record);
            (erasure.scanned, erasure.waits_for) = (self.scope.scanned, None);
            (progress.stage, progress.place, progress.updated_at) = (Stage::Erasing, None, now);
            update(&mut progress, &mut erasure);
            progress.erasure = Some(erasure);
            let change = progress.timed(changes.iter().cloned());
            let after: Record = self
                .admin
                .step(&progress, self.record.steps, change)
                .await?;
            let before: Record = std::mem::replace(&mut self.record, after);
            (self.progress, self.saved_at) =
                (Progress::of(&self.record)?, self.admin.clock.monotonic());
            if self.record.steps == before.steps + 1 && self.record.body == ascii_json(&progress) {
                return Ok(self.record.count - before.count);
            }
        }
        Err(ended())
    }

    fn erasure(&self) -> Erasure {
        self.progress.erasure.clone().unwrap_or_default()
    }
}

impl Admin {
    /// The key's unfinished erasures, newest first.
    pub(super) async fn unfinished_erasures(
        &self,
        wanted: &OrderingKey,
    ) -> Result<Vec<(Record, Progress)>> {
        let own = |record: Record| {
            let progress: Progress = Progress::of(&record).ok()?;
            matches!(&progress.action, Action::EraseKey { key, .. } if key == wanted)
                .then_some((record, progress))
        };
        Ok(self
            .store()
            .unfinished_records()
            .await?
            .into_iter()
            .filter_map(own)
            .collect())
    }

    /// The change with which an action ends early.
    pub(super) async fn last_change(
        &self,
        progress: &mut Progress,
        record: &Record,
    ) -> Result<Changes> {
        if let Action::EraseKey { .. } = progress.action {
            progress
                .erasure
                .get_or_insert_default()
                .skip_next_rows(record);
        }
        Ok(progress.timed(self.ends_of_pauses(&progress.action).await?))
    }

    /// Erases those of the events that have no delivery. Returns how many it has changed, and whether all are erased now.
    async fn erase_finished(&self, ids: &[EventId]) -> Result<(u64, bool)> {
        if ids.is_empty() {
            return Ok((0, true));
        }
        let mut request = EraseRequest::new(ids);
        request.clears_errors = true;
        let erased: u64 = self.store.retention().erase_payloads(&request).await?;
        let left: u64 = self
            .count_events(ids, |event| !is_erased(&event.envelope))
            .await?;
        Ok((erased, left == 0))
    }
}

/// Ends a call whose action is finished. The record decides what the call returns.
fn ended() -> Error {
    Error::lifecycle("the erasure has ended")
}
