//! The handler option that decides whether a dead letter blocks its ordering key.

/// What happens to an ordering key when one of its deliveries is dead-lettered.
///
/// ```
/// # use relaybus::{Event, OnDead, Route};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// let route = Route::to("kafka", "orders").event::<OrderPlaced>().on_dead(OnDead::Park);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnDead {
    /// The later events of the key are handled without the dead letter. This is the default.
    #[default]
    Release,
    /// The dead letter blocks the later events of its handler and key, including events that are published afterwards,
    /// until an operator requeues or discards it. Retention never deletes it. Other keys, other handlers and events
    /// without a key are not affected.
    #[doc(alias("block", "head-of-line blocking"))]
    Park,
}
