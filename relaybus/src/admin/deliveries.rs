//! Lists deliveries and reads events with their payloads. Every delivery and event that is returned to a caller
//! passes through this module, which redacts it for the caller's access level.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use serde::Serialize;

use super::access::Level;
use super::filters::{filter_of, has_message, is_retry};
use super::handle::Admin;
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::redaction::Secrets;
use crate::event::{EventId, EventType, HandlerId, OrderingKey};
use crate::store::operate::bodies::{BYTES_AT_ONCE, EVENTS_AT_ONCE, each_event};
use crate::store::operate::{
    Counting, Delivery, ErrorId, EventSearch, Listing, Page, StoredEvent, pattern_of,
};
use crate::store::{DeliveryId, DeliveryStatus, MAX_PAGE, is_erased};
use crate::trace::trace_context_of;

/// The maximum number of non-matching deliveries that are skipped for one page.
const PASSED_OVER: usize = 2_000;

/// A filter for [`Admin::deliveries`]. A field that is `None` matches every delivery.
///
/// The results are grouped by handler. Within a handler, unfinished deliveries are sorted by due time. If the filter
/// names an ordering key, they are sorted in processing order instead. Dead letters are sorted by error group, newest
/// first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deliveries {
    /// Lists only this handler's deliveries.
    pub handler: Option<HandlerId>,
    /// Lists only events with this ordering key.
    pub key: Option<OrderingKey>,
    /// Lists only events of this type.
    pub event_type: Option<EventType>,
    /// Lists only deliveries with this status. By default, pending and processing deliveries are listed.
    pub status: Option<DeliveryStatus>,
    /// Lists only the dead letters in this error group (dead letters whose errors have the same fingerprint).
    pub error: Option<ErrorId>,
    /// Lists only deliveries that were stored at or after this time. For dead letters, the filter uses the time at
    /// which they were dead-lettered instead.
    pub since: Option<Timestamp>,
    /// Lists only deliveries that were stored at or before this time. For dead letters, the filter uses the time at
    /// which they were dead-lettered instead.
    pub until: Option<Timestamp>,
    /// Lists only deliveries whose last error message contains this text, in any case. Redacted values do not match.
    pub message: Option<String>,
    /// Lists only pending deliveries that have failed, whether or not their retry is due yet. The `error` filter then
    /// applies to their last errors.
    pub retrying: bool,
    /// The pagination cursor: the [`Page::next`] of the previous page.
    pub after: Option<String>,
}

impl Deliveries {
    fn listing(&self, handler: HandlerId) -> Listing {
        if self.status == Some(DeliveryStatus::Dead) || self.error.is_some() && !self.retrying {
            return Listing::Dead(filter_of!(self).range(handler));
        }
        Listing::unfinished(handler, self.key.as_ref())
    }

    /// Checks all filters except the message, which must be redacted first.
    pub(super) fn has(&self, delivery: &Delivery) -> bool {
        filter_of!(self).has(delivery)
            && (!self.retrying || is_retry(delivery))
            && self.status.is_none_or(|status| status == delivery.status)
    }
}

/// A stored event as shown to an operator. Sensitive fields are redacted. The payload and headers are omitted if the
/// caller's access level does not allow reading them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EventView {
    /// The event id.
    pub id: EventId,
    /// The event type.
    pub event_type: EventType,
    /// The service that published the event.
    pub source: String,
    /// The event's ordering key.
    pub key: Option<OrderingKey>,
    /// When the event occurred, according to its publisher.
    pub occurred_at: Timestamp,
    /// When the event was written to the store.
    pub stored_at: Timestamp,
    /// The correlation id, which is shared by all events of one business process.
    pub correlation_id: String,
    /// The causation id, which identifies the event or request that caused this event.
    pub causation_id: Option<String>,
    /// The id of the distributed trace in which the event was published.
    pub trace_id: Option<String>,
    /// All handlers for which a delivery of this event was created, whether or not they have handled it yet.
    pub handlers: Vec<HandlerId>,
    /// The handlers whose delivery went unhandled: an admin action or the retention of dead letters deleted it. One that
    /// is not in `handlers` has handed it over. Removals by releases before 0.13.0 are not known.
    pub removed: Vec<HandlerId>,
    /// The event's headers. The map is empty if the caller's access level is below [`Level::Read`].
    pub headers: BTreeMap<String, String>,
    /// The JSON payload as it was published, except that redacted fields are replaced. `None` if the caller's access
    /// level is below [`Level::Read`], and for an event of more than 20 KiB in the results of a search.
    pub payload: Option<String>,
    /// The size of the payload in bytes, before redaction.
    pub payload_bytes: usize,
    /// Whether the payload and the headers have been erased.
    pub is_erased: bool,
}

impl EventView {
    /// Returns the status of the handler's delivery, or `None` if it was [removed](Self::removed). `present` has the event's
    /// unfinished and dead deliveries. [`DeliveryStatus::Completed`] means that the handler has handled the event.
    #[must_use]
    pub fn status_of(&self, handler: &HandlerId, present: &[Delivery]) -> Option<DeliveryStatus> {
        let is_own = |one: &&Delivery| one.id.handler() == handler && *one.id.event_id() == self.id;
        match present.iter().find(is_own) {
            Some(delivery) => Some(delivery.status),
            None => (self.handlers.contains(handler) && !self.removed.contains(handler))
                .then_some(DeliveryStatus::Completed),
        }
    }

    /// Drops the payload and the headers if a list must not hold them.
    pub(super) fn without_large_body(mut self) -> Self {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len());
        if self.payload_bytes + headers.sum::<usize>() > BYTES_AT_ONCE / EVENTS_AT_ONCE {
            (self.payload, self.headers) = Default::default();
        }
        self
    }
}

/// A delivery together with its event, in the format used to export dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct WithEvent {
    /// The delivery.
    pub delivery: Delivery,
    /// The delivery's event, or `None` if the event has been deleted.
    pub event: Option<EventView>,
}

impl Admin {
    /// Returns a page of about `limit` deliveries that match `query`. `limit` is capped at 1,000.
    ///
    /// The filters on event type, time, message, retries and the `processing` status cannot use an index. To stay fast, a call stops
    /// after it has skipped about 2,000 deliveries that do not match them. A page can therefore be short or empty even
    /// though more results follow. Keep requesting pages until [`Page::next`] is `None`.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the query asks for completed deliveries or has an invalid cursor, and
    /// the store's error if the query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn deliveries(&self, query: &Deliveries, limit: usize) -> Result<Page<Delivery>> {
        let mut page: Page<Delivery> = self.unredacted(query, limit).await?;
        self.redact(&mut page.items).await?;
        page.items
            .retain(|one| has_message(one, query.message.as_deref()));
        Ok(page)
    }

    /// Calls [`Admin::deliveries`] until it has found about `limit` deliveries, the list has ended, or `patience` has
    /// passed.
    ///
    /// # Errors
    /// The same as for [`Admin::deliveries`].
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn deliveries_within(
        &self,
        query: &Deliveries,
        limit: usize,
        patience: Duration,
    ) -> Result<Page<Delivery>> {
        let (began, limit) = (self.clock.monotonic(), limit.clamp(1, MAX_PAGE));
        let (mut query, mut items): (Deliveries, Vec<Delivery>) = (query.clone(), Vec::new());
        loop {
            // Asking only for the missing ones would take a query for each row that the message filter drops.
            let asked: usize = if query.message.is_some() {
                limit.max(50)
            } else {
                limit - items.len()
            };
            let page: Page<Delivery> = self.deliveries(&query, asked).await?;
            items.extend(page.items);
            if page.next.is_none()
                || items.len() >= limit
                || self.clock.monotonic() - began >= patience
            {
                return Ok(Page {
                    items,
                    next: page.next,
                });
            }
            query.after = page.next;
        }
    }

    /// Returns a page that is neither redacted nor filtered by message.
    pub(super) async fn unredacted(
        &self,
        query: &Deliveries,
        limit: usize,
    ) -> Result<Page<Delivery>> {
        if query.status == Some(DeliveryStatus::Completed) {
            return Err(Error::configuration(
                "completed deliveries cannot be listed: search for the event instead, which lists its handlers",
            ));
        }
        let (handler, after) = (query.handler.as_ref(), query.after.as_deref());
        let listing = |handler| query.listing(handler);
        self.across(handler, after, limit, listing, |one| query.has(one))
            .await
    }

    /// Keeps the deliveries whose redacted error message contains `text`. They stay unredacted.
    pub(super) async fn keep_with_message(
        &self,
        deliveries: &mut Vec<Delivery>,
        text: Option<&str>,
    ) -> Result {
        if text.is_some() {
            let mut shown: Vec<Delivery> = deliveries.clone();
            self.redact(&mut shown).await?;
            let mut matches = shown.iter().map(|one| has_message(one, text));
            deliveries.retain(|_| matches.next() == Some(true));
        }
        Ok(())
    }

    /// Returns a page from one handler's listing, or across all handlers. The cursor has the form
    /// `<handler>#<store cursor>`.
    pub(super) async fn across(
        &self,
        handler: Option<&HandlerId>,
        after: Option<&str>,
        limit: usize,
        listing: impl Fn(HandlerId) -> Listing,
        wanted: impl Fn(&Delivery) -> bool,
    ) -> Result<Page<Delivery>> {
        let limit = limit.clamp(1, MAX_PAGE);
        let (begins, place) = after.unwrap_or("#").split_once('#').ok_or_else(|| {
            Error::configuration("the page cursor is invalid: start again from the first page")
        })?;
        let mut handlers = match handler {
            Some(handler) => vec![handler.clone()],
            None => self.handlers_with_deliveries().await?,
        };
        handlers.retain(|handler| handler.as_str() >= begins);
        let (mut items, mut passed) = (Vec::new(), 0);
        for handler in handlers {
            let listing: Listing = listing(handler.clone());
            let mut next = Some(if handler == begins { place } else { "" }.to_owned());
            while let Some(place) = next {
                if items.len() >= limit || passed >= PASSED_OVER {
                    return Ok(Page {
                        items,
                        next: Some(format!("{handler}#{place}")),
                    });
                }
                let after = Some(place.as_str()).filter(|place| !place.is_empty());
                // Asking for the last missing one again and again would be a call for each row.
                let asked = if passed == 0 {
                    limit - items.len()
                } else {
                    limit.max(50)
                };
                let mut page = self.store().page(&listing, after, asked).await?;
                let read = if page.next.is_some() {
                    asked
                } else {
                    page.items.len()
                };
                page.items.retain(&wanted);
                passed += read.saturating_sub(page.items.len());
                items.append(&mut page.items);
                next = page.next;
            }
        }
        Ok(Page { items, next: None })
    }

    pub(super) async fn handlers_with_deliveries(&self) -> Result<Vec<HandlerId>> {
        let queues = self
            .store()
            .queues(Counting::Any, self.now().await?)
            .await?;
        let mut handlers: Vec<_> = queues.into_iter().map(|queue| queue.handler).collect();
        handlers.sort();
        Ok(handlers)
    }

    /// Returns the events with these ids, in no particular order. Ids that are not in the store are skipped. The result
    /// holds all their payloads, so use [`Admin::export`] for many events that may be large.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn events(&self, ids: &[EventId]) -> Result<Vec<EventView>> {
        let mut views = Vec::new();
        each_event(self.store(), ids, |event| views.push(self.view_of(&event))).await?;
        Ok(views)
    }

    /// Loads the event of each delivery, and returns the pairs in the order of `deliveries`.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn with_events(&self, deliveries: &[Delivery]) -> Result<Vec<WithEvent>> {
        let ids: Vec<EventId> = event_ids(deliveries);
        let events = self.events(&ids).await?;
        let both = deliveries.iter().zip(ids).map(|(delivery, id)| WithEvent {
            delivery: delivery.clone(),
            event: events.iter().find(|event| event.id == id).cloned(),
        });
        Ok(both.collect())
    }

    pub(super) fn view_of(&self, stored: &StoredEvent) -> EventView {
        let event = &stored.envelope;
        let shown = |json| (self.level >= Level::Read).then(|| self.redaction.of(json));
        let headers =
            shown(event.headers.as_json()).and_then(|json| serde_json::from_str(&json).ok());
        let mut handlers = stored.handlers.clone();
        handlers.sort();
        EventView {
            id: event.id.clone(),
            event_type: event.event_type.clone(),
            source: event.source.to_string(),
            key: event.key.clone(),
            occurred_at: event.occurred_at,
            stored_at: stored.stored_at,
            correlation_id: event.correlation_id.to_string(),
            causation_id: event.causation_id.as_deref().map(str::to_owned),
            trace_id: trace_context_of(&event.headers).map(|context| context.trace_id),
            handlers,
            removed: removed(stored),
            headers: headers.unwrap_or_default(),
            payload: shown(event.payload.as_str()),
            payload_bytes: event.payload.as_str().len(),
            is_erased: is_erased(event),
        }
    }

    /// Reads the events' removals again. A caller that has read the deliveries after the events needs this, because a
    /// delivery that was removed in between would look handled.
    pub(super) async fn refresh_removals(&self, mut views: Vec<&mut EventView>) -> Result {
        for views in views.chunks_mut(EVENTS_AT_ONCE) {
            let ids = Vec::from_iter(views.iter().map(|view| view.id.clone()));
            let stored = self.stored(&ids, MAX_PAGE).await?;
            for view in views {
                if let Some(event) = stored.iter().find(|one| one.envelope.id == view.id) {
                    view.removed = removed(event);
                }
            }
        }
        Ok(())
    }

    /// Returns up to `limit` deliveries from the start of a listing, without redaction.
    pub(super) async fn first_of(&self, listing: Listing, limit: usize) -> Result<Vec<Delivery>> {
        Ok(self.store().page(&listing, None, limit).await?.items)
    }

    /// Returns the stored events among `ids`. `limit` decides which bodies the store leaves out.
    pub(super) async fn stored(&self, ids: &[EventId], limit: usize) -> Result<Vec<StoredEvent>> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let page = self.store().events(EventSearch::Ids(ids), limit).await?;
        Ok(page.items)
    }

    /// Returns an unfinished or dead delivery, without redaction.
    pub(super) async fn located(&self, id: &DeliveryId) -> Result<Option<Delivery>> {
        let located = self.store().locate(id.event_id()).await?;
        Ok(located.and_then(|located| located.deliveries.into_iter().find(|one| one.id == *id)))
    }

    /// Redacts the error messages for the caller's access level.
    pub(super) async fn redact(&self, deliveries: &mut [Delivery]) -> Result {
        let mut failed: HashMap<EventId, Vec<&mut Delivery>> = HashMap::new();
        for one in deliveries {
            if one.error.is_some() || !one.failures.is_empty() {
                failed
                    .entry(one.id.event_id().clone())
                    .or_default()
                    .push(one);
            }
        }
        let ids: Vec<EventId> = failed.keys().cloned().collect();
        each_event(self.store(), &ids, |event| {
            let secrets = self.redaction.secrets(&event.envelope);
            for delivery in failed.remove(&event.envelope.id).into_iter().flatten() {
                self.redact_one(delivery, Some(&secrets));
            }
        })
        .await?;
        for delivery in failed.into_values().flatten() {
            self.redact_one(delivery, None);
        }
        Ok(())
    }

    pub(super) fn redact_one(&self, delivery: &mut Delivery, secrets: Option<&Secrets>) {
        let last = delivery.error.iter_mut().map(|error| &mut error.message);
        for message in last.chain(
            delivery
                .failures
                .iter_mut()
                .map(|failure| &mut failure.message),
        ) {
            if let Some(secrets) = secrets {
                *message = secrets.out_of(message);
            }
            *message = self.redaction.of_urls(message);
            // Without its event nobody knows what is secret in it.
            if self.level < Level::Read || secrets.is_none() {
                *message = pattern_of(message);
            }
        }
    }
}

pub(super) fn event_ids<'a>(deliveries: impl IntoIterator<Item = &'a Delivery>) -> Vec<EventId> {
    Vec::from_iter(deliveries.into_iter().map(|one| one.id.event_id().clone()))
}

/// The ids of an event's deliveries to `handlers`.
pub(super) fn delivery_ids(event: &EventId, handlers: &[HandlerId]) -> Vec<DeliveryId> {
    let id = |handler| DeliveryId::new(handler, event.clone());
    handlers.iter().cloned().map(id).collect()
}

/// How long a delivery has been due.
pub(super) fn waited(due_at: Option<Timestamp>, now: Timestamp) -> Duration {
    due_at.map_or(Duration::ZERO, |due_at| now.since(due_at))
}

fn removed(event: &StoredEvent) -> Vec<HandlerId> {
    let former = event
        .handed_over
        .iter()
        .filter(|one| !event.handlers.contains(one));
    Vec::from_iter(BTreeSet::from_iter(former.chain(&event.removed).cloned()))
}
