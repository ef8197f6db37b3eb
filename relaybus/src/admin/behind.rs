//! Decides whether a handler is falling behind although a paused key or a tenant's rate limit explains a part of its
//! backlog.

use super::deliveries::{event_ids, waited};
use super::handle::Admin;
use super::handlers::{HandlerState, HandlerView, STALE, Scene};
use super::workers::claiming;
use crate::error::Result;
use crate::event::{EventId, HandlerId, Scheduling};
use crate::store::DeliveryStatus;
use crate::store::operate::bodies::each_event;
use crate::store::operate::{Delivery, Listing};

/// How many of a handler's oldest deliveries are searched for one that nothing holds back.
const SAMPLE: usize = 100;

impl Admin {
    pub(super) async fn is_partly_behind(&self, view: &HandlerView, scene: &Scene) -> Result<bool> {
        if !matches!(view.state, HandlerState::Running | HandlerState::Retrying)
            || waited(view.queue.oldest_due_at, scene.now) <= STALE
        {
            return Ok(false);
        }
        let handler: &HandlerId = &view.queue.handler;
        let listing: Listing = Listing::Unfinished(handler.clone());
        let mut stale: Vec<Delivery> = self.first_of(listing, SAMPLE).await?;
        stale.retain(|one| scene.now.since(one.due_at) > STALE);
        // Held deliveries can fill the sample. They use no slots, so full workers then indicate other waiting work.
        if stale.len() == SAMPLE && is_saturated(handler, scene) {
            return Ok(true);
        }
        let is_paused = |one: &Delivery| {
            view.pauses
                .iter()
                .any(|pause| pause.target.covers(handler, one.key.as_ref()))
        };
        stale.retain(|one| one.status == DeliveryStatus::Pending && !is_paused(one));
        if stale.is_empty() || view.rate_limits.is_empty() {
            return Ok(!stale.is_empty());
        }
        let ids: Vec<EventId> = event_ids(&stale);
        let mut is_unlimited = false;
        each_event(self.store(), &ids, |event| {
            let tenant = Scheduling::of(&event.envelope.headers).tenant;
            let mut limits = view.rate_limits.iter();
            is_unlimited |= limits.all(|limit| limit.tenant.as_deref() != tenant.as_deref());
        })
        .await?;
        Ok(is_unlimited)
    }
}

fn is_saturated(handler: &HandlerId, scene: &Scene) -> bool {
    claiming(&scene.workers, handler).iter().all(|worker| {
        worker
            .report_of(handler)
            .is_some_and(|report| report.free == 0)
    })
}
