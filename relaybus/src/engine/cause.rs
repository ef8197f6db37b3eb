//! Propagates the correlation id and causation id from the event being handled to the events that its handler
//! publishes, and tells an erasure which handler calls it.
//!
//! The event is kept in a task-local, so the handler does not have to pass anything along, whichever bus it publishes
//! through. Tasks that the handler spawns do not inherit it.

use std::future::Future;
use std::sync::Arc;

use crate::event::{Envelope, HandlerId, OrderingKey};
use crate::store::DeliveryId;

tokio::task_local! {
    static HANDLED: Handled;
}

/// One call of a handler.
pub(crate) struct Handled {
    pub(crate) handler: HandlerId,
    pub(crate) is_transactional: bool,
    /// Whether one of the deliveries is a rerun.
    pub(crate) is_rerun: bool,
    pub(crate) event: Arc<Envelope>,
    /// The other events, if the handler takes a batch. No single event is then the cause of what it publishes.
    pub(crate) others: Option<Box<[Arc<Envelope>]>>,
}

/// Runs a call of a handler.
pub(crate) fn within<F: Future>(handled: Handled, handler: F) -> impl Future<Output = F::Output> {
    HANDLED.scope(handled, handler)
}

/// The deliveries that are being handled and have this key, and whether their handler is transactional.
pub(crate) fn deliveries_with(key: &OrderingKey) -> (Vec<DeliveryId>, bool) {
    let found = HANDLED.try_with(|call| {
        let events = std::iter::once(&call.event).chain(call.others.iter().flatten());
        let own = events.filter(|event| event.key.as_ref() == Some(key));
        let ids = own.map(|event| DeliveryId::new(call.handler.clone(), event.id.clone()));
        (ids.collect(), call.is_transactional)
    });
    found.unwrap_or_default()
}

pub(crate) fn is_rerun() -> bool {
    HANDLED.try_with(|call| call.is_rerun) == Ok(true)
}

fn of_cause(read: impl FnOnce(&Envelope) -> Arc<str>) -> Option<Arc<str>> {
    HANDLED
        .try_with(|call| call.others.is_none().then(|| read(&call.event)))
        .ok()?
}

/// The correlation of the event that is being handled.
pub(crate) fn correlation_id() -> Option<Arc<str>> {
    of_cause(|event| event.correlation_id.clone())
}

/// The id of the event that is being handled.
pub(crate) fn event_id() -> Option<Arc<str>> {
    of_cause(|event| Arc::from(event.id.as_str()))
}
