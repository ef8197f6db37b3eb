//! Searches by event id or id prefix, ordering key, handler, trace id, or text.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::deliveries::{Deliveries, EventView, delivery_ids};
use super::handle::Admin;
use super::names::{is_uuid, nearest, pasted, spellings};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventId, HandlerId, OrderingKey};
use crate::store::operate::bodies::{EVENTS_AT_ONCE, with_body};
use crate::store::operate::{Delivery, EventSearch, Page, StoredEvent, invalid_cursor};
use crate::store::{DeliveryId, DeliveryStatus};

/// How long one search spends scanning events.
const BUDGET: Duration = Duration::from_millis(500);
/// How long a search scans ahead for exact matches, before it returns the first event that only contains the text.
const LOOK_AHEAD: Duration = Duration::from_secs(3);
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
    /// The events that match the search text. First come those whose id equals or starts with the text. Next are those
    /// whose ordering key, type, correlation id or causation id equals the text, and last those whose payload or headers
    /// contain it. These comparisons ignore case. Payloads of more than 20 KiB are searched, but not included.
    pub events: Vec<EventView>,
    /// The status of the events' deliveries. A delivery that was [removed](EventView::removed) has no entry.
    pub statuses: BTreeMap<DeliveryId, DeliveryStatus>,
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
        self.statuses.extend(later.statuses);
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
    /// Before it returns the first event that only contains the text, it scans ahead for exact matches, for up to three seconds.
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
                found.events.extend(self.summary_of(event).await?);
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
        let by_id: Vec<EventId> = by_id.into_iter().map(|event| event.envelope.id).collect();
        let mut scan = Scan::resume(wanted, by_id, after)?;
        self.scan_events(&mut scan, &mut found).await?;
        found.statuses = self.statuses(&mut found.events).await?;
        Ok(found)
    }

    async fn scan_events(&self, scan: &mut Scan, found: &mut Found) -> Result {
        let deadline = self.clock.monotonic() + BUDGET;
        let mut containing: Vec<EventView> = Vec::new();
        found.is_newest_first = self.store.backend().capabilities().lists_newest_first;
        loop {
            let page: Page<StoredEvent> = self.newest(scan.cursor.as_deref()).await?;
            for event in &page.items {
                if !scan.is_new(event) {
                    continue;
                }
                if !is_exact(event, &scan.text) {
                    let whole = with_body(self.store(), event.clone()).await?;
                    containing.extend(whole.and_then(|event| self.containing(&event, &scan.text)));
                } else if let Some(shown @ 1..) = &mut scan.shown_ahead {
                    *shown -= 1;
                } else {
                    found.events.extend(self.summary_of(event).await?);
                }
            }
            found.searched += page.items.len() as u64;
            let times = || page.items.iter().map(|event| event.stored_at);
            found.searched_back_to = times().chain(found.searched_back_to).min();
            found.reached = times().next_back().or(found.reached);
            scan.cursor = page.next;
            if scan.cursor.is_none()
                || found.events.len() + containing.len() >= ENOUGH
                || self.clock.monotonic() >= deadline
            {
                break;
            }
        }
        // An event with this id has already been found, and comes first.
        if !containing.is_empty() && scan.shown_ahead.is_none() && found.named_at.is_none() {
            scan.shown_ahead = Some(self.look_ahead(scan, &mut found.events).await?);
        }
        found.events.append(&mut containing);
        found.next = scan.next();
        Ok(())
    }

    /// Adds the exact matches beyond the scan's cursor to `exact`, and returns their number.
    async fn look_ahead(&self, scan: &Scan, exact: &mut Vec<EventView>) -> Result<usize> {
        let deadline = self.clock.monotonic() + LOOK_AHEAD;
        let (mut cursor, before) = (scan.cursor.clone(), exact.len());
        while cursor.is_some() && exact.len() < ENOUGH && self.clock.monotonic() < deadline {
            let page: Page<StoredEvent> = self.newest(cursor.as_deref()).await?;
            for event in &page.items {
                if scan.is_new(event) && is_exact(event, &scan.text) {
                    exact.extend(self.summary_of(event).await?);
                }
            }
            cursor = page.next;
        }
        Ok(exact.len() - before)
    }

    async fn newest(&self, cursor: Option<&str>) -> Result<Page<StoredEvent>> {
        let search = EventSearch::Newest(cursor);
        self.store().events(search, EVENTS_AT_ONCE).await
    }

    async fn statuses(
        &self,
        events: &mut [EventView],
    ) -> Result<BTreeMap<DeliveryId, DeliveryStatus>> {
        let ids_of = |event: &EventView| delivery_ids(&event.id, &event.handlers);
        let ids: Vec<DeliveryId> = events.iter().flat_map(ids_of).collect();
        let present: Vec<Delivery> = self.locate_all(&ids).await?;
        self.refresh_removals(events.iter_mut().collect()).await?;
        let mut statuses: BTreeMap<DeliveryId, DeliveryStatus> = BTreeMap::new();
        for event in events {
            for id in ids_of(event) {
                let status: Option<DeliveryStatus> = event.status_of(id.handler(), &present);
                statuses.extend(status.map(|status| (id, status)));
            }
        }
        Ok(statuses)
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
        let mut found: Vec<StoredEvent> = self.stored(&[id], 1).await?;
        let prefix: String = match found.is_empty() {
            false => format!("{text}@"),
            true if text.len() < SHORTEST_PREFIX => return Ok(found),
            true => text.to_owned(),
        };
        let more: Page<StoredEvent> = store.events(EventSearch::Prefix(&prefix), ENOUGH).await?;
        found.extend(more.items);
        Ok(found)
    }

    async fn summary_of(&self, stored: &StoredEvent) -> Result<Option<EventView>> {
        let whole: Option<StoredEvent> = with_body(self.store(), stored.clone()).await?;
        Ok(whole.map(|event| self.view_of(&event).without_large_body()))
    }

    /// Returns the event if what the caller may see of it contains `text`, which is in lower case.
    fn containing(&self, stored: &StoredEvent, text: &str) -> Option<EventView> {
        let event = &stored.envelope;
        let quoted = serde_json::Value::from(text).to_string();
        let has_it = |json: &str| {
            let json: String = searchable(json);
            json.contains(text) || json.contains(&quoted[1..quoted.len() - 1])
        };
        if !has_it(event.payload.as_str()) && !has_it(event.headers.as_json()) {
            return None;
        }
        let view = self.view_of(stored);
        let is_seen = view
            .payload
            .iter()
            .chain(view.headers.values())
            .any(|shown| has_it(shown));
        (is_seen || view.trace_id.as_deref() == Some(text)).then(|| view.without_large_body())
    }
}

/// What a scan of the events looks for, and how far it has come.
struct Scan {
    /// In lower case.
    text: String,
    /// The events that were found by their ids.
    by_id: Vec<EventId>,
    /// The store's cursor.
    cursor: Option<String>,
    /// How many exact matches beyond the cursor were already returned. `None` until the search has looked ahead.
    shown_ahead: Option<usize>,
}

impl Scan {
    fn resume(text: String, by_id: Vec<EventId>, after: Option<&str>) -> Result<Self> {
        let place = after.map(|after| after.split_once(':').ok_or_else(|| invalid_cursor(after)));
        let place: Option<(&str, &str)> = place.transpose()?;
        Ok(Self {
            text,
            by_id,
            cursor: place.map(|(_, cursor)| cursor.to_owned()),
            shown_ahead: place.and_then(|(shown, _)| shown.parse().ok()),
        })
    }

    fn next(&self) -> Option<String> {
        let shown: String = self.shown_ahead.iter().map(usize::to_string).collect();
        Some(format!("{shown}:{}", self.cursor.as_ref()?))
    }

    fn is_new(&self, event: &StoredEvent) -> bool {
        !self.by_id.contains(&event.envelope.id)
    }
}

/// Whether the event's key, type, correlation id or causation id is `text`, which is in lower case.
fn is_exact(stored: &StoredEvent, text: &str) -> bool {
    let event = &stored.envelope;
    let names: [Option<&str>; 4] = [
        event.key.as_ref().map(OrderingKey::as_str),
        Some(event.event_type.as_str()),
        Some(&event.correlation_id),
        event.causation_id.as_deref(),
    ];
    names
        .iter()
        .flatten()
        .any(|name| name.to_lowercase() == text)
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
