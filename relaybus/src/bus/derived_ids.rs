//! Rejects a handler whose id has probably changed by accident.
//!
//! A *derived* id comes from the Rust code: the path of a function without `id`, or the name of a type or catalog whose
//! handlers have no `prefix`. Moving or renaming that code changes the id. The old id's deliveries would then never run, and
//! during a rolling deployment both ids would handle every event.
//!
//! The store does not record how an id came about. A path shows its crate, and workers report the crate of a prefix.

use std::collections::BTreeSet;

use crate::clock::Timestamp;
use crate::engine::{Engine, HandlerSpec, is_left_out};
use crate::error::{Error, Result};
use crate::event::EventType;
use crate::handler_id::HandlerId;
use crate::reports::{self, WorkerReport};
use crate::store::DEFAULT_PAGE;
use crate::store::operate::{AdminStore, Counting, DeadRange, Listing};
use crate::store::subscriptions::Subscription;

pub(super) async fn check(engine: &Engine, subscriptions: &[Subscription]) -> Result {
    let is_subscribed = |id: &HandlerId| subscriptions.iter().any(|one| one.handler == *id);
    let specs = engine.handlers.by_id.values();
    let doubtful = Vec::from_iter(specs.filter(|spec| {
        spec.derived_in.is_some() && (!is_path(&spec.id) || !is_subscribed(&spec.id))
    }));
    if doubtful.is_empty() {
        return Ok(());
    }
    let store = engine.store.admin();
    let workers = reports::recent_workers(store).await?;
    let queues = store.queues(Counting::Bounded, engine.now()).await?;
    let subscribed = subscriptions.iter().map(|one| &one.handler);
    let stored = BTreeSet::from_iter(subscribed.chain(queues.iter().map(|queue| &queue.handler)));
    for spec in doubtful {
        if let Some(other) =
            reported_crate(&workers, &spec.id).filter(|name| Some(*name) != spec.derived_in)
        {
            return Err(shared_prefix(spec, other));
        }
        if stored.contains(&spec.id)
            || workers
                .iter()
                .any(|one| one.handlers.contains_key(&spec.id))
        {
            continue;
        }
        for &old in &stored {
            let derived_in = match old.as_str().split_once("::") {
                Some((name, _)) => Some(name),
                None => reported_crate(&workers, old),
            };
            let is_missing = !engine.handlers.by_id.contains_key(old)
                && !is_left_out(&engine.options.left_out, old.as_str());
            if is_missing && derived_in == spec.derived_in && is_path(old) == is_path(&spec.id) {
                let types = types_of(store, old, subscriptions).await?;
                if let Some(shared) = types.iter().find(|name| spec.types.has(name)) {
                    return Err(moved(&spec.id, old, shared));
                }
            }
        }
    }
    Ok(())
}

fn is_path(id: &HandlerId) -> bool {
    id.as_str().contains("::")
}

fn prefix_of(id: &HandlerId) -> &str {
    id.as_str().rsplit_once('.').unwrap_or_default().0
}

/// The crate in which the id was derived, according to the worker that started with it last.
fn reported_crate<'a>(workers: &'a [WorkerReport], id: &HandlerId) -> Option<&'a str> {
    let reports = workers
        .iter()
        .filter_map(|worker| Some((worker.started_at, worker.handlers.get(id)?)));
    reports
        .max_by_key(|(started_at, _)| *started_at)?
        .1
        .derived_in
        .as_deref()
}

/// The event types of a handler's subscriptions, or else of a sample of its deliveries.
async fn types_of(
    store: &dyn AdminStore,
    handler: &HandlerId,
    subscriptions: &[Subscription],
) -> Result<Vec<EventType>> {
    let own = subscriptions.iter().filter(|one| one.handler == *handler);
    let mut types = Vec::from_iter(own.map(|one| one.event_type.clone()));
    if types.is_empty() {
        let dead = DeadRange {
            handler: handler.clone(),
            error_id: None,
            died: Timestamp::EPOCH..=Timestamp::MAX,
        };
        for listing in [
            Listing::Unfinished(handler.clone()),
            Listing::DeadInOrder(dead),
        ] {
            let page = store.page(&listing, None, DEFAULT_PAGE).await?;
            types.extend(page.items.into_iter().map(|delivery| delivery.event_type));
        }
    }
    Ok(types)
}

fn moved(new: &HandlerId, old: &HandlerId, event_type: &EventType) -> Error {
    let setting = |id: &HandlerId| match is_path(id) {
        true => format!("`id = \"{id}\"`"),
        false => format!("`prefix = \"{}\"`", prefix_of(id)),
    };
    Error::configuration(format!(
        "handler `{new}` is new, and the store expects `{old}` to handle `{event_type}`: if you moved or renamed it, set {} so that it keeps its events, and if it is a separate handler, set {}, or run `relaybus unsubscribe {old}` if you removed the old one",
        setting(old),
        setting(new)
    ))
}

fn shared_prefix(spec: &HandlerSpec, other: &str) -> Error {
    Error::configuration(format!(
        "handler `{}` has no `prefix`, and the crate `{other}` has used the same id, so each would get only some events: if you moved the handler from there, set `prefix = \"{}\"`, and otherwise set another prefix",
        spec.id,
        prefix_of(&spec.id)
    ))
}
