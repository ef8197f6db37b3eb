//! Settling: how a claim ends, behind the fence of its token.
//!
//! Whatever happens to a delivery of a run, the ones behind it leave the session with it, unless it
//! completed and the run goes on: nothing of a key is held beside an earlier one that is pending.

use std::collections::BTreeMap;

use super::state::{Place, State, Status};
use crate::clock::Timestamp;
use crate::event::{EventId, OrderingKey};
use crate::store::operate::{ErrorId, FAILURES_KEPT, Failure};
use crate::store::{Completed, Lease, RunPart, Settled, Settlement, Verdict};

impl State {
    /// Completes a delivery whose lease stands.
    pub(super) fn complete(
        &mut self,
        place: Place,
        completed: &Completed,
        now: Timestamp,
    ) -> Settled {
        if completed.part == RunPart::Last && !self.queues[place.queue].keys.is_empty() {
            self.drop_behind(place);
        }
        let status = self
            .completion_history
            .then_some(Status::Completed { at: now });
        self.set_status(place, status, |_| {});
        if let Some(row) = self.events.get_mut(&place.position) {
            row.completed_at = row.completed_at.max(Some(now));
        }
        Settled::Applied
    }

    pub(super) fn settle(
        &mut self,
        session: i64,
        settlement: &Settlement,
        now: Timestamp,
    ) -> Settled {
        if let Some(limit) = &settlement.rate_limit {
            self.rate_limits.forget_expired(now);
            self.rate_limits.add(limit);
        }
        if let Verdict::Join { key } = &settlement.verdict {
            for earlier in self.claimed_before(&settlement.lease, key) {
                self.join(&earlier, key);
            }
            self.join(&settlement.lease.event_id, key);
            return Settled::Applied;
        }
        let settled = match self.fence_for(session, &settlement.lease) {
            Ok(place) => {
                self.drop_behind(place);
                let parks = settlement.may_park && self.parks(session, &settlement.lease);
                self.end_claim(place, &settlement.verdict, parks, now);
                Settled::Applied
            }
            Err(settled) => settled,
        };
        // What stood behind it is back already, unless this is a repeat or the lease
        // itself was lost.
        for lease in &settlement.rest {
            if let Ok(place) = self.fence_for(session, lease) {
                self.drop_behind(place);
                self.release(place, true);
            }
        }
        settled
    }

    /// Whether dead-lettering this delivery parks its key.
    fn parks(&self, session: i64, lease: &Lease) -> bool {
        let session = self.sessions.get(&session);
        lease.key.is_some() && session.is_some_and(|row| row.parking.contains(&lease.handler))
    }

    /// Returns the unordered events of `key` that any session has claimed, and that were due before `lease`, in order.
    fn claimed_before(&self, lease: &Lease, key: &OrderingKey) -> Vec<EventId> {
        let held = self.sessions.values().flat_map(|session| &session.held);
        let earlier = held.filter_map(|place| {
            let row = self.events.get(&place.position)?;
            let order = (row.due_at, place.position);
            let is_outside = row.key.is_none() && row.event.key.as_ref() == Some(key);
            (is_outside && order < (lease.due_at, lease.position))
                .then(|| (order, row.event.id.clone()))
        });
        BTreeMap::from_iter(earlier).into_values().collect()
    }

    fn end_claim(&mut self, place: Place, verdict: &Verdict, is_parked: bool, now: Timestamp) {
        let (error, added_attempts, due_at) = match verdict {
            Verdict::Release | Verdict::Join { .. } => return self.give_back(place),
            Verdict::Reschedule { due_at, error } => (error, 1, Some(*due_at)),
            Verdict::Postpone { due_at, error } => (error, 0, Some(*due_at)),
            Verdict::DeadLetter { error, counted } => (error, u32::from(*counted), None),
        };
        let handler = &self.queues[place.queue].handler;
        let (status, error_id) = match due_at {
            Some(_) => (Status::Pending, None),
            None => (
                Status::Dead { at: now, is_parked },
                Some(ErrorId::of(handler, error)),
            ),
        };
        self.set_status(place, Some(status), |delivery| {
            delivery.claims += 1;
            delivery.rejoins = false;
            delivery.attempts = delivery.attempts.saturating_add(added_attempts);
            delivery.due_at = due_at.unwrap_or(delivery.due_at);
            delivery.last_error = Some(error.clone());
            delivery.error_id = error_id;
            if delivery.failures.len() == FAILURES_KEPT {
                delivery.failures.remove(1);
            }
            // Through its line, so that it is cut as in every store.
            delivery
                .failures
                .extend(Failure::from_line(&Failure::line(now, error)));
        });
    }

    /// Gives back, without counting an attempt, what is held behind a delivery in its run.
    fn drop_behind(&mut self, place: Place) {
        let key = self
            .events
            .get(&place.position)
            .and_then(|row| row.key.as_ref());
        let Some(behind) = key.map(|key| self.queues[place.queue].behind(key, place.position))
        else {
            return;
        };
        for position in behind {
            self.release(Place { position, ..place }, true);
        }
    }
}
