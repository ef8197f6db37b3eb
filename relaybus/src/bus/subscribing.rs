//! Registers the durable subscriptions of a bus, keeps them alive, and runs the backfills of its handlers.
//!
//! [`crate::store::subscriptions`] describes the registration protocol, and [`crate::admin::adoption`] the events that a
//! new handler gets from before it.
//!
//! **Invariant:** a subscription becomes ready only when its handler is owed no stored event, or is paused for a backfill.
//! A worker runs its handlers only after `register`, so no later event of a key overtakes one that is owed.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | An unrouted event commits while the worker looks for such events | It looks only after the open transactions have ended. |
//! | The worker dies before the pause, or a second worker starts | The subscription is not ready, so that worker looks too. |
//! | A transaction stays open | The handler is paused without a look, and its backfill covers the time since that transaction began. |
//! | The same, but the handler already runs without a subscription | It is owed nothing. A pause would stop its other workers, and outlast a rollback to 0.11.0. |
//! | The same, but an operator has paused the handler | It may be taking over another id's work, which that backfill would repeat. `start` waits, and fails. |

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::Mutex;

use super::{derived_ids, supervise};
use crate::admin::Admin;
use crate::admin::adoption::{Adoption, Subscriber};
use crate::clock::Timestamp;
use crate::engine::{Engine, HandlerSpec};
use crate::error::{Error, Result};
use crate::escaped::Escaped;
use crate::event::{EventType, TakenType};
use crate::handler_id::HandlerId;
use crate::observe::Stage;
use crate::registry::Backfill;
use crate::reports::{self, HOUR, INTERVAL};
use crate::store::subscriptions::Subscription;
use crate::store::{announce, announce_within};
use crate::task::AbortOnDrop;

/// Allows for the error in the bus's estimate of the store's time.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);
/// How long a registration waits for open transactions before it leaves them to a backfill.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Does the work of [`subscribe`] and [`start`] for a bus that only calls `run_once` or `drain`.
pub(super) struct Manual {
    built_at: Timestamp,
    /// The monotonic time of the last registration.
    registered_at: Mutex<Option<Duration>>,
}

impl Manual {
    /// Returns `None` for a bus that subscribes nothing.
    pub(super) fn of(engine: &Engine) -> Option<Self> {
        is_subscribing(engine).then(|| Self {
            built_at: engine.clock.now(),
            registered_at: Mutex::new(None),
        })
    }

    /// `build` cannot reach the store, so new handlers get the events since then through a backfill.
    pub(super) async fn subscribe(&self, engine: &Engine) -> Result {
        let store = engine.store.subscriptions();
        let mut registered_at = self.registered_at.lock().await;
        match *registered_at {
            Some(at) if engine.clock.monotonic().saturating_sub(at) < INTERVAL => return Ok(()),
            Some(_) => register(engine, None).await?,
            // The caller may hold that transaction until this run returns, so a later run subscribes.
            None if engine.has_published.load(Ordering::Relaxed)
                && !store.open_transactions().await?.is_empty() =>
            {
                return Ok(());
            }
            None => {
                let now: Timestamp = engine.asked_now().await?;
                let age: Duration = engine.clock.now().since(self.built_at);
                let since: Timestamp = now.before(age).before(CLOCK_MARGIN);
                derived_ids::check(engine, &engine.reload_subscriptions().await?.subscriptions)
                    .await?;
                register(engine, Some(since)).await?;
            }
        }

        let handlers: Vec<HandlerId> = engine.handlers.by_id.keys().cloned().collect();
        let admin = admin(engine);
        match admin
            .continue_backfills(&handlers, engine.worker_id())
            .await
        {
            // Usually a transaction is still open. The other handlers can run, and a later run continues the backfills.
            Err(
                error @ Error::Store {
                    retryable: true, ..
                },
            ) => {
                engine.observers.failure(Stage::Backfill, &error);
            }
            continued => continued?,
        }
        *registered_at = Some(engine.clock.monotonic());
        Ok(())
    }
}

/// Subscribes the handlers of a starting bus, whose cache of the subscriptions is fresh.
pub(super) async fn subscribe(engine: &Engine) -> Result {
    if engine.options.dispatcher.enabled || subscribes_at_start(engine) {
        derived_ids::check(engine, &engine.subscribers.known().subscriptions).await?;
    }
    if subscribes_at_start(engine) {
        register(engine, None).await?;
    }
    Ok(())
}

/// Starts the tasks of a bus with durable subscriptions.
pub(super) fn start(engine: &Arc<Engine>) -> Vec<AbortOnDrop> {
    let mut tasks: Vec<AbortOnDrop> = Vec::new();
    if subscribes_at_start(engine) {
        let name = "backfill task";
        tasks.push(supervise::spawn(
            engine,
            name,
            Stage::Backfill,
            run_backfills,
        ));
        if engine.options.dispatcher.enabled {
            let name = "subscription task";
            tasks.push(supervise::spawn(engine, name, Stage::Renew, keep_alive));
        }
    }
    tasks
}

/// Whether the backfill task has work left.
pub(super) async fn is_backfilling(engine: &Engine) -> Result<bool> {
    let handlers = Vec::from_iter(engine.handlers.by_id.keys().cloned());
    Ok(subscribes_at_start(engine) && admin(engine).is_backfilling(&handlers).await?)
}

fn is_subscribing(engine: &Engine) -> bool {
    engine.options.durable_subscriptions != Some(false) && !engine.handlers.by_id.is_empty()
}

/// A bus without a dispatcher may only publish, with a role that cannot subscribe.
pub(super) fn subscribes_at_start(engine: &Engine) -> bool {
    let options = &engine.options;
    is_subscribing(engine)
        && options
            .durable_subscriptions
            .unwrap_or(options.dispatcher.enabled)
}

/// Registers the subscriptions that are missing or not ready, and records that this bus has been seen. New handlers
/// also get the events that were stored since `built_at`.
async fn register(engine: &Engine, built_at: Option<Timestamp>) -> Result {
    let store = engine.store.subscriptions();
    let stored = &engine.reload_subscriptions().await?.subscriptions;
    let find = |wanted: &Subscription| stored.iter().find(|stored| stored.is_same(wanted));
    let wanted = subscriptions_of(engine);
    let unready = wanted
        .iter()
        .filter(|one| find(one).is_none_or(|stored| !stored.is_ready));
    let mut unready = Vec::from_iter(unready.map(|one| one.handler.clone()));
    unready.dedup();
    if unready.is_empty() {
        // This only records the time, which must not keep a bus from starting while its database is read-only.
        if let Err(error) = store.confirm_subscriptions(&wanted).await {
            engine.observers.failure(Stage::Renew, &error);
        }
        return Ok(());
    }
    begin_backfills(engine, stored).await?;
    let adds = wanted.iter().any(|one| find(one).is_none());
    store.add_subscriptions(&wanted).await?;
    let waiting: Vec<HandlerId> = take_effect(engine, unready, adds, built_at).await?;
    let mut ready = subscriptions_of(engine);
    ready.retain(|one| !waiting.contains(&one.handler));
    store.confirm_subscriptions(&ready).await?;
    engine.reload_subscriptions().await.map(drop)
}

/// Makes publishers honour the subscriptions of the `unready` handlers, and begins the backfills that those are owed.
/// Returns the handlers whose subscriptions become ready only through their backfills.
async fn take_effect(
    engine: &Engine,
    mut unready: Vec<HandlerId>,
    adds: bool,
    built_at: Option<Timestamp>,
) -> Result<Vec<HandlerId>> {
    let (store, clock, admin) = (
        engine.store.subscriptions(),
        engine.clock.as_ref(),
        admin(engine),
    );
    let operate = engine.store.admin();
    let covered = admin.awaiting_scan(&unready).await?;
    let mut open = Vec::from_iter(unready.iter().filter(|id| !covered.contains(id)).cloned());
    if open.is_empty() && !adds {
        return Ok(unready);
    }
    let mut blocker = announce_within(store, clock, TRANSACTION_TIMEOUT).await?;
    let (workers, known) = (
        reports::recent_workers(operate).await?,
        engine.subscribers.known(),
    );
    let is_reported = |id: &HandlerId| workers.iter().any(|one| one.handlers.contains_key(id));
    let is_subscribed = |id: &HandlerId| {
        let mut own = known.subscriptions.iter().filter(|one| one.handler == *id);
        own.any(|one| one.is_ready)
    };
    if blocker.is_some() {
        // Another worker may have paused a handler for its backfill and reported it meanwhile, so this is read last.
        let pauses = operate.pauses().await?;
        let covered = admin.awaiting_scan(&unready).await?;
        unready.retain(|id| covered.contains(id) || is_subscribed(id) || !is_reported(id));
        open.retain(|id| unready.contains(id));
        let is_paused = |id: &HandlerId| pauses.iter().any(|pause| pause.target.covers(id, None));
        if open.iter().any(|id| is_paused(id) && !covered.contains(id)) {
            announce(store, clock).await?;
            blocker = None;
        }
    }
    let mut subscribers = Vec::from_iter(open.iter().map(|id| {
        let has_run = is_subscribed(id) || is_reported(id);
        subscriber(engine, id, has_run, built_at)
    }));
    match blocker.filter(|_| !unready.is_empty()) {
        Some(blocker) => {
            tracing::warn!(
                "newly subscribed handlers are paused until {blocker} ends",
                blocker = Escaped(&blocker)
            );
            let now = engine.now().before(CLOCK_MARGIN);
            let since = store.oldest_transaction().await?.map(|age| now.before(age));
            admin
                .await_transactions(&mut subscribers, since, now)
                .await?;
        }
        None => {
            unready.clear();
            subscribers = admin.owed(subscribers).await?;
        }
    }
    for Subscriber {
        handler, adoption, ..
    } in subscribers
    {
        let since = adoption.since();
        admin
            .begin_backfill(&handler, since, Some(adoption), engine.worker_id())
            .await?;
    }
    Ok(unready)
}

/// Only a new handler without a declared backfill adopts events.
fn subscriber(
    engine: &Engine,
    id: &HandlerId,
    has_run: bool,
    built_at: Option<Timestamp>,
) -> Subscriber {
    let spec = &engine.handlers.by_id[id];
    let is_new = !has_run && spec.backfill.is_none();
    let adoption = Adoption {
        unrouted_since: is_new.then(|| engine.now().before(HOUR)),
        // These events may have been received, which a route must not send back.
        all_since: built_at.filter(|_| is_new && !id.is_route()),
        source: engine.options.source.to_string(),
        may_be_received: names_of(spec).any(|name| engine.handles_a_version_of(name)),
        ..Adoption::default()
    };
    Subscriber {
        handler: id.clone(),
        types: names_of(spec).cloned().collect(),
        adoption,
    }
}

/// One subscription for each handler and each name of its event types, including former names.
fn subscriptions_of(engine: &Engine) -> Vec<Subscription> {
    let now = engine.now();
    let specs = engine.handlers.by_id.values();
    let of_specs = specs.flat_map(|spec| {
        names_of(spec).map(|name| Subscription::new(spec.id.clone(), name.clone(), now))
    });
    of_specs.collect()
}

fn names_of(spec: &HandlerSpec) -> impl Iterator<Item = &EventType> {
    spec.types.iter().flat_map(TakenType::names)
}

/// Pauses each new handler that declares a backfill. The pause commits before the handler's first subscription, so no live
/// event overtakes a past one. If the process dies in between, the next `start` finds the unfinished backfill.
async fn begin_backfills(engine: &Engine, stored: &[Subscription]) -> Result {
    for spec in engine.handlers.by_id.values() {
        let since = match spec.backfill {
            Some(Backfill::Last(period)) => Some(engine.now().before(period)),
            Some(Backfill::All) => None,
            None => continue,
        };
        if stored.iter().all(|stored| stored.handler != spec.id) {
            let admin = admin(engine);
            let begun = admin.begin_backfill(&spec.id, since, None, engine.worker_id());
            begun.await?;
        }
    }
    Ok(())
}

/// Reports regularly that the handlers run, and registers them again if a restore has lost their subscriptions.
async fn keep_alive(engine: Arc<Engine>) {
    loop {
        engine.clock.sleep(INTERVAL).await;
        if let Err(error) = register(&engine, None).await {
            engine.observers.failure(Stage::Renew, &error);
        }
    }
}

async fn run_backfills(engine: Arc<Engine>) {
    let handlers: Vec<HandlerId> = engine.handlers.by_id.keys().cloned().collect();
    let admin = admin(&engine);
    loop {
        if let Err(error) = admin
            .continue_backfills(&handlers, engine.worker_id())
            .await
        {
            engine.observers.failure(Stage::Backfill, &error);
        }
        engine.clock.sleep(INTERVAL).await;
    }
}

fn admin(engine: &Engine) -> Admin {
    Admin::new(engine.store.clone(), engine.clock.clone())
}
