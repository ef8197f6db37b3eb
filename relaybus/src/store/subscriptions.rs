//! The store interface for durable subscriptions: the record of which handler takes which event type.
//!
//! A publisher caches the subscriptions together with their *version*, and sends the version with each batch
//! ([`AppendBatch::subscriptions_version`](super::AppendBatch::subscriptions_version)). A store rejects a batch with
//! any other version than the current one, and the publisher then reloads its cache.
//!
//! # Invariant
//!
//! Once a subscription has been stored, the version has [advanced](SubscriptionStore::advance_version), and the
//! transactions that were [open](SubscriptionStore::open_transactions) after that have ended, every event that commits has a
//! delivery for it. [`Scan::CommittedAfter`] finds the events that have committed in between.
//!
//! # Interleavings
//!
//! | Threat | Rule |
//! | --- | --- |
//! | The publisher's snapshot predates the subscription | The store does not read the version through that snapshot |
//! | A publisher caches the new version with the old list | The version changes no earlier than the list, and a reload reads the version first |
//! | A publisher waits for a key during a change | The store checks the version after it has locked the key |
//! | A restore takes the store back to an earlier version | Versions advance by a random amount, so a later change is unlikely to reuse a cached one |

use serde::Serialize;

use super::operate::{Answer, Page};
use super::subscription_details::Details;
use crate::clock::Timestamp;
use crate::event::{EventId, EventType, HandlerId, Headers, RECEIVED_HEADER};

/// The operations that a store needs for durable subscriptions and backfills. See the
/// [module documentation](self) for the protocol. Every operation is safe to repeat. Any release may change this trait.
pub trait SubscriptionStore: Send + Sync {
    /// Returns the current version of the subscriptions. Versions are only compared for equality. Publishers assume the
    /// version 0 until they have read it, so a store may use 0 only while it has never had a subscription.
    fn version(&self) -> Answer<'_, i64>;

    /// Returns all subscriptions, in any order.
    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>>;

    /// Calls `decide` and stores its result, in one transaction that excludes every other change of the subscriptions and
    /// waits for no publisher. The store may call `decide` again after a conflict.
    ///
    /// The handlers of new subscriptions must have been [prepared](Self::prepare_handlers).
    fn change_subscriptions<'a>(&'a self, decide: Decide<'a>) -> Answer<'a, ()>;

    /// Updates the `seen_at` times of the given subscriptions. Subscriptions that do not exist are skipped.
    fn renew_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()>;

    /// Deletes the given subscriptions.
    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()>;

    /// Changes the version. When this call returns, no append accepts the previous version any more, and
    /// [`open_transactions`](Self::open_transactions) lists every open transaction that has appended under it.
    fn advance_version(&self) -> Answer<'_, ()>;

    /// Lists the open transactions that may have appended events. Each text identifies one transaction for as long as
    /// it is open, and tells an operator where to find it.
    fn open_transactions(&self) -> Answer<'_, Vec<String>>;

    /// Lists the open transactions that are prepared for two-phase commit, if the store gives a transaction a new name
    /// when it is prepared. The default returns none.
    fn prepared_transactions(&self) -> Answer<'_, Vec<String>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Does in advance what a publish or a subscription for these handlers would otherwise need a second connection for.
    fn prepare_handlers<'a>(&'a self, _handlers: &'a [HandlerId]) -> Answer<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns when the oldest event was stored. The default suits a store whose scans begin with that event.
    fn oldest_event_at(&self) -> Answer<'_, Option<Timestamp>> {
        Box::pin(async {
            let first: Page<EventSummary> = self.scan_events(Scan::All, None, 1).await?;
            Ok(first.items.first().map(|event| event.stored_at))
        })
    }

    /// Returns the selected events among the next `limit` or so stored events. A page can therefore be empty. Following the
    /// cursors visits every selected event that is stored during the whole scan, at least once. `after` is the
    /// [`Page::next`] cursor of the previous page.
    fn scan_events<'a>(
        &'a self,
        scan: Scan<'a>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>>;
}

/// Decides about a change of the subscriptions. Its arguments are all stored subscriptions, and the store's description of
/// its commits so far, for [`Scan::CommittedAfter`].
pub type Decide<'a> = &'a mut (dyn FnMut(Vec<Subscription>, &str) -> Decision + Send);

/// The result of a [`Decide`].
#[derive(Debug)]
pub struct Decision {
    /// The subscriptions to insert or replace.
    pub changed: Vec<Subscription>,
    /// Whether the version must change too. The store need not wait until publishers have noticed that.
    pub concerns_publishers: bool,
}

/// The events that [`SubscriptionStore::scan_events`] selects.
#[derive(Clone, Copy, Debug)]
pub enum Scan<'a> {
    /// Every event.
    All,
    /// The events of these types that have never had a delivery.
    Waiting(&'a [EventType]),
    /// The events that were stored at or after this time.
    Since(Timestamp),
    /// The events that have committed after the store gave this text to a [`Decide`] whose decision concerned publishers.
    /// The store may leave out those that were appended under the resulting version or a later one.
    CommittedAfter(&'a str),
}

/// A version of the subscriptions, and a list that was read after it.
#[doc(hidden)]
pub type Versioned = (i64, Vec<Subscription>);

/// A durable subscription: the stored record that a handler takes an event type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Subscription {
    /// The id of the handler or route.
    pub handler: HandlerId,
    /// The event type.
    pub event_type: EventType,
    /// Whether the subscription's deliveries may run. It is `false` while a new subscription is catching up, or needs an
    /// answer about past events.
    pub is_ready: bool,
    /// When a worker that takes this event type last reported. Workers report every ten seconds.
    pub seen_at: Timestamp,
    #[serde(skip)]
    pub(crate) details: Details,
}

impl Subscription {
    /// Creates a subscription that is not ready.
    #[must_use]
    pub fn new(handler: HandlerId, event_type: EventType, seen_at: Timestamp) -> Self {
        Self {
            handler,
            event_type,
            is_ready: false,
            seen_at,
            details: Details::default(),
        }
    }

    /// Adds what a store has kept of [`is_ready`](Self::is_ready) and [`details`](Self::details). Earlier releases store no
    /// details, and set `is_ready` without regard to them.
    #[must_use]
    pub fn stored(mut self, is_ready: bool, details: Option<&str>) -> Self {
        self.details = details
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        self.is_ready = is_ready && !self.is_held();
        self
    }

    /// Returns the subscription's private state as JSON text, which a store keeps without reading it.
    #[must_use]
    pub fn details(&self) -> String {
        crate::text::ascii_json(&self.details)
    }

    /// Returns whether both subscriptions have the same handler and event type.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.handler == other.handler && self.event_type == other.event_type
    }

    /// Returns a short label for display: `ready`, `catching up` or `needs an answer`.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match self.is_ready {
            true => "ready",
            false if self.needs_answer() => "needs an answer",
            false => "catching up",
        }
    }

    pub(crate) fn needs_answer(&self) -> bool {
        (self.details.left.as_ref()).is_some_and(|left| left.needs_answer)
    }

    /// Whether the handler may run nothing. That includes its other types, because any key may lack an earlier event of this one.
    pub(crate) fn is_held(&self) -> bool {
        self.details.mark.is_some() || self.needs_answer()
    }
}

/// A stored event without its payload and headers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventSummary {
    /// The event's id.
    pub id: EventId,
    /// The event's type.
    pub event_type: EventType,
    /// When the event was stored.
    pub stored_at: Timestamp,
    /// Every handler that has ever had a delivery of this event.
    pub handlers: Vec<HandlerId>,
    /// Whether the event's payload has been erased. A backfill skips such an event.
    pub is_erased: bool,
    /// Whether the event is marked as received from a broker. No route gets such an event.
    pub is_received: bool,
}

impl EventSummary {
    /// Creates the summary of a stored event. `headers` is the JSON text of its stored headers.
    #[must_use]
    pub fn new(
        id: EventId,
        event_type: EventType,
        stored_at: Timestamp,
        handlers: Vec<HandlerId>,
        headers: Option<&str>,
    ) -> Self {
        let marked = headers.filter(|text| text.contains(RECEIVED_HEADER));
        Self {
            id,
            event_type,
            stored_at,
            handlers,
            is_erased: headers == Some(super::ERASED_HEADERS),
            is_received: marked
                .is_some_and(|text| Headers::stored(text.into()).get(RECEIVED_HEADER).is_some()),
        }
    }

    /// Whether `handler` never had this event, and may have it.
    pub(crate) fn lacks(&self, handler: &HandlerId) -> bool {
        !(self.handlers.contains(handler) || self.is_received && handler.is_route())
    }
}
