//! Finds the unfinished work that has no delivery yet: the events that a subscription must still get, or that wait for the store's first one.

use crate::admin::handle::Admin;
use crate::admin::records::Progress;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventType, HandlerId, RECEIVED_HEADER};
use crate::store::is_erased;
use crate::store::operate::StoredEvent;
use crate::store::subscription_details::{Left, Mark, Waiting};
use crate::store::subscriptions::Subscription;

/// Each subscription, and the time from which an unfinished backfill adds its events.
pub(super) struct Undelivered(Vec<(Subscription, Option<Timestamp>)>);

impl Undelivered {
    pub(super) async fn read(admin: &Admin) -> Result<Self> {
        let all: Vec<Subscription> = admin.subscriptions().await?;
        let records = admin.store().unfinished_records().await?;
        let actions = Vec::from_iter(records.iter().filter_map(|one| Progress::of(one).ok()));
        let with_backfill = |one: Subscription| {
            let mut backfills = actions.iter().filter_map(|other| other.action.backfill());
            let own = backfills.find(|(handler, _)| **handler == one.handler);
            (one, own.map(|(_, since)| since.unwrap_or(Timestamp::EPOCH)))
        };
        Ok(Self(all.into_iter().map(with_backfill).collect()))
    }

    pub(super) fn is_backfilling(&self, has_type: impl Fn(&EventType) -> bool) -> bool {
        (self.0.iter()).any(|(one, since)| since.is_some() && has_type(&one.event_type))
    }

    /// The handlers that must still get the event. `None` stands for the store's first handler.
    pub(super) fn takers(&self, event: &StoredEvent) -> Vec<Option<HandlerId>> {
        let (at, is_waiting) = (event.stored_at, event.handlers.is_empty());
        if is_erased(&event.envelope) || self.0.is_empty() {
            return Vec::from_iter((is_waiting && !is_erased(&event.envelope)).then_some(None));
        }
        let is_received: bool = event.envelope.headers.get(RECEIVED_HEADER).is_some();
        let has_left = |left: &Left| (left.oldest_at..=left.newest_at).contains(&at);
        let may_take = |mark: &Mark| is_waiting && mark.waiting != Waiting::Ignore;
        let takers = self.0.iter().filter(|(one, backfill)| {
            one.event_type == event.envelope.event_type
                && !(event.handlers.contains(&one.handler) || is_received && one.handler.is_route())
                && (backfill.is_some_and(|since| since <= at)
                    || one.details.left.as_ref().is_some_and(has_left)
                    || one.details.mark.as_ref().is_some_and(may_take))
        });
        takers.map(|(one, _)| Some(one.handler.clone())).collect()
    }
}
