//! Startup logging: the registered handlers, and warnings about likely configuration mistakes.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::Engine;
use crate::event::{EventType, HandlerId, TakenType};
use crate::store::operate::Counting;
use crate::text::Escaped;

pub(super) fn log_start(engine: &Engine) {
    let specs = &engine.handlers.by_id;
    let routes = specs.values().filter(|spec| spec.kind.is_route()).count();
    tracing::info!(
        service = %Escaped(&engine.options.source),
        worker = engine.worker_id.get().map(Escaped).map(tracing::field::display),
        store = %Escaped(&engine.store.backend().name()),
        handlers = specs.len() - routes,
        routes,
        "bus started"
    );
}

/// Tells the policies that are in force: what a handler gets is put together from the
/// bus's and its own.
pub(super) fn log_handlers(engine: &Engine) {
    for handler in engine.handlers.list() {
        tracing::debug!(
            handler = %Escaped(&handler.id),
            event_type = %Escaped(&handler.event_type),
            transactional = handler.transactional,
            attempts = ?handler.retry.attempts,
            initial_delay = ?handler.retry.initial_delay,
            max_delay = ?handler.retry.max_delay,
            timeout = ?handler.timeout,
            concurrency = ?handler.concurrency,
            "handler registered"
        );
    }
}

/// The bus was told to discover its handlers, and found none.
pub(super) fn warn_about_none_found(engine: &Engine) {
    if engine.handlers.by_id.is_empty() {
        tracing::warn!(
            "`discover_handlers` found no handlers: Rust does not link a crate that the code never refers to, so add `use the_crate as _;` for each crate that defines handlers"
        );
    }
}

/// This is not an error, because two Rust types can be views of one event.
pub(super) fn warn_about_copied_type_names(engine: &Engine) {
    let mut claims: BTreeMap<&EventType, BTreeSet<&str>> = BTreeMap::new();
    for taken in engine
        .handlers
        .by_id
        .values()
        .flat_map(|spec| spec.types.iter())
    {
        claims
            .entry(&taken.name)
            .or_default()
            .extend(taken.rust_name.short());
    }
    for (event_type, rust_types) in claims.into_iter().filter(|(_, names)| names.len() > 1) {
        tracing::warn!(
            event_type = %Escaped(&event_type),
            ?rust_types,
            "several Rust types declare one event type, so publishing any of them runs the handlers of all: \
             if they are different events, give each its own name in `#[event(..)]`"
        );
    }
}

/// This is not an error, because one event type can be split into two.
pub(super) fn warn_about_copied_former_names(engine: &Engine) {
    let mut successors: BTreeMap<&EventType, BTreeSet<&str>> = BTreeMap::new();
    let specs = engine.handlers.by_id.values();
    for taken in specs.flat_map(|spec| spec.types.iter()) {
        for former in taken.formerly {
            successors
                .entry(former)
                .or_default()
                .insert(taken.name.as_str());
        }
    }
    for (former_name, event_types) in successors.into_iter().filter(|(_, names)| names.len() > 1) {
        tracing::warn!(
            former_name = %Escaped(&former_name),
            ?event_types,
            "several event types have the same former name, so an event with that name runs the handlers of all: \
             if the attribute was copied, remove `formerly` from the other types"
        );
    }
}

/// Deliveries of handlers that this process does not have are left alone for a process that has
/// them. When nobody has, an operator must hear of it.
pub(super) async fn warn_about_unknown_handlers(engine: &Engine) {
    let known = engine.subscribers.known();
    let is_subscribed = |id: &HandlerId| known.subscriptions.iter().any(|one| one.handler == *id);
    // Counting is bounded, so that a large backlog does not delay the start. A role that only publishes cannot count.
    let queues = (engine.store.admin()).queues(Counting::Bounded, engine.time.now());
    let backlogs: BTreeMap<HandlerId, u64> = (queues.await.into_iter().flatten())
        .map(|queue| (queue.handler, (queue.waiting + queue.later).number()))
        .filter(|(_, unfinished)| *unfinished > 0)
        .collect();
    let subscribed = known.subscriptions.iter().map(|one| &one.handler);
    for id in BTreeSet::from_iter(backlogs.keys().chain(subscribed)) {
        warn_about_former_route(engine, id);
    }
    for (handler, unfinished) in backlogs {
        if !engine.handlers.by_id.contains_key(&handler) && !is_subscribed(&handler) {
            tracing::warn!(
                handler = %Escaped(&handler),
                deliveries = unfinished,
                perhaps_now = earlier_id_of(&handler, engine.handlers.by_id.keys()).map(HandlerId::as_str),
                "the store has deliveries for a handler that is not registered in this process: they stay pending until a process with that handler runs"
            );
        }
    }
}

/// Logs the database's problems that `status` would show, such as a missing index that `setup` would have built.
pub(super) async fn warn_about_the_database(engine: &Engine) {
    let store = engine.store.admin();
    // A check that fails must not prevent the start.
    let problems = store.database_problems(engine.time.now()).await;
    for problem in problems.unwrap_or_default() {
        tracing::warn!(
            "{}. {}",
            Escaped(&problem.headline),
            Escaped(&problem.detail)
        );
    }
}

fn warn_about_former_route(engine: &Engine, old: &HandlerId) {
    let own = &engine.handlers.by_id;
    if !old.is_route() || own.contains_key(old) {
        return;
    }
    for (new, spec) in own {
        let names = spec.types.iter().flat_map(TakenType::names);
        if old.is_former_route_of(new, names.map(EventType::as_str)) {
            tracing::warn!(
                former_route = %Escaped(&old),
                route = %Escaped(&new),
                "renaming an event type has changed its route's destination, so this bus does not send the former route's deliveries: \
                 when the last old worker has stopped, run `relaybus hand-over {old} {new}`",
                old = Escaped(&old),
                new = Escaped(&new)
            );
        }
    }
}

/// The handler that may have had this id before: one with the same last part, as after a move
/// to another module.
fn earlier_id_of<'a>(
    unknown: &HandlerId,
    known: impl IntoIterator<Item = &'a HandlerId>,
) -> Option<&'a HandlerId> {
    let last = |id: &HandlerId| {
        id.as_str()
            .rsplit(['.', ':'])
            .next()
            .map(str::to_ascii_lowercase)
    };
    known.into_iter().find(|id| last(id) == last(unknown))
}
