//! A worker's side of its subscriptions: it registers them, keeps them alive, and runs their catch-ups and backfills.

mod ids;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;

use crate::admin::Admin;
use crate::clock::Timestamp;
use crate::engine::{Engine, HandlerSpec};
use crate::error::Result;
use crate::event::HandlerId;
use crate::observe::Stage;
use crate::registry::Backfill;
use crate::reports::INTERVAL;
use crate::store::subscription_details::MarkId;
use crate::store::subscriptions::{Decision, Subscription};
use crate::subscriptions::announce::TIMEOUT;
use crate::subscriptions::catch_up::catch_up;
use crate::subscriptions::terms;

/// Allows for the error in the bus's estimate of the store's time.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);
/// How often a worker with a marked subscription checks whether another process has completed the catch-up.
const MARKED_INTERVAL: Duration = Duration::from_secs(1);
/// How long a manual run waits for open transactions if its caller may hold one of them.
const OWN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Does the work of [`subscribe`] and the background tasks before `run_once` or `drain`.
pub(super) struct Manual {
    built_at: Timestamp,
    /// The monotonic time of the last registration.
    registered_at: Mutex<Option<Duration>>,
    /// Whether the last catch-up gave up waiting.
    was_blocked: AtomicBool,
}

impl Manual {
    /// Returns `None` for a bus that subscribes nothing.
    pub(super) fn of(engine: &Engine) -> Option<Self> {
        is_subscribing(engine).then(|| Self {
            built_at: engine.clock.now(),
            registered_at: Mutex::new(None),
            was_blocked: AtomicBool::new(false),
        })
    }

    /// `build` cannot reach the store, so a new handler also gets the events since then. A run of one batch
    /// does not wait again soon after a wait has failed, so that a loop of them keeps serving the other handlers.
    pub(super) async fn prepare(
        &self,
        engine: &Engine,
        has_subscribed: bool,
        is_one_batch: bool,
    ) -> Result {
        let mut registered_at = self.registered_at.lock().await;
        let is_due = |at: Duration| engine.clock.monotonic().saturating_sub(at) >= INTERVAL;
        let rests: bool = is_one_batch && self.was_blocked.load(Ordering::Relaxed);
        match *registered_at {
            Some(at) if rests && !is_due(at) => return Ok(()),
            _ if has_subscribed && engine.subscribers.held().is_empty() => return Ok(()),
            _ if has_subscribed => {}
            Some(at) if !is_due(at) && engine.subscribers.held().is_empty() => return Ok(()),
            Some(_) => renew(engine).await?,
            None => {
                let age: Duration = engine.clock.now().since(self.built_at);
                let since: Timestamp = engine.time.asked_now().await?.before(age + CLOCK_MARGIN);
                engine.reload_subscriptions().await?;
                register_first(engine, Some(since)).await?;
            }
        }
        let timeout: Duration = match engine.has_published.load(Ordering::Relaxed) {
            true => OWN_TRANSACTION_TIMEOUT,
            false => TIMEOUT,
        };
        let added: Result = add_past_events(engine, Some(timeout)).await;
        self.was_blocked.store(added.is_err(), Ordering::Relaxed);
        match added {
            // Usually a transaction is still open. The other handlers can run, and a later run continues.
            Err(error) if error.is_transient() => {
                engine.observers.failure(Stage::Backfill, &error);
            }
            added => added?,
        }
        *registered_at = Some(engine.clock.monotonic());
        Ok(())
    }
}

/// Subscribes the handlers of a starting bus, whose cache of the subscriptions is fresh.
pub(super) async fn subscribe(engine: &Engine) -> Result {
    if subscribes_at_start(engine) {
        register_first(engine, None).await?;
    } else if engine.options.dispatcher.enabled {
        ids::check(engine, &engine.subscribers.known().subscriptions).await?;
    }
    Ok(())
}

/// A bus without a dispatcher may only publish, with a role that cannot subscribe.
pub(super) fn subscribes_at_start(engine: &Engine) -> bool {
    let options = &engine.options;
    is_subscribing(engine)
        && options
            .durable_subscriptions
            .unwrap_or(options.dispatcher.enabled)
}

fn is_subscribing(engine: &Engine) -> bool {
    engine.options.durable_subscriptions != Some(false) && !engine.handlers.by_id.is_empty()
}

/// The task that reports regularly that the handlers run, and registers them again if a restore has lost their subscriptions.
pub(super) async fn keep_alive(engine: Arc<Engine>) {
    loop {
        engine.clock.sleep(INTERVAL).await;
        engine.observers.report(Stage::Renew, renew(&engine).await);
    }
}

/// The task that runs the catch-ups and backfills of the bus's handlers.
pub(super) async fn keep_adding_past_events(engine: Arc<Engine>) {
    loop {
        let added: Result = add_past_events(&engine, None).await;
        engine.observers.report(Stage::Backfill, added);
        if engine.subscribers.is_marked() {
            engine.clock.sleep(MARKED_INTERVAL).await;
        } else {
            let marked = engine.subscribers.until_marked(true);
            engine.clock.timeout(INTERVAL, marked).await;
        }
    }
}

/// Whether that task has work left. A handler that needs an operator's answer is none.
pub(super) async fn is_adding_past_events(engine: &Engine) -> Result<bool> {
    if !subscribes_at_start(engine) {
        return Ok(false);
    }
    if !engine.subscribers.held().is_empty() {
        engine.reload_subscriptions().await?;
    }
    Ok(engine.subscribers.is_marked()
        || (engine.subscribers.held().iter()).any(|one| answer(engine, one).is_some())
        || admin(engine).is_backfilling(&handler_ids(engine)).await?)
}

/// `timeout` is that of [`catch_up`].
async fn add_past_events(engine: &Engine, timeout: Option<Duration>) -> Result {
    if engine.subscribers.is_marked() {
        // Another process may finish first, because it waits for fewer transactions.
        let reload = async {
            loop {
                engine.clock.sleep(MARKED_INTERVAL).await;
                drop(engine.reload_subscriptions().await);
            }
        };
        let caught_up: Result = tokio::select! {
            biased;
            caught_up = Box::pin(catch_up(&engine.store, engine.clock.as_ref(), timeout)) => caught_up,
            never = reload => never,
        };
        caught_up.and(engine.reload_subscriptions().await)?;
    }
    let admin: Admin = admin(engine);
    for one in engine.subscribers.held().iter() {
        match answer(engine, one) {
            Some(Backfill::None) => admin.forget_left(&one.handler).await?,
            Some(backfill) => begin_backfill(engine, &one.handler, backfill).await?,
            None => {}
        }
    }
    let handlers: Vec<HandlerId> = handler_ids(engine);
    admin
        .continue_backfills(&handlers, engine.worker_id())
        .await?;
    if !engine.subscribers.held().is_empty() {
        engine.reload_subscriptions().await?;
    }
    Ok(())
}

/// The answer that the handler's code gives, if its subscription needs one.
fn answer(engine: &Engine, subscription: &Subscription) -> Option<Backfill> {
    let spec: &HandlerSpec = engine.handlers.by_id.get(&subscription.handler)?;
    spec.backfill.filter(|_| subscription.needs_answer())
}

async fn register_first(engine: &Engine, since: Option<Timestamp>) -> Result {
    ids::check(engine, &engine.subscribers.known().subscriptions).await?;
    register(engine, since, true).await?;
    // Another worker may have taken an id at the same moment.
    ids::check_origins(engine, &engine.subscribers.known().subscriptions)
}

async fn renew(engine: &Engine) -> Result {
    engine.reload_subscriptions().await?;
    register(engine, None, false).await
}

/// Stores the subscriptions that the fresh cache lacks, and records that this bus has been seen. Only a bus's first
/// registration `describes` existing ones, so that two versions of a service do not keep overwriting each other.
async fn register(engine: &Engine, since: Option<Timestamp>, describes: bool) -> Result {
    let (store, known) = (engine.store.subscriptions(), engine.subscribers.known());
    let now: Timestamp = engine.time.now();
    let specs = engine.handlers.by_id.values();
    let wanted = Vec::from_iter(specs.clone().flat_map(|spec| terms::wanted(spec, now)));
    let mut decide = |stored: Vec<Subscription>, commits: &str| {
        let marks = stored.iter().filter_map(|one| one.details.mark.as_ref());
        let id = MarkId {
            number: marks.map(|mark| mark.id.number + 1).max().unwrap_or(0),
            at: now,
            commits: commits.to_owned(),
        };
        let registered = Vec::from_iter(stored.into_iter().filter(terms::is_registered));
        let changed = wanted.iter().filter_map(|one| {
            match registered.iter().find(|stored| stored.is_same(one)) {
                Some(stored) => described(stored, one).filter(|_| describes),
                None => {
                    let (spec, mut new) = (&engine.handlers.by_id[&one.handler], one.clone());
                    new.details.mark =
                        Some(terms::mark(spec, &one.event_type, &registered, &id, since));
                    Some(new)
                }
            }
        });
        let changed: Vec<Subscription> = changed.collect();
        Decision {
            concerns_publishers: !changed.is_empty(),
            changed,
        }
    };
    let expected: Vec<Subscription> = decide(known.subscriptions.clone(), "").changed;
    let is_marked = |one: &Subscription| one.details.mark.is_some();
    if expected.iter().any(is_marked) {
        // The pause of a declared backfill commits before the handler's first subscription, so no live event overtakes a
        // past one. If the process dies in between, the next `start` finds the unfinished backfill.
        for spec in
            specs.filter(|spec| known.subscriptions.iter().all(|one| one.handler != spec.id))
        {
            begin_backfill(engine, &spec.id, spec.backfill.unwrap_or(Backfill::None)).await?;
        }
        store.prepare_handlers(&handler_ids(engine)).await?;
        store.change_subscriptions(&mut decide).await?;
        return engine.reload_subscriptions().await.map(drop);
    }
    let noted = async {
        if !expected.is_empty() {
            store.change_subscriptions(&mut decide).await?;
            engine.reload_subscriptions().await?;
        }
        store.renew_subscriptions(&wanted).await
    };
    // These notes must not keep a bus from starting while its database is read-only.
    engine.observers.report(Stage::Renew, noted.await);
    Ok(())
}

/// The stored subscription with this program's description of it, if that differs. An origin is never replaced by another.
fn described(stored: &Subscription, own: &Subscription) -> Option<Subscription> {
    let mut new: Subscription = stored.clone();
    new.details.has_key = own.details.has_key;
    new.details.function.clone_from(&own.details.function);
    if own.details.origin.is_none() || stored.details.origin.is_none() {
        new.details.origin.clone_from(&own.details.origin);
    }
    (new != *stored).then_some(new)
}

async fn begin_backfill(engine: &Engine, handler: &HandlerId, backfill: Backfill) -> Result {
    let since: Option<Timestamp> = match backfill {
        Backfill::Last(period) => Some(engine.time.now().before(period)),
        Backfill::All => None,
        Backfill::None => return Ok(()),
    };
    admin(engine)
        .begin_backfill(handler, since, engine.worker_id())
        .await
}

fn handler_ids(engine: &Engine) -> Vec<HandlerId> {
    engine.handlers.by_id.keys().cloned().collect()
}

fn admin(engine: &Engine) -> Admin {
    Admin::new(engine.store.clone(), engine.clock.clone())
}
