//! Types for the administrative operations of a store: listing, counting, requeueing and purging.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{Envelope, EventId, EventType, HandlerId, OrderingKey, RawPayload};

/// The id of a delivery. A delivery is the job of running one handler on one event, so the id names both. Its text form
/// is `<handler>#<event id>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DeliveryId {
    handler: HandlerId,
    event_id: EventId,
}

impl DeliveryId {
    /// Creates the id of the delivery of `event_id` to `handler`.
    #[must_use]
    pub fn new(handler: HandlerId, event_id: EventId) -> Self {
        Self { handler, event_id }
    }

    /// The handler that receives the delivery.
    #[must_use]
    pub fn handler(&self) -> &HandlerId {
        &self.handler
    }

    /// The id of the delivered event.
    #[must_use]
    pub fn event_id(&self) -> &EventId {
        &self.event_id
    }
}

impl fmt::Display for DeliveryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.handler, self.event_id)
    }
}

impl FromStr for DeliveryId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let (handler, event_id) = text.split_once('#').ok_or_else(|| {
            Error::configuration(format!(
                "`{text}` is not a delivery id: write `<handler>#<event id>`"
            ))
        })?;
        Ok(Self {
            handler: HandlerId::new(handler)?,
            event_id: EventId::new(event_id)?,
        })
    }
}

crate::text::serde_as_text!(DeliveryId);

/// The status of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DeliveryStatus {
    /// The delivery is waiting for its due time, for an earlier delivery with the same key, or for a free worker.
    Pending,
    /// A worker has claimed the delivery.
    Processing,
    /// The handler succeeded. Only stores that keep a completion history list completed deliveries.
    Completed,
    /// The delivery failed permanently and stays in the dead-letter queue until an operator acts on it.
    #[doc(alias = "dead letter", alias = "dlq")]
    Dead,
}

/// Filters and pagination for listing deliveries.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeliveryQuery {
    /// If set, lists only deliveries with this status.
    pub status: Option<DeliveryStatus>,
    /// If set, lists only deliveries to this handler.
    pub handler: Option<HandlerId>,
    /// If set, lists only deliveries of this event type.
    pub event_type: Option<EventType>,
    /// If set, lists only deliveries with this ordering key.
    pub key: Option<OrderingKey>,
    /// If set, the page starts after this cursor.
    pub after: Option<DeliveryCursor>,
    /// The maximum number of deliveries per page. Defaults to 100; at most 1000.
    pub limit: usize,
}

/// The page size used when a query sets no limit.
pub const DEFAULT_PAGE: usize = 100;
/// The maximum page size.
pub const MAX_PAGE: usize = 1000;

impl Default for DeliveryQuery {
    fn default() -> Self {
        Self {
            status: None,
            handler: None,
            event_type: None,
            key: None,
            after: None,
            limit: DEFAULT_PAGE,
        }
    }
}

impl DeliveryQuery {
    /// Creates a query without filters.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Lists only deliveries with this status.
    #[must_use]
    pub fn status(mut self, status: DeliveryStatus) -> Self {
        self.status = Some(status);
        self
    }

    /// Lists only deliveries to this handler.
    #[must_use]
    pub fn handler(mut self, handler: HandlerId) -> Self {
        self.handler = Some(handler);
        self
    }

    /// Lists only deliveries with this ordering key.
    #[must_use]
    pub fn key(mut self, key: OrderingKey) -> Self {
        self.key = Some(key);
        self
    }

    /// Lists only deliveries of this event type.
    #[must_use]
    pub fn event_type(mut self, event_type: EventType) -> Self {
        self.event_type = Some(event_type);
        self
    }

    /// Starts the page after `cursor`, which is the [`DeliveryPage::next`] of the previous page.
    #[must_use]
    pub fn after(mut self, cursor: DeliveryCursor) -> Self {
        self.after = Some(cursor);
        self
    }

    /// Sets the page size. The value is clamped to between 1 and [`MAX_PAGE`].
    #[must_use]
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit.clamp(1, MAX_PAGE);
        self
    }
}

/// A pagination cursor for the list of deliveries.
///
/// The cursor consists of the event's position and the handler. Paging therefore never skips or repeats a delivery
/// that exists for the whole time you are paging.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeliveryCursor {
    /// The store's internal sequence number for the event.
    pub position: i64,
    /// The handler of the last delivery on the page.
    pub handler: HandlerId,
}

/// A page of deliveries.
#[derive(Clone, Debug, Default)]
pub struct DeliveryPage {
    /// The deliveries, oldest event first.
    pub deliveries: Vec<DeliveryRecord>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<DeliveryCursor>,
}

impl DeliveryPage {
    /// Builds a page from the deliveries that a store has read, in order, each with its [position](DeliveryCursor::position).
    ///
    /// The store should read more than `limit` if it has them. This function then drops the rest and sets the cursor.
    #[must_use]
    pub fn of(mut rows: Vec<(i64, DeliveryRecord)>, limit: usize) -> Self {
        let cursor = |(position, record): &(i64, DeliveryRecord)| DeliveryCursor {
            position: *position,
            handler: record.id.handler().clone(),
        };
        let mut next: Option<DeliveryCursor> = None;
        if let Some(first_omitted) = rows.get(limit).map(cursor) {
            // Two publishers may have assigned the same position. If the page ended between two deliveries with equal
            // cursors, the next page would skip the second.
            let last = rows[..limit]
                .iter()
                .rposition(|row| cursor(row) != first_omitted);
            rows.truncate(last.map_or(limit, |last| last + 1));
            next = rows.last().map(cursor);
        }
        let deliveries = rows.into_iter().map(|row| row.1).collect();
        Self { deliveries, next }
    }
}

/// One entry in a list of deliveries.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeliveryRecord {
    /// The id of the delivery.
    pub id: DeliveryId,
    /// The type of the delivered event.
    pub event_type: EventType,
    /// The ordering key of the event, if it has one.
    pub key: Option<OrderingKey>,
    /// The current status of the delivery.
    pub status: DeliveryStatus,
    /// The number of attempts that have counted toward the attempt limit so far.
    pub attempts: u32,
    /// When the delivery becomes due, or became due.
    pub due_at: Timestamp,
    /// When the event was stored.
    pub stored_at: Timestamp,
    /// When the delivery completed or was dead-lettered.
    pub ended_at: Option<Timestamp>,
    /// The fencing token that identifies the current attempt, if a worker is processing the delivery.
    pub token: Option<String>,
    /// The error of the last failed attempt, as JSON text.
    pub last_error: Option<String>,
    /// Whether the delivery is a dead letter that blocks the later deliveries of its ordering key.
    pub is_parked: bool,
}

impl DeliveryRecord {
    /// Creates the record of a pending delivery. Set the other fields on the returned value.
    #[must_use]
    pub fn new(
        id: DeliveryId,
        event_type: EventType,
        due_at: Timestamp,
        stored_at: Timestamp,
    ) -> Self {
        Self {
            id,
            event_type,
            key: None,
            status: DeliveryStatus::Pending,
            attempts: 0,
            due_at,
            stored_at,
            ended_at: None,
            token: None,
            last_error: None,
            is_parked: false,
        }
    }
}

/// Filters and pagination for listing events.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EventQuery {
    /// If set, lists only events of this type.
    pub event_type: Option<EventType>,
    /// If set, the page starts after the event with this id.
    pub after: Option<EventId>,
    /// The maximum number of events per page. Defaults to 100; at most 1000.
    pub limit: usize,
}

impl Default for EventQuery {
    fn default() -> Self {
        Self {
            event_type: None,
            after: None,
            limit: DEFAULT_PAGE,
        }
    }
}

impl EventQuery {
    /// Creates a query without filters.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Lists only events of this type.
    #[must_use]
    pub fn event_type(mut self, event_type: EventType) -> Self {
        self.event_type = Some(event_type);
        self
    }

    /// Starts the page after `event`, which is the [`EventPage::next`] of the previous page.
    #[must_use]
    pub fn after(mut self, event: EventId) -> Self {
        self.after = Some(event);
        self
    }

    /// Sets the page size. The value is clamped to between 1 and [`MAX_PAGE`].
    #[must_use]
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit.clamp(1, MAX_PAGE);
        self
    }
}

/// A page of events.
#[derive(Clone, Debug, Default)]
pub struct EventPage {
    /// The events, ordered by id.
    pub events: Vec<Envelope<RawPayload>>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<EventId>,
}

impl EventPage {
    /// Builds a page from the events that a store has read.
    ///
    /// The store should read up to `limit + 1` events and pass them all. If there are more than `limit`, this function
    /// drops the extra event and sets the cursor for the next page.
    #[must_use]
    pub fn of(mut events: Vec<Envelope<RawPayload>>, limit: usize) -> Self {
        let more = events.len() > limit;
        events.truncate(limit);
        let next = events.last().filter(|_| more).map(|event| event.id.clone());
        Self { events, next }
    }
}

/// The result of requeueing one delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requeued {
    /// The delivery was a dead letter and is now pending again.
    Requeued,
    /// The delivery is not a dead letter, so nothing was changed.
    NotDead,
    /// The delivery does not exist: it has completed, or it never existed.
    Unknown,
}

/// The number of deliveries in each status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Statistics {
    /// The number of deliveries waiting to be claimed.
    pub pending: u64,
    /// The number of deliveries that workers have claimed.
    pub processing: u64,
    /// The number of completed deliveries in the completion history.
    ///
    /// It is `None` if the store keeps no history, which is the default. To count completions without one, use
    /// [`Observer::delivery_completed`](crate::observe::Observer::delivery_completed).
    pub completed: Option<u64>,
    /// The number of deliveries in the dead-letter queue.
    pub dead: u64,
    /// The due time of the oldest pending delivery that is already due.
    pub oldest_due_at: Option<Timestamp>,
}

impl Statistics {
    /// Returns how long the oldest due delivery has been waiting at `now`, or zero if no delivery is due.
    #[must_use]
    pub fn lag(&self, now: Timestamp) -> Duration {
        self.oldest_due_at
            .map_or(Duration::ZERO, |due| now.since(due))
    }
}

/// The number of unfinished deliveries of one handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerBacklog {
    /// The handler.
    pub handler: HandlerId,
    /// The number of the handler's deliveries that are pending or processing.
    pub unfinished: u64,
}

/// The parameters of one purge call, which deletes old events and dead letters: how old they must be, and how many rows
/// the call may delete.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PurgeRequest {
    /// Deletes events whose deliveries all completed before this time. `None` keeps all events.
    pub completed_before: Option<Timestamp>,
    /// Keeps the events that have never had a delivery, whatever their age.
    pub spares_waiting: bool,
    /// Deletes deliveries that were dead-lettered before this time. `None` keeps all dead letters.
    /// A purge never deletes a dead letter that parks its key.
    pub dead_before: Option<Timestamp>,
    /// The maximum number of rows to delete in this call.
    pub limit: usize,
}

impl PurgeRequest {
    /// Creates a request to purge at most `limit` rows. The request deletes nothing until you set `completed_before` or
    /// `dead_before`.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            completed_before: None,
            spares_waiting: false,
            dead_before: None,
            limit,
        }
    }
}

/// The number of rows that a purge deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purged {
    /// The number of events deleted.
    pub events: u64,
    /// The number of dead letters deleted.
    pub dead: u64,
    /// The number of entries deleted from the history of completed deliveries.
    pub records: u64,
    /// Whether more rows remain to be deleted. If so, call `purge` again.
    pub more: bool,
}
