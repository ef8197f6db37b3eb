//! Lists the timers and events of one ordering key, each event with the state of its deliveries.

use std::time::Duration;

use serde::Serialize;

use super::deliveries::EventView;
use super::handle::Admin;
use super::timers::Timer;
use crate::error::Result;
use crate::event::OrderingKey;
use crate::handler_id::HandlerId;
use crate::store::operate::bodies::{EVENTS_AT_ONCE, with_body};
use crate::store::operate::{Delivery, StoredEvent};
use crate::store::{DEFAULT_PAGE, DeliveryStatus, is_erased};

/// How long one call spends scanning.
const BUDGET: Duration = Duration::from_millis(500);
/// Begins a cursor within the timers, which are scanned before the events.
const IN_TIMERS: &str = "t:";

/// One page of [`Admin::timeline`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Timeline {
    /// The pending timers whose events have the key, earliest due time first.
    pub timers: Vec<Timer>,
    /// The key's stored events, newest first. PostgreSQL lists them in descending order of id, which is the same unless
    /// publishers choose the ids.
    pub events: Vec<TimelineEvent>,
    /// About how many stored events this call has scanned.
    pub scanned: u64,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<String>,
}

/// An event in a [`Timeline`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TimelineEvent {
    /// The event. A payload of more than 20 KiB is left out: [`Admin::events`] reads it.
    pub event: EventView,
    /// Whether the payload and the headers have been erased.
    pub is_erased: bool,
    /// The event's unfinished and dead deliveries, with their failures.
    pub deliveries: Vec<Delivery>,
}

impl TimelineEvent {
    /// Returns each of the event's handlers with the status of its delivery, or `None` if that was removed unhandled.
    pub fn statuses(&self) -> impl Iterator<Item = (&HandlerId, Option<DeliveryStatus>)> {
        let status = |handler| (handler, self.event.status_of(handler, &self.deliveries));
        self.event.handlers.iter().map(status)
    }
}

impl Admin {
    /// Returns a page of the timers and events that have the ordering key `key`. `after` is the [`Timeline::next`] of the
    /// previous page.
    ///
    /// This scans all timers and then all stored events. A call returns after about half a second or 100 results, so a page
    /// can be empty although more follow.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` for an invalid cursor, and the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("history", "customer"))]
    pub async fn timeline(&self, key: &OrderingKey, after: Option<&str>) -> Result<Timeline> {
        let deadline: Duration = self.clock.monotonic() + BUDGET;
        let mut timeline = Timeline::default();
        let mut cursor: String = after.unwrap_or(IN_TIMERS).to_owned();
        loop {
            timeline.next = if let Some(after) = cursor.strip_prefix(IN_TIMERS) {
                let page = self
                    .timers(Some(after).filter(|text| !text.is_empty()), DEFAULT_PAGE)
                    .await?;
                timeline.timers.extend(
                    page.items
                        .into_iter()
                        .filter(|one| one.key.as_ref() == Some(key)),
                );
                Some(
                    page.next
                        .map_or_else(|| ".".to_owned(), |next| format!("{IN_TIMERS}{next}")),
                )
            } else {
                let page = self.key_page(key, Some(&cursor)).await?;
                timeline
                    .events
                    .extend(self.timeline_events(page.events).await?);
                timeline.scanned += page.scanned;
                page.next
            };
            let is_full: bool = timeline.events.len() + timeline.timers.len() >= EVENTS_AT_ONCE;
            match &timeline.next {
                Some(next) if !is_full && self.clock.monotonic() < deadline => {
                    cursor.clone_from(next)
                }
                _ => return Ok(timeline),
            }
        }
    }

    async fn timeline_events(&self, events: Vec<StoredEvent>) -> Result<Vec<TimelineEvent>> {
        let mut all: Vec<Delivery> = self.deliveries_of(&events).await?;
        let mut shown: Vec<TimelineEvent> = Vec::new();
        for event in events {
            let Some(event) = with_body(self.store(), event).await? else {
                continue;
            };
            let own = all.extract_if(.., |one| *one.id.event_id() == event.envelope.id);
            let mut deliveries: Vec<Delivery> = own.collect();
            if !deliveries.is_empty() {
                let secrets = self.redaction.secrets(&event.envelope);
                deliveries
                    .iter_mut()
                    .for_each(|one| self.redact_one(one, Some(&secrets)));
            }
            shown.push(TimelineEvent {
                event: self.view_of(&event).without_large_body(),
                is_erased: is_erased(&event.envelope),
                deliveries,
            });
        }
        let views = shown.iter_mut().map(|one| &mut one.event);
        self.refresh_removals(views.collect()).await?;
        Ok(shown)
    }
}
