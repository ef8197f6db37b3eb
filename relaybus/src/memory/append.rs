//! Appends events. An event is stored once under its id, and records every handler that ever had a delivery of it.
//!
//! If an id belongs to an event of another type, the batch is rejected before any of it is stored or staged. A
//! transaction repeats that check when it commits, because another one may have stored the id meanwhile.

use std::sync::Arc;

use smallvec::SmallVec;

use super::state::{EventRow, Place, State};
use crate::clock::Timestamp;
use crate::event::{EventId, HandlerId};
use crate::store::{AppendOutcome, ERASED_HEADERS, NewEvent, StoredCopy, lane_of};

impl State {
    /// The event that is stored under an id.
    pub(super) fn copy_of(&self, id: &EventId) -> Option<StoredCopy<'_>> {
        let row = self.events.get(self.ids.get(id)?)?;
        Some(StoredCopy::of(&row.event))
    }

    /// Stores an event. If its id is already stored, adds deliveries for the handlers that the stored event accepts.
    /// They get the stored event's position, so they come before every later event.
    ///
    /// Also returns whether it added a delivery that can be claimed at once.
    pub(super) fn append(&mut self, event: NewEvent, now: Timestamp) -> (AppendOutcome, bool) {
        let known = self.ids.get(&event.envelope.id).copied();
        let (handlers, due_at) = (event.handlers.clone(), event.due_at);
        let may_add: bool = known.is_none() || event.extends_known;
        let position = known.unwrap_or_else(|| self.insert_event(event, now));
        let mut added = 0;
        for handler in handlers.iter() {
            if may_add && self.accepts(self.events.get(&position), handler) {
                let queue = self.queue_of(handler);
                self.add_pending(Place { queue, position }, due_at);
                added += 1;
            }
        }
        let outcome: AppendOutcome = match known {
            None => AppendOutcome::Stored { deliveries: added },
            Some(_) => AppendOutcome::Known { added },
        };
        (outcome, added > 0 && due_at <= now)
    }

    fn insert_event(&mut self, new: NewEvent, now: Timestamp) -> i64 {
        let key = new.order_key().cloned();
        let event = Arc::new(new.envelope);
        let lane = lane_of(key.as_ref().map_or(event.id.as_str(), |key| key.as_str()));
        self.last_position += 1;
        self.ids.insert(event.id.clone(), self.last_position);
        self.newest = self.newest.max(Some(now));
        let row = EventRow {
            event,
            key,
            lane,
            commit: self.last_position,
            stored_at: now,
            due_at: new.due_at,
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
