//! Waits until a running bus has nothing to do.
//!
//! A *round* publishes the due ticks and timers, asks the store about whatever the previous reports left in doubt, and
//! then gets an [`IdleReport`] from every dispatcher.
//!
//! **Invariant:** the wait ends only after two consecutive rounds with equal reports. No handler ran between them, so the
//! second round has seen everything that the handlers published.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A handler publishes for a dispatcher that has already responded, or sets a timer | Its own dispatcher's report differs, so another round follows. |
//! | A dead worker still owns lanes or a global limit | While its handlers have due deliveries, the wait continues until it is taken over. Only a renewed lease shows that it is alive. |
//! | Another worker stops, or gives lanes away | The sessions are read before the last sweep, which takes those lanes or reports them as unseen. |
//! | The store fails | A dispatcher does not respond before its claims succeed. |

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::sync::oneshot;

use super::lifecycle::Lifecycle;
use super::subscriber;
use crate::clock::Timestamp;
use crate::dispatch::{Assignment, IdleReport, Remaining, is_in_handler_of};
use crate::error::{Error, Result};
use crate::event::HandlerId;
use crate::panics::lock;
use crate::store::operate::{AdminStore, Delivery, Listing};
use crate::store::{Database, PauseSet, RateLimits};

/// The longest pause between two rounds.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Allows for the error in a store's estimate of when a lease expires.
const EXPIRY_MARGIN: Duration = Duration::from_millis(100);
/// Behind this many blocked deliveries, a handler is assumed to have one that can run.
const MAX_BLOCKED: usize = 1_000;

impl Lifecycle {
    pub(super) fn would_await_itself(&self) -> bool {
        is_in_handler_of(&self.engine)
            || self
                .engine
                .store
                .backend()
                .database()
                .is_some_and(Database::is_around)
    }

    pub(super) async fn until_idle(&self, awaits_catch_up: bool) -> Result {
        if self.would_await_itself() {
            return Err(Error::lifecycle(
                "`until_idle` was called inside a handler or transaction of the same bus, and would wait for itself: call it from the task that started the bus",
            ));
        }
        tokio::select! {
            biased;
            () = self.stopped.notified() => self.running_dispatchers().map(drop),
            result = self.run_rounds(awaits_catch_up) => result,
        }
    }

    async fn run_rounds(&self, awaits_catch_up: bool) -> Result {
        let engine = &self.engine;
        let (mut previous, mut expiries) = (Vec::new(), HashMap::new());
        loop {
            let dispatchers = self.running_dispatchers()?;
            self.dispatchers.manual_runs.all_ended().await;
            if awaits_catch_up {
                engine.subscribers.until_marked(false).await;
            }
            let published = self.publish_due().await;
            let has_work = self.has_work(&dispatchers, &previous, &mut expiries, awaits_catch_up);
            let has_work = match has_work.await {
                Err(error) if error.is_transient() => true,
                result => result?,
            };
            if has_work {
                let pause = engine.options.dispatcher.poll_interval.min(MAX_PAUSE);
                engine.clock.sleep(pause).await;
            }
            let responses = try_join_all(Vec::from_iter(dispatchers.iter().map(|one| {
                let (caller, response) = oneshot::channel();
                lock(&one.idle_requests).push(caller);
                response
            })));
            engine.dispatchers.wake();
            // A response is missing if its dispatcher has panicked or stopped.
            let reports = responses.await.unwrap_or_default();
            if !has_work && !reports.is_empty() && reports == previous {
                engine.subscribers.require_answers()?;
                return published.and(self.timers.check().await);
            }
            previous = reports;
        }
    }

    /// Whether work remains that the dispatchers cannot claim yet. `expiries` keeps the first known end of each lease.
    async fn has_work(
        &self,
        dispatchers: &[Arc<Assignment>],
        reports: &[IdleReport],
        expiries: &mut HashMap<String, Timestamp>,
        awaits_catch_up: bool,
    ) -> Result<bool> {
        let engine = &self.engine;
        let most = reports.iter().map(|report| report.remaining).max();
        if most == Some(Remaining::Postponed)
            || awaits_catch_up && subscriber::is_adding_past_events(engine).await?
        {
            return Ok(true);
        }
        if most <= Some(Remaining::Nothing) {
            return Ok(most == Some(Remaining::Unseen));
        }
        let store = engine.store.admin();
        let (now, monotonic) = (engine.time.now(), engine.clock.monotonic());
        let sessions = store
            .sessions(now, Timestamp::EPOCH.after(monotonic))
            .await?;
        let margin = engine.time.now().since(now) + EXPIRY_MARGIN;
        let own = self.dispatchers.bus_sessions.beside(usize::MAX);
        let mut has_live_owners = HashMap::new();
        for session in &sessions {
            let (first, expiry) = (expiries.entry(session.owner.clone()), session.expires_at);
            let is_alive = own.contains(&session.owner)
                || expiry > now.max(*first.or_insert(expiry.after(margin)));
            for handler in &session.handlers {
                *has_live_owners.entry(handler).or_insert(true) &= is_alive;
            }
        }
        let paused = PauseSet::from_iter(store.pauses().await?.into_iter().map(|one| one.target));
        let limits = RateLimits::from_iter(&store.rate_limits().await?);
        for (dispatcher, report) in dispatchers.iter().zip(reports) {
            for (spec, _) in &dispatcher.handlers {
                let is_in_doubt = match report.remaining {
                    Remaining::WithOthers => has_live_owners.get(&spec.id) != Some(&true),
                    remaining => remaining == Remaining::Unseen,
                };
                let is_held = paused.blocks(&spec.id, None)
                    || limits.on(&spec.id, None, now).is_some()
                    || (engine.subscribers.held().iter()).any(|one| one.handler == spec.id);
                if is_in_doubt && !is_held && has_due(store, &spec.id, &paused, now).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// Whether the handler has a delivery that is claimed or could be.
async fn has_due(
    store: &dyn AdminStore,
    handler: &HandlerId,
    paused: &PauseSet,
    now: Timestamp,
) -> Result<bool> {
    let can_run = |one: &Delivery| {
        let is_due = one.due_at <= now || one.session.is_some();
        is_due && !one.is_parked && !paused.blocks(handler, one.key.as_ref())
    };
    let (listing, mut seen_keys) = (Listing::Unfinished(handler.clone()), HashSet::new());
    // The first delivery usually decides.
    for limit in [1, MAX_BLOCKED] {
        let page = store.page(&listing, None, limit).await?;
        for delivery in &page.items {
            if can_run(delivery)
                && seen_keys.insert(delivery.key.clone())
                && (store.chain(delivery).await?).is_none_or(|chain| can_run(&chain.first))
            {
                return Ok(true);
            }
        }
        if page.next.is_none() || page.items.iter().any(|one| one.due_at > now) {
            return Ok(false);
        }
    }
    Ok(true)
}
