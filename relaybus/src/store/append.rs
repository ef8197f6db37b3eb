//! The input and the result of `append`.

use std::sync::Arc;

use super::operate::bodies::body_bytes;
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{Envelope, EventId, EventType, HandlerId, OrderingKey, RawPayload};

/// A batch of events to store, together with their deliveries.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AppendBatch {
    /// The events, in the order they were published.
    pub events: Vec<NewEvent>,
    /// The current time according to the publisher.
    pub now: Timestamp,
    /// Whether the store should use its own clock instead of `now`, if it has one.
    ///
    /// If `true`, the store timestamps the events with its own time. It also shifts each due time, so that the event's
    /// delay (`due_at` minus `now`) stays the same. Clock skew on the publisher therefore has no effect.
    pub by_store_clock: bool,
    /// The version of the [durable subscriptions](super::subscriptions) from which the publisher chose the events'
    /// handlers, or `None` to skip the check.
    ///
    /// If the store's current version differs, the store rejects the batch with [`Error::SubscriptionsChanged`] and
    /// the caller's transaction stays usable. A store may skip the check if every event in the batch is a duplicate.
    pub subscriptions_version: Option<i64>,
}

impl AppendBatch {
    /// Creates a batch of events to store. The store records `now` as the time of storing, instead of reading its own
    /// clock.
    #[must_use]
    pub fn new(events: Vec<NewEvent>, now: Timestamp) -> Self {
        Self {
            events,
            now,
            by_store_clock: false,
            subscriptions_version: None,
        }
    }

    /// Checks that no event in the batch is larger than `most` bytes, as measured by [`NewEvent::size`].
    ///
    /// # Errors
    /// `RELAYBUS_EVENT_VALIDATION` for the first event that is too large.
    pub fn refuse_larger(&self, most: usize) -> Result<()> {
        let Some(event) = self.events.iter().find(|event| event.size() > most) else {
            return Ok(());
        };
        Err(event.refused(format!(
            "it has {} bytes, more than the limit of {most}: store large data elsewhere and publish a reference to it",
            event.size()
        )))
    }
}

/// One event to store.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NewEvent {
    /// The event's envelope, with its serialized payload.
    pub envelope: Envelope<RawPayload>,
    /// The handlers that should receive this event. The store creates one delivery for each. If the list is empty, the
    /// event is still stored.
    pub handlers: Arc<[HandlerId]>,
    /// When the event's deliveries become due.
    pub due_at: Timestamp,
    /// Whether the bus has just generated the event's id. If `true`, the store can assume that no stored event has the
    /// same id.
    pub fresh_id: bool,
    /// Whether the event's deliveries are exempt from per-key ordering until they [join](super::Verdict::Join) their key.
    ///
    /// Such deliveries neither wait for other deliveries with the same key nor block them. The envelope still
    /// carries the key.
    pub is_unordered: bool,
    /// Other names of the event type, if it was renamed. If a stored event has the same id and one of these type names,
    /// the store treats the new event as a duplicate instead of reporting an id conflict.
    pub other_names: Vec<EventType>,
    /// The id to store the event under if its own id belongs to a different event, such as one from another source.
    ///
    /// The store rejects the batch with [`Error::EventIdTaken`] if an event is stored under this alias, or if
    /// [`NewEvent::needs_alias`] returns `true` for the event that is stored under the id. The caller's transaction
    /// stays usable. [`AppendBatch::check_ids`] applies both rules.
    pub alias: Option<EventId>,
    /// Whether a stored event with the same id gets deliveries for the handlers that never had one. It is `false` in a rerun,
    /// which must not bring old events to handlers that were added since.
    pub extends_known: bool,
    /// Whether the event came from a broker.
    pub(crate) is_received: bool,
    /// The default source that a route of this service replaces with the source of this received event.
    pub(crate) unnamed_source: Option<&'static str>,
    /// Former names of the event's type, whose subscribers get a delivery too.
    pub(crate) formerly: &'static [EventType],
}

impl NewEvent {
    /// Builds the error with which a store rejects an event that it can never store.
    ///
    /// The error is not retryable. If the event arrived from a broker, its message is dead-lettered at the broker
    /// and does not block other messages.
    #[must_use]
    pub fn refused(&self, reason: impl Into<String>) -> Error {
        Error::EventValidation {
            event_type: self.envelope.event_type.clone(),
            reason: reason.into(),
            source: None,
        }
    }

    /// Creates an event with a caller-supplied id, whose deliveries become due at `due_at`.
    #[must_use]
    pub fn new(
        envelope: Envelope<RawPayload>,
        handlers: Arc<[HandlerId]>,
        due_at: Timestamp,
    ) -> Self {
        Self {
            envelope,
            handlers,
            due_at,
            fresh_id: false,
            is_unordered: false,
            other_names: Vec::new(),
            alias: None,
            extends_known: true,
            is_received: false,
            unnamed_source: None,
            formerly: &[],
        }
    }

    /// Returns the combined size of the payload and the headers, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        body_bytes(&self.envelope)
    }

    /// Returns the key that orders the event's deliveries, or `None` if the event has no key or is unordered.
    #[must_use]
    pub fn order_key(&self) -> Option<&OrderingKey> {
        self.envelope.key.as_ref().filter(|_| !self.is_unordered)
    }

    /// Decides whether this event conflicts with a stored event that has the same id. `stored` is the type of the
    /// stored event.
    ///
    /// Returns the conflict error if the types differ, or `None` if this event is a duplicate of the stored one.
    #[must_use]
    pub fn conflict_with(&self, stored: &EventType) -> Option<Error> {
        let refused = &self.envelope.event_type;
        (refused != stored && !self.other_names.contains(stored)).then(|| Error::EventIdConflict {
            id: self.envelope.id.clone(),
            stored: stored.clone(),
            refused: refused.clone(),
        })
    }
}

/// The result of appending a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Appended {
    /// One outcome per event, in the order of the batch.
    pub outcomes: Vec<AppendOutcome>,
}

/// The result of appending one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOutcome {
    /// The event was new and has been stored.
    Stored {
        /// The number of deliveries created.
        deliveries: usize,
    },
    /// An event with this id was already stored. Deliveries were added only for handlers that never had a delivery
    /// of this event, and only if its payload has not been erased.
    #[doc(alias = "duplicate", alias = "deduplicated")]
    Known {
        /// The number of deliveries added.
        added: usize,
    },
}

impl AppendOutcome {
    /// Returns the number of deliveries that the append created for this event.
    #[must_use]
    pub fn deliveries(self) -> usize {
        match self {
            Self::Stored { deliveries } => deliveries,
            Self::Known { added } => added,
        }
    }
}
