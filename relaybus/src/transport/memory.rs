//! Not public API. What the receiver's store remembers for a transport whose broker can lose a group's position.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{Envelope, EventId};
use crate::store::NewEvent;

/// The positions that transports record in the inbox's store, and lookups of received events.
pub trait InboxMemory: Send + Sync {
    /// Returns the positions that were saved under `scope`, in any order.
    fn positions<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Vec<Value>>>;

    /// Saves or replaces at least one position, each under its own name, in one round trip. A crash of the database can undo
    /// this write, but never keeps it without the events that were stored before it.
    fn save_positions<'a>(
        &'a self,
        scope: &'a str,
        positions: Vec<(String, Value)>,
    ) -> BoxFuture<'a, Result<()>>;

    /// Looks up events, each with the time at which the broker got it, and returns one result per event.
    fn look_up(&self, events: Vec<(Envelope, Timestamp)>) -> BoxFuture<'_, Result<Vec<Presence>>>;

    /// The time up to which retention may have deleted received events.
    fn horizon(&self) -> BoxFuture<'_, Result<Option<Timestamp>>>;

    /// Returns the index of the first witness that the inbox lacks, although retention cannot have deleted it. If the inbox has
    /// them all, and they are few, this takes one indexed read.
    fn first_lost<'a>(&'a self, witnesses: &'a [Witness]) -> BoxFuture<'a, Result<Option<usize>>>;

    /// Whether the store outlives its process.
    fn is_durable(&self) -> bool;
}

/// Identifies an event that the inbox has stored, without its payload.
#[derive(Clone, Debug)]
pub struct Witness {
    /// The event's id, and then its alias.
    pub ids: Vec<EventId>,
    pub(crate) source: Arc<str>,
    /// When the event was stored.
    pub stored_at: Timestamp,
}

impl Witness {
    /// Describes a received event.
    #[must_use]
    pub fn new(event: &Envelope, stored_at: Timestamp) -> Self {
        let mut new: NewEvent = NewEvent::new(event.clone(), Arc::default(), stored_at);
        new.allow_alias();
        Self {
            ids: [new.envelope.id].into_iter().chain(new.alias).collect(),
            source: new.envelope.source,
            stored_at,
        }
    }

    pub(crate) fn is(&self, stored: &Envelope) -> bool {
        match self.ids.iter().position(|id| *id == stored.id) {
            Some(0) => self.source == stored.source,
            alias => alias.is_some(),
        }
    }
}

/// Whether the inbox has an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The inbox has the event.
    Stored,
    /// The inbox would still have the event if it had received it.
    Missing,
    /// Retention may have deleted the event.
    Expired,
    /// The inbox would not store the event.
    Ignored,
}
