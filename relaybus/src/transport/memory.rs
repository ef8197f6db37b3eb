//! Not public API. What the receiver's store remembers for a transport whose broker can lose a group's position.

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::clock::Timestamp;
use crate::envelope::Envelope;
use crate::error::Result;

/// The positions that transports record in the inbox's store, and lookups of received events.
pub trait InboxMemory: Send + Sync {
    /// Returns the positions that were saved under `scope`, in any order.
    fn positions<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Vec<Value>>>;

    /// Saves or replaces the position called `name`. A crash of the database can undo this write, but never keeps it
    /// without the events that were stored before it.
    fn save_position<'a>(
        &'a self,
        scope: &'a str,
        name: &'a str,
        position: Value,
    ) -> BoxFuture<'a, Result<()>>;

    /// Looks up events, each with the time at which the broker got it, and returns one result per event.
    fn look_up(&self, events: Vec<(Envelope, Timestamp)>) -> BoxFuture<'_, Result<Vec<Presence>>>;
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
