//! The bus's cached copy of the durable subscriptions, combined with its own handlers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use tokio::sync::watch;

use super::Engine;
use super::handlers::Handlers;
use super::takers::{Origin, Takers};
use crate::error::{Error, Result};
use crate::event::{EventType, HandlerId};
use crate::store::Watchers;
use crate::store::subscriptions::{Subscription, Versioned};
use crate::text::Escaped;

/// The cache. It starts empty, with the version 0.
#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    known: RwLock<Arc<Known>>,
    /// Held during a reload, so that concurrent publishers share one.
    reloading: tokio::sync::Mutex<()>,
    reloads_started: AtomicU64,
    /// The subscriptions of the bus's own handlers that were held at the last reload.
    held: watch::Sender<Arc<[Subscription]>>,
}

/// The subscriptions at one version.
#[derive(Debug, Default)]
pub(crate) struct Known {
    /// The number of the reload that read them, or 0 if a publisher read them.
    reload: u64,
    /// False only for the empty cache with which a bus begins.
    pub(crate) is_read: bool,
    pub(crate) version: i64,
    pub(crate) subscriptions: Vec<Subscription>,
    /// The bus's own and the subscribed handlers.
    takers: Takers,
}

impl Engine {
    /// Updates the cache, and returns subscriptions that were read from the store after this call began.
    pub(crate) async fn reload_subscriptions(&self) -> Result<Arc<Known>> {
        let store = self.store.subscriptions();
        let (cache, own) = (&self.subscribers, &self.handlers);
        let started_before = cache.reloads_started.load(Ordering::SeqCst);
        let _reloading = cache.reloading.lock().await;
        let known = cache.known();
        if known.reload > started_before {
            return Ok(known);
        }
        let reload = cache.reloads_started.fetch_add(1, Ordering::SeqCst) + 1;
        // The version comes first: a list that is newer than its version is merely reloaded once more.
        let version = store.version().await?;
        let all: Vec<Subscription> = store.subscriptions().await?;
        // A bus without durable subscriptions ignores marks.
        let holds: bool = self.options.durable_subscriptions != Some(false);
        let is_held =
            |one: &&Subscription| holds && one.is_held() && own.by_id.contains_key(&one.handler);
        let held = all.iter().filter(is_held).cloned().collect();
        cache.hold(held, own, &self.dispatchers);
        Ok(cache.store(reload, (version, all), own))
    }
}

impl Subscribers {
    pub(crate) fn known(&self) -> Arc<Known> {
        let known = self.known.read();
        known.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn held(&self) -> Arc<[Subscription]> {
        self.held.borrow().clone()
    }

    pub(crate) fn is_marked(&self) -> bool {
        has_mark(&self.held.borrow())
    }

    /// Waits until a reload has found that one of the bus's subscriptions has a mark, or that none has.
    pub(crate) async fn until_marked(&self, is_marked: bool) {
        let mut held = self.held.subscribe();
        drop(held.wait_for(|held| has_mark(held) == is_marked).await);
    }

    /// Fails if a handler is held until an operator or its code says whether it needs past events.
    pub(crate) fn require_answers(&self) -> Result {
        self.held()
            .iter()
            .find_map(question)
            .map_or(Ok(()), |text| Err(Error::configuration(text)))
    }

    /// Fails if a handler is held until its catch-up has ended.
    pub(crate) fn require_caught_up(&self) -> Result {
        let held: Arc<[Subscription]> = self.held();
        let marked = |one: &Subscription| Some((one.handler.clone(), one.details.mark.clone()?));
        held.iter().find_map(marked).map_or(Ok(()), |(handler, mark)| {
            let blocker: &str = mark.blocker.as_deref().unwrap_or("an open transaction");
            Err(Error::store_retryable(
                format!("`{handler}` has not run, because its catch-up waits for {blocker}: end that transaction, then try again"),
                "timed out waiting for a transaction",
            ))
        })
    }

    /// Wakes the `dispatchers` if a hold has ended.
    fn hold(&self, held: Arc<[Subscription]>, own: &Handlers, dispatchers: &Watchers) {
        let earlier: Arc<[Subscription]> = self.held.send_replace(held.clone());
        let was_asked = |one: &Subscription| {
            earlier
                .iter()
                .any(|was| was.is_same(one) && was.needs_answer())
        };
        for text in held
            .iter()
            .filter(|one| !was_asked(one) && own.by_id[&one.handler].backfill.is_none())
            .filter_map(question)
        {
            tracing::error!("{}", Escaped(&text));
        }
        if earlier
            .iter()
            .any(|was| !held.iter().any(|one| one.is_same(was)))
        {
            dispatchers.wake();
        }
    }

    /// Caches subscriptions that a publisher has read. They may be older than the cached ones, which costs another reload.
    pub(crate) fn replace(&self, read: Versioned, own: &Handlers) -> Arc<Known> {
        self.store(0, read, own)
    }

    fn store(
        &self,
        reload: u64,
        (version, subscriptions): Versioned,
        own: &Handlers,
    ) -> Arc<Known> {
        let registered = own.by_id.values().flat_map(|spec| spec.taken_names());
        let subscribed = subscriptions
            .iter()
            .map(|one| (&one.event_type, &one.handler));
        let known = Arc::new(Known {
            reload,
            is_read: true,
            version,
            takers: Takers::new(registered.chain(subscribed)),
            subscriptions,
        });
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = known.clone();
        known
    }
}

impl Known {
    /// The handlers that get a delivery of an event of this type.
    pub(crate) fn handlers_of(
        &self,
        own: &Handlers,
        event_type: &EventType,
        origin: Origin,
    ) -> Arc<[HandlerId]> {
        match self.is_read {
            true => self.takers.of(event_type, origin),
            false => own.takers.of(event_type, origin),
        }
    }

    /// The handlers that are subscribed to one of these names. Routes are left out, because a route would send a newer type that
    /// it does not know, and without its wire name.
    pub(crate) fn subscribers_of<'a>(
        &'a self,
        names: &'a [EventType],
    ) -> impl Iterator<Item = &'a HandlerId> {
        let of_name = |name: &'a EventType| {
            self.subscriptions
                .iter()
                .filter(move |one| one.event_type == *name)
        };
        let handlers = names.iter().flat_map(of_name).map(|one| &one.handler);
        handlers.filter(|handler| !handler.is_route())
    }
}

fn has_mark(held: &[Subscription]) -> bool {
    held.iter().any(|one| one.details.mark.is_some())
}

/// What a subscription that needs an answer asks.
fn question(subscription: &Subscription) -> Option<String> {
    let left = subscription
        .details
        .left
        .as_ref()
        .filter(|left| left.needs_answer)?;
    let (handler, event_type) = (&subscription.handler, &subscription.event_type);
    let in_code: &str = match handler.is_route() {
        true => "",
        false => ", or give the handler `backfill = \"all\"`, a period or `backfill = \"none\"`",
    };
    Some(format!(
        "`{handler}` is new and runs nothing yet, because events of type `{event_type}` have had no handler since {}: run `relaybus backfill {handler}` to deliver its past events or `relaybus backfill {handler} --none` to skip them{in_code}",
        left.oldest_at
    ))
}
