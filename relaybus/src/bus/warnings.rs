//! Startup logging: the registered handlers, and warnings about likely configuration mistakes.

use crate::engine::Engine;
use crate::error::Result;
use crate::handler_id::HandlerId;
use crate::store::operate::Counting;
use crate::store::{Capabilities, EventStore, HandlerBacklog};

/// Tells the policies that are in force: what a handler gets is put together from the
/// bus's and its own.
pub(super) fn log_handlers(engine: &Engine) {
    for handler in engine.handlers.list() {
        tracing::info!(
            handler = %handler.id,
            event_type = %handler.event_type,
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

/// Only a key can be parked. This is not an error, because a publisher can still set a key on each event.
pub(super) fn warn_about_parking_without_keys(engine: &Engine) {
    for spec in engine.handlers.by_id.values() {
        if spec.parks() && spec.types.iter().all(|taken| taken.is_keyless) {
            tracing::warn!(
                handler = %spec.id,
                "a handler sets `on_dead` to `park`, but none of its event types declares an ordering key, and a dead letter without a key blocks nothing: add `key = ..` to `#[event]`, unless every publisher sets a key itself"
            );
        }
    }
}

/// Handlers whose transactions wait for each other hold their slots meanwhile, and everybody else
/// waits for those.
pub(super) fn warn_about_connections(engine: &Engine, capabilities: Capabilities) {
    let Some(most) = capabilities.handler_transactions else {
        return;
    };
    let concurrency = engine.options.dispatcher.concurrency;
    let transactional = engine
        .handlers
        .by_id
        .values()
        .filter(|handler| handler.transactional);
    let slots = |has_own: bool| -> usize {
        let handlers = transactional
            .clone()
            .filter(|handler| handler.global.are_set() == has_own);
        handlers.map(|handler| handler.slots(concurrency)).sum()
    };
    let wanted: usize = slots(false).min(concurrency) + slots(true);
    if engine.options.dispatcher.enabled && wanted > most {
        tracing::warn!(
            handlers = wanted,
            transactions = most,
            "more transactional handlers can run at once than the store's connection pool has connections for, so some will wait and hold \
             their concurrency slots: raise the pool's `max_connections`, or lower the dispatcher's `concurrency`"
        );
    }
}

/// Deliveries of handlers that this process does not have are left alone for a process that has
/// them. When nobody has, an operator must hear of it.
pub(super) async fn warn_about_unknown_handlers(engine: &Engine) -> Result<()> {
    let known = engine.subscribers.known();
    let is_subscribed = |id: &HandlerId| known.subscriptions.iter().any(|one| one.handler == *id);
    for backlog in bounded_backlog(engine).await? {
        if !engine.handlers.by_id.contains_key(&backlog.handler) && !is_subscribed(&backlog.handler)
        {
            tracing::warn!(
                handler = %backlog.handler,
                deliveries = backlog.unfinished,
                perhaps_now = earlier_id_of(&backlog.handler, engine.handlers.by_id.keys()).map(HandlerId::as_str),
                "the store has deliveries for a handler that is not registered in this process: they stay pending until a process with that handler runs"
            );
        }
    }
    Ok(())
}

/// Returns the handlers that have pending deliveries. Counting is bounded, so that a large backlog does not delay the
/// start.
async fn bounded_backlog(engine: &Engine) -> Result<Vec<HandlerBacklog>> {
    let Some(admin) = engine.store.operate() else {
        return engine.store.backlog().await;
    };
    let mut queues = admin.queues(Counting::Bounded, engine.now()).await?;
    queues.sort_unstable_by(|one, other| one.handler.cmp(&other.handler));
    let backlog = queues.into_iter().map(|queue| HandlerBacklog {
        unfinished: (queue.waiting + queue.later).number(),
        handler: queue.handler,
    });
    Ok(backlog.filter(|backlog| backlog.unfinished > 0).collect())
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
