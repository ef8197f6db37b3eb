//! Searches by event id or id prefix, ordering key, handler, trace id, or text.

use std::time::Duration;

use serde::Serialize;

use super::deliveries::{Deliveries, EVENTS_AT_ONCE, EventView};
use super::handle::Admin;
use super::workers::Worker;
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{EventId, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::DeliveryId;
use crate::store::operate::{Delivery, EventSearch, StoredEvent};

/// How long one search spends scanning events.
const BUDGET: Duration = Duration::from_millis(500);
/// A search stops after this many results of each type.
const ENOUGH: usize = 20;
/// The minimum length of an id prefix. Shorter prefixes match too many ids.
const SHORTEST_PREFIX: usize = 8;

/// The results of [`Admin::find`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Found {
    /// The handlers whose id contains the search text.
    pub handlers: Vec<HandlerId>,
    /// The unfinished deliveries whose ordering key equals the search text. If there are many, only the first few are
    /// included.
    pub deliveries: Vec<Delivery>,
    /// The events that match the search text. The search first looks for event ids that equal or start with the text.
    /// If no id matches, it looks for events whose ordering key, type, trace id, correlation id or causation id equals
    /// the text. Events whose payload or headers contain the text then match too.
    pub events: Vec<EventView>,
    /// The number of events that the search scanned for the text.
    pub searched: u64,
    /// How far back the search went: the time at which the oldest event that it scanned was stored.
    pub searched_back_to: Option<Timestamp>,
    /// The cursor for continuing the search, or `None` if there is nothing left to scan.
    pub next: Option<String>,
}

impl Admin {
    /// Searches handlers, deliveries and events for `text`.
    ///
    /// The search starts with indexed lookups, such as by event id. If no event id matches, it then scans events from
    /// newest to oldest for up to half a second. To continue the scan, pass the [`Found::next`] of the previous call as
    /// `after`. Redacted fields, and data above the caller's access level, are not searched.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias = "search")]
    pub async fn find(&self, text: &str, after: Option<&str>) -> Result<Found> {
        let mut found = Found::default();
        if text.is_empty() || text.contains('\0') {
            return Ok(found);
        }
        if after.is_none() {
            self.look_up(text, &mut found).await?;
            if !found.events.is_empty() {
                return Ok(found);
            }
        }
        let deadline = self.clock.monotonic() + BUDGET;
        found.next = after.map(str::to_owned);
        loop {
            let search = EventSearch::Newest(found.next.as_deref());
            let page = self.store()?.events(search, EVENTS_AT_ONCE).await?;
            found.events.extend(
                page.items
                    .iter()
                    .filter_map(|event| self.matching(event, text)),
            );
            found.searched += page.items.len() as u64;
            found.searched_back_to = page
                .items
                .last()
                .map(|event| event.stored_at)
                .or(found.searched_back_to);
            found.next = page.next;
            if found.next.is_none()
                || found.events.len() >= ENOUGH
                || self.clock.monotonic() >= deadline
            {
                return Ok(found);
            }
        }
    }

    async fn look_up(&self, text: &str, found: &mut Found) -> Result {
        let workers = self.workers().await?;
        found.handlers = self.handlers_with_deliveries().await?;
        found
            .handlers
            .extend(workers.iter().flat_map(Worker::handlers).cloned());
        let subscriptions = self.subscriptions().await?.into_iter();
        found.handlers.extend(subscriptions.map(|one| one.handler));
        found
            .handlers
            .retain(|handler| handler.as_str().contains(text));
        found.handlers.sort();
        found.handlers.dedup();
        if let Ok(key) = OrderingKey::new(text) {
            let query = Deliveries {
                key: Some(key),
                ..Deliveries::default()
            };
            found.deliveries = self.deliveries(&query, ENOUGH).await?.items;
        }
        let mut events = self.named(text).await?;
        if let (true, Some((_, event))) = (events.is_empty(), text.split_once('#')) {
            events = self.named(event).await?;
        }
        found.events = events.iter().map(|event| self.view_of(event)).collect();
        Ok(())
    }

    /// Returns the events with this id, including those from other sources that are stored under an alias. If there are
    /// none, returns the events whose id starts with it.
    async fn named(&self, text: &str) -> Result<Vec<StoredEvent>> {
        let (store, Ok(id)) = (self.store()?, EventId::new(text)) else {
            return Ok(Vec::new());
        };
        let mut exact = store.events(EventSearch::Ids(&[id]), 1).await?.items;
        if !exact.is_empty() {
            let aliases = format!("{text}@");
            exact.extend(
                store
                    .events(EventSearch::Prefix(&aliases), ENOUGH)
                    .await?
                    .items,
            );
        }
        if !exact.is_empty() || text.len() < SHORTEST_PREFIX {
            return Ok(exact);
        }
        Ok(store.events(EventSearch::Prefix(text), ENOUGH).await?.items)
    }

    fn matching(&self, stored: &StoredEvent, text: &str) -> Option<EventView> {
        let event = &stored.envelope;
        let is_named = event.key.as_ref().is_some_and(|key| key == text)
            || event.event_type == text
            || *event.correlation_id == *text
            || event.causation_id.as_deref() == Some(text);
        let quoted = serde_json::Value::from(text).to_string();
        let has_it =
            |json: &str| json.contains(text) || json.contains(&quoted[1..quoted.len() - 1]);
        if !is_named && !has_it(event.payload.as_str()) && !has_it(event.headers.as_json()) {
            return None;
        }
        let view = self.view_of(stored);
        let is_seen = view
            .payload
            .iter()
            .chain(view.headers.values())
            .any(|shown| has_it(shown));
        (is_named || is_seen || view.trace_id.as_deref() == Some(text)).then_some(view)
    }

    /// Parses a delivery id of the form `<handler>#<event id>`. If the event id is a UUID, you may shorten it to a
    /// prefix of at least eight characters. This method then looks up the full id in the store.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if `text` has a different form or matches several events; the message
    /// lists the matching ids. Returns the store's error if the query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn resolve(&self, text: &str) -> Result<DeliveryId> {
        let id: DeliveryId = text.parse()?;
        let mut events = self.named(id.event_id().as_str()).await?;
        let are_all = events.len() < ENOUGH;
        // `invoice-12` is an id of its own, and no short form of `invoice-123`.
        events.retain(|event| event.envelope.id == *id.event_id() || is_uuid(&event.envelope.id));
        let is_addressed = |event: &StoredEvent| event.handlers.contains(id.handler());
        if are_all && events.iter().any(is_addressed) {
            events.retain(is_addressed);
        }
        match events.as_slice() {
            [] => Ok(id),
            [event] => Ok(DeliveryId::new(
                id.handler().clone(),
                event.envelope.id.clone(),
            )),
            several => {
                let ids: Vec<_> = several
                    .iter()
                    .map(|event| event.envelope.id.as_str())
                    .collect();
                Err(Error::configuration(format!(
                    "`{}` matches the ids of several events: use a longer prefix or one of `{}`",
                    id.event_id(),
                    ids.join("`, `")
                )))
            }
        }
    }
}

fn is_uuid(id: &EventId) -> bool {
    id.as_str().split('-').map(str::len).eq([8, 4, 4, 4, 12])
}
