//! Searches by event id or id prefix, ordering key, handler, trace id, or text.

use std::time::Duration;

use serde::Serialize;

use super::deliveries::{Deliveries, EventView};
use super::handle::Admin;
use super::names::{is_uuid, nearest, pasted, spellings};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventId, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::operate::bodies::{EVENTS_AT_ONCE, with_body};
use crate::store::operate::{Delivery, EventSearch, StoredEvent};

/// How long one search spends scanning events.
const BUDGET: Duration = Duration::from_millis(500);
/// A search stops after this many results of each type.
pub(super) const ENOUGH: usize = 20;
/// The minimum length of an id prefix. Shorter prefixes match too many ids.
const SHORTEST_PREFIX: usize = 8;
/// A handler id that is at least this similar to the text is taken for a mistyped one.
const VERY_SIMILAR: f64 = 0.7;

/// The results of [`Admin::find`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Found {
    /// The handlers whose id contains the search text, or else one whose id is very similar to it.
    pub handlers: Vec<HandlerId>,
    /// The unfinished deliveries whose ordering key equals the search text. If there are many, only the first few are
    /// included.
    pub deliveries: Vec<Delivery>,
    /// The events that match the search text. The search first looks for event ids that equal or start with the text.
    /// It then looks for events whose ordering key, type, trace id, correlation id or causation id equals the text, or
    /// whose payload or headers contain it. These comparisons ignore case.
    pub events: Vec<EventView>,
    /// The number of events that the search scanned for the text.
    pub searched: u64,
    /// The time at which the oldest event that the search scanned was stored. This is how far back the search went only
    /// if [`is_newest_first`](Self::is_newest_first) is set.
    pub searched_back_to: Option<Timestamp>,
    /// Whether the search scans events from newest to oldest. Otherwise, the events that are left to scan may be newer
    /// than those in the result. It is `false` on PostgreSQL, which scans in descending order of id.
    pub is_newest_first: bool,
    /// The cursor for continuing the search, or `None` if there is nothing left to scan.
    pub next: Option<String>,
    /// When the event was stored whose id the text is. No event that refers to it is older.
    #[serde(skip)]
    named_at: Option<Timestamp>,
    /// When the event was stored that the search scanned last.
    #[serde(skip)]
    reached: Option<Timestamp>,
}

impl Found {
    /// Returns whether it is worth continuing the search without being asked. That is so until it has 20 events, has
    /// scanned all events, or has reached an event that is older than the one whose id the text is.
    #[must_use]
    pub fn should_continue(&self) -> bool {
        self.next.is_some()
            && self.events.len() < ENOUGH
            && self.reached.is_none_or(|at| Some(at) >= self.named_at)
    }

    /// Adds the results of the call that continued this search.
    pub fn append(&mut self, later: Self) {
        self.handlers.extend(later.handlers);
        self.deliveries.extend(later.deliveries);
        self.events.extend(later.events);
        self.searched += later.searched;
        self.searched_back_to = self
            .searched_back_to
            .into_iter()
            .chain(later.searched_back_to)
            .min();
        self.is_newest_first = later.is_newest_first;
        self.reached = later.reached.or(self.reached);
        self.next = later.next;
    }
}

impl Admin {
    /// Calls [`Admin::find`] for as long as [`Found::should_continue`] says, or until `patience` has passed.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn find_within(
        &self,
        text: &str,
        after: Option<&str>,
        patience: Duration,
    ) -> Result<Found> {
        let began: Duration = self.clock.monotonic();
        let mut found: Found = self.find(text, after).await?;
        while found.should_continue() && self.clock.monotonic() - began < patience {
            found.append(self.find(text, found.next.as_deref()).await?);
        }
        Ok(found)
    }

    /// Searches handlers, deliveries and events for `text`.
    ///
    /// The search starts with indexed lookups, such as by event id. It then scans events for up to half a second,
    /// from newest to oldest if the store has that order (see [`Found::is_newest_first`]). To continue the scan, pass the
    /// [`Found::next`] of the previous call as `after`.
    /// Redacted fields, and data above the caller's access level, are not searched.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias = "search")]
    pub async fn find(&self, text: &str, after: Option<&str>) -> Result<Found> {
        let mut found = Found::default();
        if pasted(text).is_empty() || text.contains('\0') {
            return Ok(found);
        }
        let mut by_id: Vec<StoredEvent> = self.named(text).await?;
        if let (true, Some((_, event))) = (by_id.is_empty(), text.split_once('#')) {
            by_id = self.named(event).await?;
        }
        if after.is_none() {
            self.look_up(text, &mut found).await?;
            for event in &by_id {
                let whole = with_body(self.store(), event.clone()).await?;
                found
                    .events
                    .extend(whole.map(|event| self.view_of(&event).without_large_body()));
            }
        }
        // Other events refer to this one by its whole id, however the search spelled it.
        let named: Option<&StoredEvent> = match by_id.as_slice() {
            [only] if is_uuid(&only.envelope.id) || text.contains(only.envelope.id.as_str()) => {
                Some(only)
            }
            _ => None,
        };
        let wanted: String = named
            .map_or(pasted(text), |event| event.envelope.id.as_str())
            .to_lowercase();
        found.named_at = named.map(|event| event.stored_at);
        let is_new =
            |event: &&StoredEvent| by_id.iter().all(|own| own.envelope.id != event.envelope.id);
        let deadline = self.clock.monotonic() + BUDGET;
        found.next = after.map(str::to_owned);
        found.is_newest_first = self.store().lists_newest_first();
        loop {
            let search = EventSearch::Newest(found.next.as_deref());
            let page = self.store().events(search, EVENTS_AT_ONCE).await?;
            for event in page.items.iter().filter(is_new) {
                let whole = with_body(self.store(), event.clone()).await?;
                let view = whole.and_then(|event| self.matching(&event, &wanted));
                found.events.extend(view.map(EventView::without_large_body));
            }
            found.searched += page.items.len() as u64;
            let times = || page.items.iter().map(|event| event.stored_at);
            found.searched_back_to = times().chain(found.searched_back_to).min();
            found.reached = times().next_back().or(found.reached);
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
        let part: String = pasted(text).to_lowercase();
        let known = self.current_handlers().await?;
        let matching = known
            .iter()
            .filter(|handler| handler.as_str().to_lowercase().contains(&part));
        found.handlers = matching.cloned().collect();
        if found.handlers.is_empty() {
            found
                .handlers
                .extend(nearest(&known, &part, VERY_SIMILAR).cloned());
        }
        if let Ok(key) = OrderingKey::new(text) {
            let query = Deliveries {
                key: Some(key),
                ..Deliveries::default()
            };
            found.deliveries = self.deliveries(&query, ENOUGH).await?.items;
        }
        Ok(())
    }

    /// Returns the events that the first of the text's [`spellings`] names.
    pub(super) async fn named(&self, text: &str) -> Result<Vec<StoredEvent>> {
        for spelling in spellings(text) {
            let events: Vec<StoredEvent> = self.named_exactly(&spelling).await?;
            if !events.is_empty() {
                return Ok(events);
            }
        }
        Ok(Vec::new())
    }

    /// Returns the events with this id, including those from other sources that are stored under an alias. If there are
    /// none, returns the events whose id starts with it.
    async fn named_exactly(&self, text: &str) -> Result<Vec<StoredEvent>> {
        let (store, Ok(id)) = (self.store(), EventId::new(text)) else {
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

    /// `text` is in lower case.
    fn matching(&self, stored: &StoredEvent, text: &str) -> Option<EventView> {
        let event = &stored.envelope;
        let names: [Option<&str>; 4] = [
            event.key.as_ref().map(OrderingKey::as_str),
            Some(event.event_type.as_str()),
            Some(&event.correlation_id),
            event.causation_id.as_deref(),
        ];
        let is_named: bool = names
            .iter()
            .flatten()
            .any(|name| name.to_lowercase() == text);
        let quoted = serde_json::Value::from(text).to_string();
        let has_it = |json: &str| {
            let json: String = searchable(json);
            json.contains(text) || json.contains(&quoted[1..quoted.len() - 1])
        };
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
}

/// The text of a JSON document in lower case, with the escapes that can hide a match decoded.
fn searchable(json: &str) -> String {
    let has_escapes: bool = json.contains("\\u") || json.contains("\\/");
    let decoded: Option<serde_json::Value> = has_escapes
        .then(|| serde_json::from_str(json).ok())
        .flatten();
    // The original stays too, because decoding can change how a number is written.
    decoded.map_or_else(
        || json.to_lowercase(),
        |value| format!("{json}\n{value}").to_lowercase(),
    )
}
