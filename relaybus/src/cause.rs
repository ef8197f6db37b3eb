//! Propagates the correlation id and causation id from the event being handled to the events that its handler
//! publishes.
//!
//! The event is kept in a task-local, so the handler does not have to pass anything along, whichever bus it publishes
//! through. Tasks that the handler spawns do not inherit it.

use std::future::Future;
use std::sync::Arc;

use crate::envelope::Envelope;

tokio::task_local! {
    static HANDLED: Arc<Envelope>;
}

/// Runs the handler of `event`.
pub(crate) fn within<F: Future>(
    event: &Arc<Envelope>,
    handler: F,
) -> impl Future<Output = F::Output> {
    HANDLED.scope(event.clone(), handler)
}

/// The correlation of the event that is being handled.
pub(crate) fn correlation_id() -> Option<Arc<str>> {
    HANDLED.try_with(|event| event.correlation_id.clone()).ok()
}

/// The id of the event that is being handled.
pub(crate) fn event_id() -> Option<Arc<str>> {
    HANDLED.try_with(|event| Arc::from(event.id.as_str())).ok()
}
