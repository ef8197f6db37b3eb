//! Pages through the events of one ordering key.
//!
//! No store has an index of events by key, because every publish would pay for it. A store examines a *window* of
//! [`KEY_WINDOW`] events per call on its server, and stops early once it has a page of matches.

use super::deliveries::delivery_ids;
use super::handle::Admin;
use crate::error::Result;
use crate::event::OrderingKey;
use crate::store::DeliveryId;
use crate::store::operate::{Delivery, KEY_MATCHES, KEY_WINDOW, Page, StoredEvent};

/// Some events of a key.
pub(super) struct KeyPage {
    /// The events, without large bodies.
    pub(super) events: Vec<StoredEvent>,
    /// About how many stored events were examined for this page.
    pub(super) scanned: u64,
    pub(super) next: Option<String>,
}

impl Admin {
    pub(super) async fn key_page(&self, key: &OrderingKey, after: Option<&str>) -> Result<KeyPage> {
        let Page { items: ids, next } = self.store().ids_of_key(key, after).await?;
        let mut events: Vec<StoredEvent> = self.stored(&ids, KEY_MATCHES).await?;
        events.sort_by_cached_key(|event| ids.iter().position(|id| *id == event.envelope.id));
        let is_whole: bool = next.is_some() && ids.len() < KEY_MATCHES;
        let scanned: u64 = if is_whole { KEY_WINDOW } else { ids.len() } as u64;
        Ok(KeyPage {
            events,
            scanned,
            next,
        })
    }

    /// The unfinished and dead deliveries of these events, without redaction.
    pub(super) async fn deliveries_of(&self, events: &[StoredEvent]) -> Result<Vec<Delivery>> {
        let of_event = |event: &StoredEvent| delivery_ids(&event.envelope.id, &event.handlers);
        let ids: Vec<DeliveryId> = events.iter().flat_map(of_event).collect();
        self.locate_all(&ids).await
    }

    /// The unfinished and dead deliveries of the events that `ids` name, without redaction.
    pub(super) async fn locate_all(&self, ids: &[DeliveryId]) -> Result<Vec<Delivery>> {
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
