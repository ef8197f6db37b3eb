//! Decides which events, timers and deliveries an erasure covers.

use std::collections::BTreeSet;

use super::undelivered::Undelivered;
use crate::admin::action::Action;
use crate::admin::handle::Admin;
use crate::admin::key_scan::KeyPage;
use crate::clock::Timestamp;
use crate::dead_lettered::DeadLettered;
use crate::error::{Error, Result};
use crate::event::{Event, EventId, EventType, HandlerId, OrderingKey};
use crate::store::operate::bodies::EVENTS_AT_ONCE;
use crate::store::operate::{Delivery, Page, StoredEvent};
use crate::store::{DeliveryId, DeliveryStatus, is_erased};

pub(super) struct Scope {
    pub(super) key: OrderingKey,
    /// Empty for all types.
    pub(super) types: Vec<EventType>,
    pub(super) discard: bool,
    pub(super) undelivered: Undelivered,
    /// The cutoff.
    pub(super) until: Timestamp,
    /// The deliveries with this key that the calling handler is running.
    pub(super) own: Vec<Delivery>,
    /// If a handler calls: its own deliveries, and those of other handlers that erase this key.
    pub(super) erasers: BTreeSet<DeliveryId>,
    /// If a handler calls: the handlers whose deliveries wait behind a parked dead letter or an eraser.
    pub(super) blocked: BTreeSet<HandlerId>,
    /// How many events the current scan has passed.
    pub(super) scanned: u64,
}

/// The covered part of a [`KeyPage`].
pub(super) struct Covered {
    /// Without the events that erasers still need.
    pub(super) events: Vec<StoredEvent>,
    /// The unfinished and dead deliveries, except the erasers.
    pub(super) deliveries: Vec<Delivery>,
    /// The erasers of covered events.
    pub(super) spared: Vec<Delivery>,
    /// Whether a covered event has caused one that was stored after the cutoff.
    pub(super) has_follow_up: bool,
    pub(super) scanned: u64,
    pub(super) next: Option<String>,
}

impl Admin {
    pub(super) async fn scope_of(&self, action: &Action) -> Result<Scope> {
        let Action::EraseKey {
            key,
            types,
            discard,
        } = action.clone()
        else {
            return Err(Error::configuration("the action is not an erasure"));
        };
        let own: Vec<Delivery> = self.own_deliveries(&key).await?;
        Ok(Scope {
            erasers: own.iter().map(|one| one.id.clone()).collect(),
            own,
            key,
            types,
            discard,
            undelivered: Undelivered::read(self).await?,
            until: Timestamp::MAX,
            blocked: BTreeSet::new(),
            scanned: 0,
        })
    }
}

impl Scope {
    pub(super) fn has_type(&self, event_type: &EventType) -> bool {
        self.types.is_empty() || self.types.contains(event_type)
    }

    /// Whether this erasure covers all the types of another one.
    pub(super) fn includes(&self, other: &Action) -> bool {
        matches!(other, Action::EraseKey { types, .. }
            if self.types.is_empty() || !types.is_empty() && types.iter().all(|one| self.has_type(one)))
    }

    /// Whether a key's line that begins with `page` may have a covered delivery. An announcement is covered with the event whose
    /// error it quotes.
    pub(super) fn has_work_in(&self, page: &Page<Delivery>) -> bool {
        let may_cover = |delivery: &Delivery| {
            (self.has_type(&delivery.event_type) || delivery.event_type == DeadLettered::TYPE)
                && !self.is_eraser(delivery)
        };
        page.next.is_some() || page.items.iter().any(may_cover)
    }

    pub(super) fn is_eraser(&self, delivery: &Delivery) -> bool {
        delivery.status != DeliveryStatus::Dead && self.erasers.contains(&delivery.id)
    }

    /// Whether the calling handler must let this delivery finish. A delayed one has no key until it is due.
    pub(super) fn can_finish(&self, delivery: &Delivery) -> bool {
        !self.own.is_empty()
            && delivery.status != DeliveryStatus::Dead
            && match delivery.key {
                Some(_) => !self.blocked.contains(delivery.id.handler()),
                None => delivery.due_at <= self.until,
            }
    }

    pub(super) async fn page(&self, admin: &Admin, after: Option<&str>) -> Result<Covered> {
        let page: KeyPage = admin.key_page(&self.key, after).await?;
        let mut events: Vec<StoredEvent> = page.events;
        let is_announcement = |event: &StoredEvent| event.envelope.event_type == DeadLettered::TYPE;
        let needs_cause = |event: &&StoredEvent| {
            event.stored_at > self.until || is_announcement(event) && !self.types.is_empty()
        };
        let ids = events
            .iter()
            .filter(needs_cause)
            .filter_map(|event| event.envelope.causation_id.as_deref());
        let ids: Vec<EventId> = ids.filter_map(|id| EventId::new(id).ok()).collect();
        let causes: Vec<StoredEvent> = admin.stored(&ids, EVENTS_AT_ONCE).await?;
        let cause = |event: &StoredEvent| {
            let id: &str = event.envelope.causation_id.as_deref()?;
            causes.iter().find(|cause| cause.envelope.id.as_str() == id)
        };
        let has_type = |event: &StoredEvent| self.has_type(&event.envelope.event_type);
        events.retain(|event| {
            has_type(event) || is_announcement(event) && cause(event).is_none_or(has_type)
        });
        let is_covered = |cause: &StoredEvent| {
            cause.stored_at <= self.until
                && cause.envelope.key.as_ref() == Some(&self.key)
                && has_type(cause)
        };
        let later: Vec<StoredEvent> = events
            .extract_if(.., |event| event.stored_at > self.until)
            .collect();
        let has_follow_up: bool = later
            .iter()
            .any(|event| !is_erased(&event.envelope) && cause(event).is_some_and(is_covered));
        let mut deliveries: Vec<Delivery> = admin.deliveries_of(&events).await?;
        let spared = Vec::from_iter(deliveries.extract_if(.., |one| self.is_eraser(one)));
        events.retain(|event| (spared.iter()).all(|one| *one.id.event_id() != event.envelope.id));
        Ok(Covered {
            events,
            deliveries,
            spared,
            has_follow_up,
            scanned: page.scanned,
            next: page.next,
        })
    }
}
