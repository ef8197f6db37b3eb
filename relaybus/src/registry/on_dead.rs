//! The handler option that decides whether a dead letter blocks its ordering key.

/// What happens to an ordering key when one of its deliveries is dead-lettered.
///
/// ```
/// # use relaybus::{Event, OnDead, Route};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// let route = Route::to("kafka", "orders").event::<OrderPlaced>().on_dead(OnDead::Release);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnDead {
    /// The later events of the key are handled without the dead letter. Choose this if they do not depend on it.
    Release,
    /// The dead letter blocks the later events of its handler and key, including events that are published afterwards,
    /// until an operator requeues or discards it. Retention never deletes it. Other keys, other handlers and events
    /// without a key are not affected. This is the default, except for a handler of [`DeadLettered`](crate::DeadLettered).
    ///
    /// The implicit key of a schedule's ticks is never parked, nor is a key by an event whose type the handler does not take.
    ///
    /// An event without a key parks nothing. That includes a received event whose payload cannot be decoded, unless the
    /// codec maps its key. A hand-over moves the dead letter to the new handler, where it blocks the key. Events that a
    /// backfill adds run despite the dead letter if they are older than it.
    #[default]
    #[doc(alias("block", "head-of-line blocking"))]
    Park,
}
