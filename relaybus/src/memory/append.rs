//! Appends events. An event is stored once under its id, and records every handler that ever had a delivery of it.
//!
//! If an id belongs to an event of another type, the batch is rejected before any of it is stored or staged. A
//! transaction repeats that check when it commits, because another one may have stored the id meanwhile.

use std::sync::Arc;

use smallvec::SmallVec;

use super::state::{EventRow, Place, State};
use crate::clock::Timestamp;
use crate::envelope::{Envelope, RawPayload};
use crate::event::{EventId, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::{AppendOutcome, ERASED_HEADERS, NewEvent, StoredCopy, lane_of};

/// An event that is ready to be stored.
#[derive(Debug)]
pub(super) struct StagedEvent {
    pub(super) event: Arc<Envelope<RawPayload>>,
    pub(super) handlers: Arc<[HandlerId]>,
    key: Option<OrderingKey>,
    due_at: Timestamp,
    now: Timestamp,
}

impl StagedEvent {
    pub(super) fn new(event: NewEvent, now: Timestamp) -> Self {
        let key = event.order_key().cloned();
        Self {
            event: Arc::new(event.envelope),
            handlers: event.handlers,
            key,
            due_at: event.due_at,
            now,
        }
    }

    /// Whether `outcome` made something that can be claimed at once.
    pub(super) fn is_due(&self, outcome: AppendOutcome) -> bool {
        outcome.deliveries() > 0 && self.due_at <= self.now
    }
}

impl State {
    /// The event that is stored under an id.
    pub(super) fn copy_of(&self, id: &EventId) -> Option<StoredCopy<'_>> {
        let row = self.events.get(self.ids.get(id)?)?;
        Some(StoredCopy::of(&row.event))
    }

    /// Stores an event. If its id is already stored, adds deliveries for the handlers that the stored event accepts.
    /// They get the stored event's position, so they come before every later event.
    pub(super) fn append(&mut self, staged: &StagedEvent) -> AppendOutcome {
        let known = self.ids.get(&staged.event.id).copied();
        let position = known.unwrap_or_else(|| self.insert_event(staged));
        let mut added = 0;
        for handler in staged.handlers.iter() {
            if self.accepts(self.events.get(&position), handler) {
                let queue = self.queue_of(handler);
                self.add_pending(Place { queue, position }, staged.due_at);
                added += 1;
            }
        }
        match known {
            None => AppendOutcome::Stored { deliveries: added },
            Some(_) => AppendOutcome::Known { added },
        }
    }

    fn insert_event(&mut self, staged: &StagedEvent) -> i64 {
        let event = staged.event.clone();
        let key = staged.key.clone();
        let lane = lane_of(key.as_ref().map_or(event.id.as_str(), |key| key.as_str()));
        self.last_position += 1;
        self.ids.insert(event.id.clone(), self.last_position);
        self.newest = self.newest.max(Some(staged.now));
        let row = EventRow {
            event,
            key,
            lane,
            commit: self.last_position,
            stored_at: staged.now,
            due_at: staged.due_at,
            completed_at: None,
            handlers: SmallVec::new(),
            removed: Vec::new(),
            handed_over: Vec::new(),
            deliveries: SmallVec::new(),
        };
        self.events.insert(self.last_position, row);
        self.last_position
    }

    /// Whether an event can get a delivery for `handler`: it never had one and is not erased, or it is not stored yet.
    pub(super) fn accepts(&self, row: Option<&EventRow>, handler: &HandlerId) -> bool {
        let Some(row) = row else { return true };
        let had = |queue| row.handlers.contains(queue);
        !self.names.get(handler).is_some_and(had) && row.event.headers.as_json() != ERASED_HEADERS
    }
}
