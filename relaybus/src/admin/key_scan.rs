//! Pages through the events of one ordering key.
//!
//! No store has an index of events by key, because every publish would pay for it. A store examines a *window* of
//! [`KEY_WINDOW`] events per call on its server, and returns the ids that match.

use super::handle::Admin;
use crate::error::Result;
use crate::event::{EventId, OrderingKey};
use crate::store::operate::bodies::EVENTS_AT_ONCE;
use crate::store::operate::{Delivery, EventSearch, KEY_WINDOW, StoredEvent, invalid_cursor};
use crate::store::{DeliveryId, stable_hash};

/// Some events of a key.
pub(super) struct KeyPage {
    /// The events, without large bodies.
    pub(super) events: Vec<StoredEvent>,
    /// The number of stored events that the scan has left behind with this page. The last window does not count.
    pub(super) scanned: u64,
    /// The hash of the last id if its window has more, a dot, and the store's cursor of the window.
    pub(super) next: Option<String>,
}

impl Admin {
    pub(super) async fn key_page(&self, key: &OrderingKey, after: Option<&str>) -> Result<KeyPage> {
        let cursor: &str = after.unwrap_or(".");
        let (last, window) = cursor
            .split_once('.')
            .ok_or_else(|| invalid_cursor(cursor))?;
        let store = self.store();
        let found = store
            .ids_of_key(key, Some(window).filter(|text| !text.is_empty()))
            .await?;
        let hash = |id: &EventId| format!("{:x}", stable_hash(id.as_str()));
        // If that event has been purged, the window is repeated.
        let first: usize = found
            .items
            .iter()
            .position(|id| hash(id) == last)
            .map_or(0, |place| place + 1);
        let (ids, rest) =
            found.items[first..].split_at(EVENTS_AT_ONCE.min(found.items.len() - first));
        let mut events: Vec<StoredEvent> = Vec::new();
        if !ids.is_empty() {
            events = store
                .events(EventSearch::Ids(ids), EVENTS_AT_ONCE)
                .await?
                .items;
            events.sort_by_cached_key(|event| ids.iter().position(|id| *id == event.envelope.id));
        }
        let (scanned, next) = match (ids.last().filter(|_| !rest.is_empty()), found.next) {
            (Some(last), _) => (0, Some(format!("{}.{window}", hash(last)))),
            (None, Some(next)) => (KEY_WINDOW as u64, Some(format!(".{next}"))),
            (None, None) => (0, None),
        };
        Ok(KeyPage {
            events,
            scanned,
            next,
        })
    }

    /// The unfinished and dead deliveries of these events, without redaction.
    pub(super) async fn deliveries_of(&self, events: &[StoredEvent]) -> Result<Vec<Delivery>> {
        let of_event = |event: &StoredEvent| {
            let id = |handler| DeliveryId::new(handler, event.envelope.id.clone());
            Vec::from_iter(event.handlers.iter().cloned().map(id))
        };
        let ids: Vec<DeliveryId> = events.iter().flat_map(of_event).collect();
        let mut found: Vec<Delivery> = Vec::new();
        for ids in ids.chunks(super::selection::BATCH) {
            found.extend(self.store().locate_deliveries(ids).await?);
        }
        // An event's deliveries can lie in two chunks, and a store may return all of them for each.
        found.sort_by(|a, b| a.id.cmp(&b.id));
        found.dedup_by(|a, b| a.id == b.id);
        Ok(found)
    }
}
