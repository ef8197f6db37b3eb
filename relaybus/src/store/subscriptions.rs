//! The store interface for durable subscriptions: the record of which handler takes which event type.
//!
//! # Invariant
//!
//! Once a registration has returned, every event that commits has a delivery for each subscribed handler of its type.
//!
//! A publisher caches the subscriptions together with their *version*, and sends the version with each batch
//! ([`AppendBatch::subscriptions_version`](super::AppendBatch::subscriptions_version)). A store rejects a batch with
//! any other version than the current one, and the publisher then reloads its cache. A worker registers in four steps:
//!
//! 1. [`add_subscriptions`](SubscriptionStore::add_subscriptions) commits the new subscriptions.
//! 2. [`advance_version`](SubscriptionStore::advance_version) makes every cache outdated.
//! 3. The worker waits until the [`open_transactions`](SubscriptionStore::open_transactions) have ended.
//! 4. [`confirm_subscriptions`](SubscriptionStore::confirm_subscriptions) marks the subscriptions as ready.
//!
//! If step 3 takes long, the worker pauses the handler for a backfill and starts. That backfill repeats steps 2 to 4, and
//! then adds the deliveries that the open transactions left out.
//!
//! # Interleavings
//!
//! | Threat | Rule |
//! | --- | --- |
//! | A transaction publishes before step 2 and commits later | Step 3 waits for it |
//! | The publisher's snapshot predates step 1 | The store does not read the version through that snapshot |
//! | A publisher caches the new version with the old list | Step 1 commits before step 2, and a reload reads the version first |
//! | A publisher waits for a key during a registration | The store checks the version after it has locked the key |
//! | A worker dies before step 4 | The subscriptions are not ready, so the next registration repeats steps 2 to 4 |
//! | A restore takes the store back to an earlier version | Versions advance by a random amount, so a later registration is unlikely to reuse a cached one |

use std::time::Duration;

use serde::Serialize;

use super::operate::{Answer, Page};
use crate::clock::Timestamp;
use crate::event::{EventId, EventType};
use crate::handler_id::HandlerId;

/// The operations that a store needs for durable subscriptions and backfills. See the
/// [module documentation](self) for the protocol. Every operation is safe to repeat. Any release may change this trait.
pub trait SubscriptionStore: Send + Sync {
    /// Returns the current version of the subscriptions. Versions are only compared for equality. Publishers assume the
    /// version 0 until they have read it, so a store may use 0 only while it has never had a subscription.
    fn version(&self) -> Answer<'_, i64>;

    /// Returns all subscriptions, in any order.
    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>>;

    /// Stores the given subscriptions as not ready. Subscriptions that already exist are left unchanged.
    fn add_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()>;

    /// Marks the given subscriptions as ready and updates their `seen_at` times. Subscriptions that do not exist are
    /// skipped.
    fn confirm_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()>;

    /// Deletes the given subscriptions.
    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()>;

    /// Changes the version. When this call returns, no append accepts the previous version any more.
    fn advance_version(&self) -> Answer<'_, ()>;

    /// Lists the open transactions that may have appended events. Each text identifies one transaction for as long as
    /// it is open, and tells an operator where to find it.
    fn open_transactions(&self) -> Answer<'_, Vec<String>>;

    /// Lists the open transactions that are prepared for two-phase commit, if the store gives a transaction a new name
    /// when it is prepared. The default returns none.
    fn prepared_transactions(&self) -> Answer<'_, Vec<String>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Returns how long ago the oldest of the [open transactions](Self::open_transactions) began, or `None` if that is
    /// unknown, which is the default.
    fn oldest_transaction(&self) -> Answer<'_, Option<Duration>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Does at startup what the first publish for these handlers would otherwise need a second connection for.
    #[doc(hidden)]
    fn prepare_handlers<'a>(&'a self, _handlers: &'a [HandlerId]) -> Answer<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns a page of up to `limit` stored events. Following the cursors visits every event that is stored during
    /// the whole scan. `after` is the [`Page::next`] cursor of the previous page.
    ///
    /// With `since`, the scan visits the events that were stored from that time on, and reads at most one page of others.
    fn scan_events<'a>(
        &'a self,
        since: Option<Timestamp>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>>;

    /// Returns a sample of up to `limit` events that were stored at or after `since`, without reading all events.
    fn recent_events(&self, since: Timestamp, limit: usize) -> Answer<'_, Vec<EventSummary>>;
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
    /// Whether every publisher is known to honour this subscription. It is `false` only while a worker is registering
    /// the subscription, or if that worker's `start` failed.
    pub is_ready: bool,
    /// When a worker that takes this event type last reported. Workers report every ten seconds.
    pub seen_at: Timestamp,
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
        }
    }

    /// Returns whether both subscriptions have the same handler and event type.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.handler == other.handler && self.event_type == other.event_type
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
}

impl EventSummary {
    /// Creates the summary of a stored event.
    #[must_use]
    pub fn new(
        id: EventId,
        event_type: EventType,
        stored_at: Timestamp,
        handlers: Vec<HandlerId>,
    ) -> Self {
        Self {
            id,
            event_type,
            stored_at,
            handlers,
            is_erased: false,
        }
    }

    /// Sets `is_erased` from the event's stored headers, which are given as JSON text.
    #[must_use]
    pub fn with_headers(mut self, headers: Option<&str>) -> Self {
        self.is_erased = headers == Some(super::ERASED_HEADERS);
        self
    }
}
