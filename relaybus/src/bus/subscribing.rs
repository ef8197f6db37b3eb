//! Registers the durable subscriptions of a bus, keeps them alive, and runs the backfills of its handlers.
//!
//! [`crate::store::subscriptions`] describes the registration protocol.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::Mutex;

use super::supervise;
use crate::admin::Admin;
use crate::clock::Timestamp;
use crate::engine::{Engine, Kind};
use crate::error::{Error, Result};
use crate::escaped::Escaped;
use crate::event::TakenType;
use crate::handler_id::HandlerId;
use crate::observe::Stage;
use crate::registry::Backfill;
use crate::reports::INTERVAL;
use crate::store::subscriptions::{Subscription, SubscriptionStore};
use crate::store::{EventStore, announce};
use crate::task::AbortOnDrop;

/// Allows for the error in the bus's estimate of the store's time.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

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
        let Some(store) = engine.store.subscription_store() else {
            return Ok(());
        };
        let can_backfill: bool = engine.store.operate().is_some();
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
                subscribe(engine, can_backfill.then_some(since)).await?;
            }
        }
        if can_backfill {
            let handlers: Vec<HandlerId> = engine.handlers.by_id.keys().cloned().collect();
            admin(engine)
                .continue_backfills(&handlers, engine.worker_id())
                .await?;
        }
        *registered_at = Some(engine.clock.monotonic());
        Ok(())
    }
}

/// Subscribes the handlers of a bus, if it has durable subscriptions. New handlers that declare no backfill get the
/// events from `since`, or no past events.
pub(super) async fn subscribe(engine: &Engine, since: Option<Timestamp>) -> Result {
    if !is_subscribing(engine) {
        return Ok(());
    }
    warn_about_default_ids(engine);
    register(engine, since).await
}

/// Starts the tasks of a bus with durable subscriptions.
pub(super) fn start(engine: &Arc<Engine>) -> Vec<AbortOnDrop> {
    let mut tasks: Vec<AbortOnDrop> = Vec::new();
    if is_subscribing(engine) {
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
    let has_task = is_subscribing(engine) && engine.store.operate().is_some();
    Ok(has_task && admin(engine).is_backfilling(&handlers).await?)
}

fn is_subscribing(engine: &Engine) -> bool {
    engine.options.durable_subscriptions && !engine.handlers.by_id.is_empty()
}

fn warn_about_default_ids(engine: &Engine) {
    for spec in engine.handlers.by_id.values() {
        if matches!(spec.kind, Kind::Entry { .. }) && spec.id.as_str().contains("::") {
            tracing::warn!(
                handler = %Escaped(&spec.id),
                "a subscribed handler uses its Rust path as its id, so renaming or moving it would leave the old subscription behind: set `id = \"..\"` in `#[consumer]`"
            );
        }
    }
}

/// Registers the subscriptions that are missing or not ready, and records that this bus has been seen.
async fn register(engine: &Engine, since: Option<Timestamp>) -> Result {
    let store = subscription_store(engine)?;
    let known = engine.reload_subscriptions().await?;
    let wanted = subscriptions_of(engine);
    let is_ready = |wanted: &Subscription| {
        let mut stored = known.subscriptions.iter();
        stored.any(|stored| stored.is_same(wanted) && stored.is_ready)
    };
    if !wanted.iter().all(is_ready) {
        begin_backfills(engine, &known.subscriptions, since).await?;
        store.add_subscriptions(&wanted).await?;
        announce(store, engine.clock.as_ref()).await?;
        engine.reload_subscriptions().await?;
    }
    store.confirm_subscriptions(&subscriptions_of(engine)).await
}

fn subscription_store(engine: &Engine) -> Result<&dyn SubscriptionStore> {
    engine.store.subscription_store().ok_or_else(|| {
        Error::configuration(format!(
            "the {} store does not support durable subscriptions: implement `EventStore::subscription_store` for it, or remove `durable_subscriptions`",
            engine.store.name()
        ))
    })
}

/// One subscription for each handler and each name of its event types, including former names.
fn subscriptions_of(engine: &Engine) -> Vec<Subscription> {
    let now = engine.now();
    let specs = engine.handlers.by_id.values();
    let of_specs = specs.flat_map(|spec| {
        let names = spec.types.iter().flat_map(TakenType::names);
        names.map(|name| Subscription::new(spec.id.clone(), name.clone(), now))
    });
    of_specs.collect()
}

/// Pauses each new handler that has a backfill. The pause commits before the handler's first subscription, so no live
/// event overtakes a past one. If the process dies in between, the next `start` finds the unfinished backfill.
async fn begin_backfills(
    engine: &Engine,
    stored: &[Subscription],
    since: Option<Timestamp>,
) -> Result {
    for spec in engine.handlers.by_id.values() {
        let since = match spec.backfill {
            Some(Backfill::Last(period)) => Some(engine.now().before(period)),
            Some(Backfill::All) => None,
            // A backfill would send received events back to a route's broker.
            None if since.is_some() && !spec.id.is_route() => since,
            None => continue,
        };
        if stored.iter().all(|stored| stored.handler != spec.id) {
            let admin = admin(engine);
            let begun = admin.begin_backfill(&spec.id, since, engine.worker_id());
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
    while engine.store.operate().is_some() {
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
