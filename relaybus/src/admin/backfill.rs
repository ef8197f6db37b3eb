//! The backfill action: delivers stored events to a handler that never had them. `BackfillAgain` also repeats the handled ones.
//!
//! The action pauses the handler, scans the events, and resumes the handler. An added delivery keeps its event's place
//! in the order of its key, so the order of the scan does not matter while the handler is paused.
//!
//! A route must not send received events back to the broker. Releases up to 0.12.0 did not mark those that had a delivery, so
//! a route's backfill takes an event that had one, or [`may_be_received`] without one, only if its source has recently had a
//! routed event.
//!
//! # Interleavings
//!
//! - *An event commits behind the scan.* The scan starts only after the catch-up of the handler's types, so that
//!   event already has its delivery.
//! - *A worker has not yet noticed the pause.* The scan waits for two of its poll intervals.
//! - *An operator resumes the handler.* That is rejected until the backfill has finished or has been abandoned.
//! - *An operator pauses the handler.* That is rejected too if the backfill owns the pause, because its end removes it.
//!   A backfill can begin after that check, so a pause that changes nothing is checked again.
//! - *The process dies.* The cursor is in the action's record, and any worker with the handler continues from there.
//! - *The scan meets an event twice.* The pause has kept its new delivery unfinished, so the store adds no other.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use super::again::require_since;
use super::records::{Changes, NOTHING, Progress, Stage};
use super::selection::BATCH;
use super::words::{counted, time};
use super::{Action, Actor, Admin, Plan};
use crate::clock::Timestamp;
use crate::engine::{DEFAULT_POLL_INTERVAL, Records};
use crate::error::{Error, Result};
use crate::event::{EventId, HandlerId};
use crate::reports::INTERVAL;
use crate::store::operate::bodies::each_event;
use crate::store::operate::{Change, Count, EventSearch, Page, Pause, PauseTarget, Record};
use crate::store::stable_hash;
use crate::store::subscriptions::{EventSummary, Scan, Subscription};
use crate::subscriptions::announce::{TIMEOUT, announce, edit};
use crate::subscriptions::terms::{is_registered, may_be_received};

/// The longest wait for workers to notice the pause.
const MAX_PAUSE_WAIT: Duration = Duration::from_secs(30);

/// How many of the newest events show which sources publish to this store.
const SOURCE_SAMPLE: usize = 200;

/// A backfill in the audit log, with its handler.
type Found = (Record, Progress, HandlerId);

/// A page of events, with the place at which it begins.
type ReadPage = (Option<String>, Page<EventSummary>);

impl Admin {
    /// Records a backfill for a handler that is subscribing, and pauses the handler.
    pub(crate) async fn begin_backfill(
        &self,
        handler: &HandlerId,
        since: Option<Timestamp>,
        worker: &str,
    ) -> Result {
        // Workers that start together derive the same plan id, so they share one action.
        let all = self.search_audit_log(as_backfill).await?;
        let earlier: Vec<&Record> = all
            .iter()
            .filter(|(_, _, of)| of == handler)
            .map(|(record, ..)| record)
            .collect();
        if earlier.iter().any(|record| !record.is_finished) {
            return Ok(());
        }
        let last = earlier.first().map_or(0, |record| record.number);
        let mut plan = Plan::new(
            format!("{:016x}{last:016x}", stable_hash(handler.as_str())),
            self.now().await?,
            Action::Backfill {
                handler: handler.clone(),
                since: since.map(|since| since.max(Timestamp::EPOCH)),
            },
        );
        plan.count = None;
        let now = plan.at;
        let history: String = self.history(now).await?;
        tracing::info!(handler = %crate::text::Escaped(&handler), history = %crate::text::Escaped(&history), "a backfill begins");
        let mut progress = Progress::new(
            plan,
            worker,
            "the handler is new and needs past events",
            now,
        );
        let change = self
            .next_backfill_change(&mut progress, handler, since)
            .await?;
        self.step(&progress, 0, change).await.map(drop)
    }

    /// Says where the store's history begins.
    async fn history(&self, now: Timestamp) -> Result<String> {
        Ok(match self.subscription_store().oldest_event_at().await? {
            Some(at) => format!(
                "the store's oldest event is from {}, so no earlier one can be delivered",
                time(at, now)
            ),
            None => "the store has no events".to_owned(),
        })
    }

    pub(crate) async fn is_backfilling(&self, handlers: &[HandlerId]) -> Result<bool> {
        Ok(!self.unfinished_backfills(handlers).await?.is_empty())
    }

    /// Runs the unfinished backfills of these handlers, except those that another process is working on. They advance
    /// together, so that they read each page of events once. One that fails does not stop the others.
    pub(crate) async fn continue_backfills(&self, handlers: &[HandlerId], worker: &str) -> Result {
        let mut running: Vec<Found> = self.unfinished_backfills(handlers).await?;
        let mut result: Result = Ok(());
        if running.is_empty() {
            return result;
        }
        let now: Timestamp = self.now().await?;
        running.retain(|(_, progress, _)| {
            progress.stage == Stage::Paused || now.since(progress.updated_at) >= INTERVAL
        });
        while !running.is_empty() {
            // A page is shared for one round only, because a scan must not use one from before its own preparation.
            let mut page: Option<ReadPage> = None;
            for mut one in std::mem::take(&mut running) {
                match self.advance(&mut one, &mut page, worker).await {
                    Ok(has_more) => running.extend(has_more.then_some(one)),
                    Err(error) => result = result.and(Err(error)),
                }
            }
        }
        result
    }

    /// Scans one page for a backfill, or runs what precedes or follows its scan. Returns whether work remains.
    async fn advance(
        &self,
        (record, progress, handler): &mut Found,
        page: &mut Option<ReadPage>,
        worker: &str,
    ) -> Result<bool> {
        if !matches!(progress.stage, Stage::Paused | Stage::Scanning) {
            let done = self
                .continue_action(record.number, &Actor::new(worker))
                .await?;
            tracing::info!(handler = %crate::text::Escaped(&handler), outcome = done.outcome, "the backfill has finished");
            return Ok(false);
        }
        let (stage, stored_at) = (progress.stage, progress.updated_at);
        let since: Option<Timestamp> = progress.action.backfill().and_then(|(_, since)| since);
        progress.updated_at = self.now().await?;
        let changes: Changes = match stage {
            Stage::Scanning => self.scan(progress, handler, since, page).await?,
            _ => self.next_backfill_change(progress, handler, since).await?,
        };
        // A page without events for the handler needs no transaction, except to show that this worker is still at work.
        let is_recent: bool = progress.updated_at.since(stored_at) < INTERVAL / 4;
        if changes.is_empty() && progress.stage == stage && is_recent {
            progress.updated_at = stored_at;
        } else {
            *record = self.step(progress, record.steps, changes).await?;
            *progress = Progress::of(record)?;
        }
        Ok(true)
    }

    /// Explains why an operator cannot pause or resume a whole handler now, if the reason is its backfill.
    pub(super) async fn backfill_refusal(
        &self,
        action: &Action,
        handler: &HandlerId,
    ) -> Result<Option<Error>> {
        let all = self.unfinished_backfills(std::slice::from_ref(handler));
        let Some((Record { number, .. }, progress, _)) = all.await?.into_iter().next() else {
            return Ok(None);
        };
        Ok(Some(Error::configuration(match action {
            Action::Pause(_) if !progress.owns_pause => return Ok(None),
            Action::Pause(_) => format!(
                "cannot pause `{handler}` during its backfill, because the backfill resumes it when it ends: wait for the backfill, or run `relaybus actions abandon {number}`, which leaves the handler paused"
            ),
            _ => format!(
                "cannot resume `{handler}` during its backfill, because new events would overtake past ones: wait for the backfill, or run `relaybus actions abandon {number}`"
            ),
        })))
    }

    /// Rejects the pause of a handler that was found paused, if a backfill will end that pause or has ended it. The pause
    /// is read last, because the backfill can finish between the two reads.
    pub(super) async fn require_lasting_pause(&self, action: &Action) -> Result {
        let Action::Pause(target @ PauseTarget { handler, .. }) = action else {
            return Ok(());
        };
        match self.refusal(action).await? {
            Some(refusal) => Err(refusal),
            None if self.has_lasting_pause(target).await? => Ok(()),
            None => Err(Error::configuration(format!(
                "cannot pause `{handler}`, because a backfill, an erasure or an operator has just changed its existing pause: pause it again"
            ))),
        }
    }

    /// Rejects a second backfill of a handler: the first to finish would resume the handler during the other's scan.
    async fn require_only_backfill(&self, handler: &HandlerId, plan: &str) -> Result {
        let all = self
            .unfinished_backfills(std::slice::from_ref(handler))
            .await?;
        let Some((Record { number, .. }, ..)) = all.iter().find(|(_, other, _)| other.plan != plan)
        else {
            return Ok(());
        };
        Err(Error::configuration(format!(
            "`{handler}` already has an unfinished backfill: wait for it, or run `relaybus actions continue {number}` or `relaybus actions abandon {number}`"
        )))
    }

    /// An unfinished backfill keeps its handler paused, so the audit log is read only if one of the handlers is.
    async fn unfinished_backfills(&self, handlers: &[HandlerId]) -> Result<Vec<Found>> {
        let is_own = |pause: &Pause| handlers.iter().any(|id| pause.target.covers(id, None));
        if !self.pauses().await?.iter().any(is_own) {
            return Ok(Vec::new());
        }
        let records: Vec<Record> = self.store().unfinished_records().await?;
        let found = records.into_iter().filter_map(as_backfill);
        Ok(Vec::from_iter(
            found.filter(|(.., handler)| handlers.contains(handler)),
        ))
    }

    pub(super) async fn plan_backfill(
        &self,
        plan: &mut Plan,
        handler: &HandlerId,
        since: Option<Timestamp>,
    ) -> Result {
        if since.is_some_and(|since| since > plan.at) {
            return Err(Error::configuration(
                "the backfill selects nothing, because its start lies in the future: give a time in the past",
            ));
        }
        self.require_only_backfill(handler, &plan.id).await?;
        let subscriptions = self.required_subscriptions(handler).await?;
        let types: Vec<&str> = subscriptions
            .iter()
            .map(|one| one.event_type.as_str())
            .collect();
        plan.count = None;
        plan.summary = match since {
            Some(since) => format!(
                "The events stored since {} that {handler} never had",
                time(since, plan.at)
            ),
            None => format!("All stored events that {handler} never had"),
        };
        plan.notes.extend([
            self.history(plan.at).await?,
            format!("only events of type {}", types.join(", ")),
            format!("{handler} is paused until all stored events have been scanned"),
            "events with the same key run in order, and delayed events keep their due times"
                .to_owned(),
        ]);
        // An age that equals the retention was converted to a time just before the plan.
        let is_earlier = |since: Timestamp, kept: Timestamp| kept.since(since).as_secs() >= 60;
        let kept_since = Records::read(self.store.state())
            .await?
            .shortest_in_use()
            .completed_before(plan.at);
        if let Some(kept_since) =
            kept_since.filter(|kept| since.is_none_or(|since| is_earlier(since, *kept)))
        {
            plan.warnings.push(format!(
                "Retention keeps finished events since {}. Older ones may have been purged, and cannot be delivered",
                time(kept_since, plan.at)
            ));
        }
        if handler.is_route() {
            let sources = self.publishing_sources().await?;
            let has_left: bool = subscriptions.iter().any(|one| one.details.left.is_some());
            let takes_waiting: bool = self.takes_waiting(&subscriptions).await?;
            if sources.is_empty() && !(has_left && takes_waiting) {
                return Err(Error::configuration(format!(
                    "cannot backfill the route `{handler}`, because no recent event was routed, so published events cannot be told from received ones: try again after the next routed event, or use `relaybus deliver` for single events"
                )));
            }
            let waiting = takes_waiting.then(|| "had no delivery".to_owned());
            let taken = waiting
                .into_iter()
                .chain(sources.iter().map(|one| format!("are from {one}")));
            plan.notes.push(format!(
                "only published events that {}, so that no received event returns to the broker",
                Vec::from_iter(taken).join(" or ")
            ));
        }
        if !subscriptions.iter().any(Subscription::needs_answer) {
            plan.warnings.push(format!(
                "{handler} may already have run later events with the same ordering keys"
            ));
        }
        self.warn_of_standstill(plan, handler).await
    }

    pub(super) async fn next_backfill_change(
        &self,
        progress: &mut Progress,
        handler: &HandlerId,
        since: Option<Timestamp>,
    ) -> Result<Changes> {
        let target = PauseTarget::new(handler, None);
        let change = match progress.stage {
            Stage::Paused => {
                self.prepare_scan(progress, handler).await?;
                progress.stage = Stage::Scanning;
                NOTHING
            }
            Stage::Scanning => return self.scan(progress, handler, since, &mut None).await,
            Stage::Scanned => {
                progress.stage = Stage::None;
                progress.uncounted += u64::from(progress.owns_pause);
                match progress.owns_pause {
                    true => Change::EndPause(target),
                    false => NOTHING,
                }
            }
            _ => {
                self.require_only_backfill(handler, &progress.plan).await?;
                if let Action::BackfillAgain { since, .. } = progress.action {
                    require_since(since)?;
                }
                progress.stage = Stage::Paused;
                Change::Pause(Pause {
                    target,
                    since: progress.at,
                    actor: progress.actor.clone(),
                    reason: "a backfill is adding past events".to_owned(),
                })
            }
        };
        Ok(progress.timed([change]))
    }

    /// Fixes the event types, and waits until neither publishers nor workers can interfere with the scan.
    async fn prepare_scan(&self, progress: &mut Progress, handler: &HandlerId) -> Result {
        let subscriptions = self.required_subscriptions(handler).await?;
        if !subscriptions.iter().all(is_registered) {
            announce(self.subscription_store(), self.clock.as_ref(), TIMEOUT).await?;
        }
        progress.takes_waiting = handler.is_route() && self.takes_waiting(&subscriptions).await?;
        progress.types = subscriptions
            .into_iter()
            .map(|one| one.event_type)
            .collect();
        self.catch_up(|one| progress.types.contains(&one.event_type))
            .await?;
        if handler.is_route() {
            progress.sources = self.publishing_sources().await?;
        }
        let workers = self.workers().await?;
        let intervals = workers
            .iter()
            .filter(|worker| worker.runs(handler))
            .map(|worker| match &worker.report {
                Some(report) if report.started_at > progress.at => Duration::ZERO,
                Some(report) => report.poll_interval,
                None => DEFAULT_POLL_INTERVAL,
            });
        let wait = intervals
            .max()
            .unwrap_or_default()
            .saturating_mul(2)
            .min(MAX_PAUSE_WAIT);
        let left = wait.saturating_sub(progress.updated_at.since(progress.at));
        if !left.is_zero() {
            self.clock.sleep(left).await;
        }
        // The backfill is an answer, and its pause now holds the handler.
        self.forget_left(handler).await
    }

    pub(super) async fn plan_skip_backfill(&self, plan: &mut Plan, handler: &HandlerId) -> Result {
        let subscriptions: Vec<Subscription> = self.required_subscriptions(handler).await?;
        if subscriptions.iter().any(|one| one.details.mark.is_some()) {
            return Err(Error::configuration(format!(
                "`{handler}` is still catching up, so its past events are not known yet: try again when `relaybus subscriptions` shows that it needs an answer"
            )));
        }
        let left = subscriptions
            .iter()
            .filter_map(|one| one.details.left.as_ref());
        let count = Count::Exact(left.map(|left| left.count).sum());
        plan.count = Some(count);
        let events: String = counted(count, "event", "events");
        plan.summary = format!("{events} that were stored before {handler} subscribed");
        plan.notes.push(
            "a later backfill can still deliver them, until retention deletes them".to_owned(),
        );
        Ok(())
    }

    /// Records that the waiting events which the handler has left need no further decision.
    pub(crate) async fn forget_left(&self, handler: &HandlerId) -> Result {
        let forgotten = edit(self.subscription_store(), |one| {
            if one.handler == *handler && one.details.mark.is_none() {
                (one.details.left, one.is_ready) = (None, true);
            }
        });
        forgotten.await.map(drop)
    }

    async fn scan(
        &self,
        progress: &mut Progress,
        handler: &HandlerId,
        since: Option<Timestamp>,
        latest: &mut Option<ReadPage>,
    ) -> Result<Changes> {
        let (_, page) = match latest {
            Some(read) if read.0 == progress.place => read,
            _ => {
                let (store, place) = (self.subscription_store(), progress.place.clone());
                let page = store
                    .scan_events(Scan::All, place.as_deref(), BATCH)
                    .await?;
                latest.insert((place, page))
            }
        };
        progress.selected += page.items.len() as u64;
        let of_its_types =
            (page.items.iter()).filter(|one| progress.types.contains(&one.event_type));
        progress.oldest_at = of_its_types
            .map(|one| one.stored_at)
            .chain(progress.oldest_at)
            .min();
        progress.place.clone_from(&page.next);
        if progress.place.is_none() {
            progress.stage = Stage::Scanned;
        }
        let repeats: bool = matches!(progress.action, Action::BackfillAgain { .. });
        let is_wanted = |event: &&EventSummary| {
            progress.types.contains(&event.event_type)
                && since.is_none_or(|since| event.stored_at >= since)
                && (event.lacks(handler) || repeats && event.handlers.contains(handler))
        };
        let wanted = page.items.iter().filter(is_wanted);
        let (erased, intact): (Vec<&EventSummary>, Vec<&EventSummary>) =
            wanted.partition(|event| event.is_erased);
        progress.skipped += erased.len() as u64;
        let (intact, had): (Vec<&EventSummary>, Vec<&EventSummary>) =
            intact.into_iter().partition(|event| event.lacks(handler));
        let mut ids = Vec::from_iter(intact.iter().map(|event| event.id.clone()));
        if handler.is_route() {
            let doubtful = intact
                .iter()
                .filter(|event| !(progress.takes_waiting && event.handlers.is_empty()));
            let doubtful = Vec::from_iter(doubtful.map(|event| event.id.clone()));
            let mut foreign: HashSet<EventId> = HashSet::new();
            each_event(self.store(), &doubtful, |event| {
                if !(progress.sources.iter()).any(|source| **source == *event.envelope.source) {
                    foreign.insert(event.envelope.id);
                }
            })
            .await?;
            ids.retain(|id| !foreign.contains(id));
        }
        let had = Vec::from_iter(had.iter().map(|event| event.id.clone()));
        let new = (!ids.is_empty()).then(|| Change::Deliver(handler.clone(), ids));
        let again = (!had.is_empty()).then(|| Change::DeliverAgain(handler.clone(), had));
        Ok(progress.timed(new.into_iter().chain(again)))
    }

    /// Whether a route's backfill takes the events without a delivery whatever their source.
    async fn takes_waiting(&self, own: &[Subscription]) -> Result<bool> {
        let all: Vec<Subscription> = self.subscriptions().await?;
        Ok(!own.iter().any(|one| may_be_received(&one.event_type, &all)))
    }

    /// The sources of the newest events that a route has had.
    async fn publishing_sources(&self) -> Result<Vec<String>> {
        let newest = self
            .store()
            .events(EventSearch::Newest(None), SOURCE_SAMPLE)
            .await?;
        let routed = newest
            .items
            .iter()
            .filter(|event| event.handlers.iter().any(HandlerId::is_route));
        let sources: BTreeSet<&str> = routed.map(|event| &*event.envelope.source).collect();
        Ok(sources.into_iter().map(str::to_owned).collect())
    }

    async fn required_subscriptions(&self, handler: &HandlerId) -> Result<Vec<Subscription>> {
        let subscriptions = self.subscriptions_of(handler, None).await?;
        if subscriptions.is_empty() {
            return Err(Error::configuration(format!(
                "`{handler}` has no subscription, so its event types are not known: check the id with `relaybus subscriptions`, or start a worker that has this handler"
            )));
        }
        Ok(subscriptions)
    }
}

fn as_backfill(record: Record) -> Option<Found> {
    let progress: Progress = Progress::of(&record).ok()?;
    let handler: HandlerId = progress.action.backfill()?.0.clone();
    Some((record, progress, handler))
}
