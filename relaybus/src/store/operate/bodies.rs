//! Bounds the memory of a query that returns many events.
//!
//! An event's *body* is its payload and its headers. A store leaves out each body that is larger than its share of the
//! query's budget, and returns an empty payload in its place. The core reads such an event by itself if it needs the body.

use super::{AdminStore, EventSearch, StoredEvent};
use crate::error::Result;
use crate::event::{Envelope, EventId};

/// The most bytes that the bodies of one query add up to, unless it asks for a single event.
pub(crate) const BYTES_AT_ONCE: usize = 2 << 20;
/// How many events the core asks for at a time.
pub(crate) const EVENTS_AT_ONCE: usize = 100;

/// Returns the size in bytes of the largest body that a query for `limit` events includes. For a larger one, the store
/// returns an empty payload and no headers.
#[must_use]
pub fn largest_body(limit: usize) -> i32 {
    match limit {
        0 | 1 => i32::MAX,
        _ => i32::try_from(BYTES_AT_ONCE / limit).unwrap_or(i32::MAX),
    }
}

pub(crate) fn body_bytes(event: &Envelope) -> usize {
    event.payload.as_str().len() + event.headers.as_json().len()
}

/// Whether the store left the body out. No stored payload is empty, because it is JSON.
pub(crate) fn lacks_body(event: &Envelope) -> bool {
    event.payload.as_str().is_empty()
}

/// Reads one event with its body.
pub(crate) async fn read_one(store: &dyn AdminStore, id: &EventId) -> Result<Option<StoredEvent>> {
    let search = EventSearch::Ids(std::slice::from_ref(id));
    Ok(store.events(search, 1).await?.items.pop())
}

/// Returns the event with its body, or `None` if it has been deleted since it was listed.
pub(crate) async fn with_body(
    store: &dyn AdminStore,
    event: StoredEvent,
) -> Result<Option<StoredEvent>> {
    if lacks_body(&event.envelope) {
        read_one(store, &event.envelope.id).await
    } else {
        Ok(Some(event))
    }
}

/// Passes each stored event among `ids` to `visit` with its body, in any order.
pub(crate) async fn each_event(
    store: &dyn AdminStore,
    ids: &[EventId],
    mut visit: impl FnMut(StoredEvent) + Send,
) -> Result {
    for ids in ids.chunks(EVENTS_AT_ONCE) {
        for event in store.events(EventSearch::Ids(ids), ids.len()).await?.items {
            with_body(store, event).await?.map(&mut visit);
        }
    }
    Ok(())
}
