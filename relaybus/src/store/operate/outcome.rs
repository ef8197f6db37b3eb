//! What has become of a delivery, and the stored facts that decide it.

use crate::event::OrderingKey;
use crate::store::DeliveryId;

/// What [`RelayBus::wait_for`](crate::RelayBus::wait_for) has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the handler may not have handled the event"]
#[non_exhaustive]
pub enum DeliveryOutcome {
    /// The handler has handled the event, and the writes of a transactional handler are visible. For a route, the broker has
    /// confirmed the event.
    Done,
    /// The delivery is a dead letter. It runs again if an operator requeues it.
    Dead,
    /// The delivery was deleted unhandled, or handed over to another handler.
    Removed,
    /// The delivery is unfinished or does not exist. It does not exist while the event is uncommitted or waits in a timer, while
    /// the handler is catching up, and after a rollback or a purge.
    Pending,
}

/// A delivery to look up, and the ordering key that its event probably has. A wrong key may only make the lookup slower.
pub type Sought = (DeliveryId, Option<OrderingKey>);

/// What one snapshot of a store holds about a delivery. The default describes an event that is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryFacts {
    /// Whether the delivery is a dead letter, or `None` if it is neither dead nor unfinished.
    pub is_dead: Option<bool>,
    /// Whether the handler is among the event's [`handlers`](super::StoredEvent::handlers).
    pub is_listed: bool,
    /// Whether the event records the handler as [`removed`](super::StoredEvent::removed).
    pub is_removed: bool,
    /// Whether the event records the handler as [`handed_over`](super::StoredEvent::handed_over).
    pub is_handed_over: bool,
}

impl DeliveryFacts {
    /// Returns the outcome that these facts prove.
    pub fn outcome(self) -> DeliveryOutcome {
        match self.is_dead {
            Some(true) => DeliveryOutcome::Dead,
            None if self.is_listed && !self.is_removed => DeliveryOutcome::Done,
            None if self.is_removed || self.is_handed_over => DeliveryOutcome::Removed,
            _ => DeliveryOutcome::Pending,
        }
    }
}
