//! The backfill that a subscription begins by itself, for events that were stored just before it took effect.
//!
//! An event is *unrouted* if it had no delivery when it was stored, as when an API starts before its first worker. A new
//! handler *adopts* the last hour's unrouted events. The store does not mark such an event, and another new handler may
//! have adopted it since. The audit log shows that: each handler of the event subscribed only after it was stored.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::handle::Admin;
use super::selection::BATCH;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::EventType;
use crate::handler_id::HandlerId;
use crate::reports::HOUR;
use crate::store::stable_hash;
use crate::store::subscriptions::EventSummary;

/// The reason in the audit log of a backfill that a handler's first subscription began.
pub(super) const NEW_HANDLER: &str = "the handler is new and needs past events";
/// The reason of a backfill that only waits for open transactions.
pub(super) const OPEN_TRANSACTION: &str = "a transaction was open when the handler subscribed";
/// Bounds the size of a backfill's entry in the audit log.
const MAX_COMMITTED: usize = 2_000;

/// Which of the stored events of its types a handler is owed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Adoption {
    /// The handler gets the unrouted events from this time on.
    pub(crate) unrouted_since: Option<Timestamp>,
    /// The handler gets all events from this time on.
    pub(crate) all_since: Option<Timestamp>,
    /// When the oldest transaction began that stayed open. The handler gets the events from this time on, except `committed`.
    pub(crate) open_since: Option<Timestamp>,
    /// The hashed ids of events that are known not to belong to such a transaction.
    pub(crate) committed: BTreeSet<u64>,
    /// The source of the handler's bus, whose events a route may send.
    pub(crate) source: String,
    /// Whether release 0.11.0 stores received events of these types unrouted and unmarked, which a route must not send back.
    pub(crate) may_be_received: bool,
}

/// When each new handler subscribed.
#[derive(Default)]
pub(super) struct Adopters(HashMap<HandlerId, Timestamp>);

impl Adoption {
    /// The time of the oldest event that the handler can be owed.
    pub(crate) fn since(&self) -> Option<Timestamp> {
        [self.unrouted_since, self.all_since, self.open_since]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn takes(&self, event: &EventSummary, adopters: &Adopters) -> bool {
        let is_from =
            |since: Option<Timestamp>| since.is_some_and(|since| event.stored_at >= since);
        is_from(self.all_since)
            || (is_from(self.open_since)
                && !self.committed.contains(&stable_hash(event.id.as_str())))
            || self.takes_unrouted(event, adopters)
    }

    /// Whether the event is marked if it came from a broker, so that a route need not compare its source.
    pub(super) fn takes_any_source(&self, event: &EventSummary, adopters: &Adopters) -> bool {
        !self.may_be_received && self.takes_unrouted(event, adopters)
    }

    fn takes_unrouted(&self, event: &EventSummary, adopters: &Adopters) -> bool {
        let came_later = |handler| {
            adopters
                .0
                .get(handler)
                .is_some_and(|at| *at >= event.stored_at)
        };
        self.unrouted_since
            .is_some_and(|since| event.stored_at >= since)
            && event.handlers.iter().all(came_later)
    }
}

/// A handler that is subscribing, with its event types.
pub(crate) struct Subscriber {
    pub(crate) handler: HandlerId,
    pub(crate) types: Vec<EventType>,
    pub(crate) adoption: Adoption,
}

impl Subscriber {
    fn lacks(&self, event: &EventSummary) -> bool {
        self.types.contains(&event.event_type)
            && !event.is_erased
            && !event.handlers.contains(&self.handler)
    }
}

impl Admin {
    /// Makes the subscribers await the events of the transactions that have been open `since`. A scan cannot tell those
    /// events from others afterwards, so this notes which ones have already committed.
    ///
    /// If that time is unknown, a subscriber awaits the last hour before `now`, or as much of its end as the note covers.
    pub(crate) async fn await_transactions(
        &self,
        subscribers: &mut [Subscriber],
        since: Option<Timestamp>,
        now: Timestamp,
    ) -> Result {
        let (store, mut after) = (self.subscription_store(), None);
        let from: Timestamp = since.unwrap_or(now.before(HOUR));
        let mut noted: Vec<BTreeSet<(Timestamp, u64)>> = vec![BTreeSet::new(); subscribers.len()];
        loop {
            let page = store.scan_events(Some(from), after.as_deref(), BATCH);
            let page = page.await?;
            for (one, noted) in subscribers.iter_mut().zip(&mut noted) {
                let lacking = page.items.iter().filter(|event| one.lacks(event));
                noted.extend(lacking.map(|one| (one.stored_at, stable_hash(one.id.as_str()))));
                let open_since: &mut Timestamp = one.adoption.open_since.get_or_insert(from);
                while noted.len() > MAX_COMMITTED {
                    // Either way, the handler gets an unbroken series of events.
                    if since.is_some() {
                        noted.pop_last();
                    } else if let Some((dropped, _)) = noted.pop_first() {
                        *open_since = dropped.after(Duration::from_micros(1)).max(*open_since);
                    }
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        for (one, noted) in subscribers.iter_mut().zip(noted) {
            one.adoption.committed = noted.into_iter().map(|(_, hash)| hash).collect();
        }
        Ok(())
    }

    /// Keeps those subscribers that are owed a stored event. One scan serves them all.
    pub(crate) async fn owed(&self, mut subscribers: Vec<Subscriber>) -> Result<Vec<Subscriber>> {
        subscribers.retain(|one| one.adoption.since().is_some());
        let Some(since) = subscribers
            .iter()
            .filter_map(|one| one.adoption.since())
            .min()
        else {
            return Ok(Vec::new());
        };
        let (store, mut owed, mut after) = (self.subscription_store(), Vec::new(), None);
        loop {
            let page = store
                .scan_events(Some(since), after.as_deref(), BATCH)
                .await?;
            let adopters = self.adopters(&page.items).await?;
            owed.extend(subscribers.extract_if(.., |one| {
                page.items
                    .iter()
                    .any(|event| one.lacks(event) && one.adoption.takes(event, &adopters))
            }));
            after = page.next;
            if after.is_none() || subscribers.is_empty() {
                return Ok(owed);
            }
        }
    }

    /// The handlers that may have adopted one of `events`. A backfill is recorded before it adds a delivery, so this must
    /// follow the read of the events.
    pub(super) async fn adopters(&self, events: &[EventSummary]) -> Result<Adopters> {
        let delivered = events.iter().filter(|event| !event.handlers.is_empty());
        let Some(since) = delivered.map(|event| event.stored_at).min() else {
            return Ok(Adopters::default());
        };
        let backfills = self.backfills(since).await?.into_iter().rev();
        let first = backfills.filter(|(_, progress, _)| progress.reason == NEW_HANDLER);
        // A declared backfill begins before its handler subscribes, and an adoption afterwards.
        let times = first.map(|(_, progress, handler)| match progress.adoption {
            Some(_) => (handler, progress.at),
            None => (handler, progress.updated_at),
        });
        Ok(Adopters(times.collect()))
    }
}
