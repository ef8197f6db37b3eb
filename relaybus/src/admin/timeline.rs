//! Lists the timers and events of one ordering key, each event with the state of its deliveries.

use std::cmp::Reverse;
use std::time::Duration;

use serde::Serialize;

use super::deliveries::EventView;
use super::handle::Admin;
use super::records::ActionRecord;
use super::timers::Timer;
use super::words::{exactly, time};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{HandlerId, OrderingKey};
use crate::store::operate::bodies::{EVENTS_AT_ONCE, with_body};
use crate::store::operate::{Delivery, StoredEvent};
use crate::store::{DeliveryStatus, is_erased};

/// How long one call spends scanning.
const BUDGET: Duration = Duration::from_millis(500);
/// Begins a cursor within the timers, which are scanned before the events.
const IN_TIMERS: &str = "t:";
/// The cursor of the first page of events.
const FIRST_EVENTS: &str = ".";

/// One page of [`Admin::timeline`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Timeline {
    /// The pending timers whose events have the key, earliest due time first.
    pub timers: Vec<Timer>,
    /// The key's stored events, newest first. On PostgreSQL, a later page can have newer events if publishers choose
    /// the ids.
    pub events: Vec<TimelineEvent>,
    /// On the first page, an erasure of the key that has not finished. [`Admin::continue_action`] finishes it.
    pub erasure: Option<ActionRecord>,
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

impl Timeline {
    /// Not public API. The line that stands for the folded events.
    #[doc(hidden)]
    #[must_use]
    pub fn erased_events(&self, now: Timestamp) -> Option<String> {
        let folded = self.events.iter().filter(|one| one.is_folded());
        let times = folded.clone().map(|one| one.event.stored_at);
        let (first, last) = (
            time(times.clone().min()?, now),
            time(times.clone().max()?, now),
        );
        let events: String = exactly(times.count() as u64, "erased event", "erased events");
        let removed = folded
            .flat_map(TimelineEvent::statuses)
            .filter(|(_, status)| status.is_none());
        let removed: String = match removed.count() as u64 {
            0 => String::new(),
            count => format!(
                ", with {} removed unhandled",
                exactly(count, "delivery", "deliveries")
            ),
        };
        Some(format!("{events}, stored from {first} to {last}{removed}"))
    }
}

impl TimelineEvent {
    /// Not public API. Whether the event is erased and has no delivery left, so that views do not list it.
    #[doc(hidden)]
    #[must_use]
    pub fn is_folded(&self) -> bool {
        self.is_erased && self.deliveries.is_empty()
    }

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
        if after.is_none() {
            let newest = self.unfinished_erasures(key).await?.into_iter().next();
            timeline.erasure = newest.map(|(record, progress)| progress.shown(&record));
        }
        let mut cursor: String = after.unwrap_or(IN_TIMERS).to_owned();
        loop {
            timeline.next = if let Some(after) = cursor.strip_prefix(IN_TIMERS) {
                let after: Option<&str> = Some(after).filter(|text| !text.is_empty());
                let page = self.timers_of_key(key, after).await?;
                timeline.timers.extend(page.items);
                Some(page.next.map_or_else(
                    || FIRST_EVENTS.to_owned(),
                    |next| format!("{IN_TIMERS}{next}"),
                ))
            } else {
                let page = self
                    .key_page(key, Some(&*cursor).filter(|text| *text != FIRST_EVENTS))
                    .await?;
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
                _ => break,
            }
        }
        timeline
            .events
            .sort_by_key(|one| Reverse(one.event.stored_at));
        Ok(timeline)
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
