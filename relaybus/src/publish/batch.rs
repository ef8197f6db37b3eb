//! A batch of events that are published with one call.

use super::draft::Draft;
use super::request::EventOptions;
use crate::event::Event;

/// An ordered list of events to publish together. The events can have different types.
///
/// ```
/// # use relaybus::{Event, EventBatch};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Event, Serialize, Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// # #[derive(Event, Serialize, Deserialize)] #[event("stock.reserved.v1")] struct StockReserved {}
/// let batch = EventBatch::new().with(OrderPlaced {}).with(StockReserved {});
/// assert_eq!(batch.len(), 2);
/// let same_type: EventBatch = vec![OrderPlaced {}, OrderPlaced {}].into();
/// ```
#[derive(Debug, Default)]
pub struct EventBatch {
    pub(super) drafts: Vec<Draft>,
}

impl EventBatch {
    /// Creates an empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an event and returns the batch, for chaining.
    #[must_use]
    pub fn with<E: Event>(mut self, event: E) -> Self {
        self.push(&event);
        self
    }

    /// Adds an event to the end of the batch.
    pub fn push<E: Event>(&mut self, event: &E) {
        self.drafts.push(Draft::of(event));
    }

    /// Adds an event with its own options, such as an id: `batch.push_with(&scan, EventOptions::new().id(&scan.id))`.
    pub fn push_with<E: Event>(&mut self, event: &E, options: EventOptions) {
        let settings = Some(Box::new(options.settings));
        self.drafts.push(Draft {
            settings,
            ..Draft::of(event)
        });
    }

    /// The number of events in the batch.
    #[must_use]
    pub fn len(&self) -> usize {
        self.drafts.len()
    }

    /// Whether the batch has no events.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.drafts.is_empty()
    }
}

impl<E: Event> FromIterator<E> for EventBatch {
    fn from_iter<I: IntoIterator<Item = E>>(events: I) -> Self {
        Self {
            drafts: events.into_iter().map(|event| Draft::of(&event)).collect(),
        }
    }
}

impl<E: Event> From<Vec<E>> for EventBatch {
    fn from(events: Vec<E>) -> Self {
        events.into_iter().collect()
    }
}

impl<E: Event, const N: usize> From<[E; N]> for EventBatch {
    fn from(events: [E; N]) -> Self {
        events.into_iter().collect()
    }
}
