//! One step of an operator's action: the change, and its record with it.

use crate::clock::Timestamp;
use crate::handler_id::HandlerId;
use crate::memory::admin::public_status;
use crate::memory::state::{Place, State, Status};
use crate::store::operate::{Change, Delivery, ErrorId, Pause, PauseTarget, Record, Step};
use crate::store::subscriptions::SubscriptionChange;
use crate::store::{DeliveryId, DeliveryStatus};

/// Whether a change found its row.
type Hit = Option<()>;

impl State {
    /// Unless the step must be skipped, calls `apply`, which returns the hits and whether there is more to do.
    pub(in crate::memory) fn step(
        &mut self,
        step: &Step,
        apply: impl FnOnce(&mut Self) -> (u64, bool),
    ) -> Record {
        let mut record = self.records.remove(&step.plan).unwrap_or_else(|| Record {
            number: self.records.len() as u64 + 1,
            body: String::new(),
            steps: 0,
            count: 0,
            is_finished: false,
        });
        if !record.is_finished && record.steps == step.steps_before {
            let (hits, has_more) = apply(self);
            record.count += hits;
            record.steps = record.steps.saturating_add(1);
            record.body.clone_from(&step.body);
            record.is_finished = step.is_last && !has_more;
        }
        self.records.insert(step.plan.clone(), record.clone());
        record
    }

    /// Returns the hits, and whether there is more to do.
    pub(super) fn change(&mut self, change: &Change, now: Timestamp) -> (u64, bool) {
        let hit = match change {
            Change::Requeue(dead) => {
                let hits = dead.iter().filter_map(|(seen, at)| self.revive(seen, *at));
                return (hits.count() as u64, false);
            }
            Change::Discard(dead) => {
                let hits = dead.iter().filter_map(|seen| self.discard(seen));
                return (hits.count() as u64, false);
            }
            Change::HandOver { from, to, limit } => {
                if self
                    .sessions
                    .values()
                    .any(|own| own.handlers.contains(from))
                {
                    return (0, true);
                }
                let hits = self.hand_over(from, to, *limit);
                return (hits, hits > 0);
            }
            Change::Purge(request) => {
                let purged = self.purge(request);
                return (purged.events + purged.dead, purged.more);
            }
            Change::RunNow(seen) => self.run_now(seen, now),
            Change::GiveUp(seen, error) => self.give_up(seen, error, now),
            Change::Deliver(id) => self.deliver(id, now),
            Change::Pause(pause) => self.pause(pause),
            Change::Resume(target) => self.resume(target),
            Change::EndSession(owner) => self.end_session(owner, now),
        };
        (u64::from(hit.is_some()), false)
    }

    pub(in crate::memory) fn change_for_subscription(
        &mut self,
        change: &SubscriptionChange,
        now: Timestamp,
    ) -> u64 {
        let hits = match change {
            SubscriptionChange::Deliver(handler, events) => events
                .iter()
                .filter_map(|event| {
                    self.deliver(&DeliveryId::new(handler.clone(), event.clone()), now)
                })
                .count(),
            SubscriptionChange::DiscardPending(deliveries) => deliveries
                .iter()
                .filter_map(|seen| {
                    let place = self.as_seen(seen, DeliveryStatus::Pending)?;
                    self.set_status(place, None, |_| {});
                    Some(())
                })
                .count(),
        };
        hits as u64
    }

    /// Where a delivery is that has this status and has not changed since it was read.
    fn as_seen(&self, seen: &Delivery, status: DeliveryStatus) -> Option<Place> {
        let place = self.place_of(&seen.id)?;
        let (_, delivery) = self.delivery(place)?;
        let found = (
            place.position,
            delivery.claims,
            public_status(delivery.status),
        );
        (found == (seen.position, seen.claims, status)).then_some(place)
    }

    fn revive(&mut self, seen: &Delivery, due_at: Timestamp) -> Hit {
        let place = self.as_seen(seen, DeliveryStatus::Dead)?;
        self.set_status(place, Some(Status::Pending), |delivery| {
            delivery.claims += 1;
            delivery.attempts = 0;
            delivery.due_at = due_at;
        });
        Some(())
    }

    fn discard(&mut self, seen: &Delivery) -> Hit {
        let place = self.as_seen(seen, DeliveryStatus::Dead)?;
        self.set_status(place, None, |_| {});
        Some(())
    }

    fn run_now(&mut self, seen: &Delivery, now: Timestamp) -> Hit {
        let place = self.as_seen(seen, DeliveryStatus::Pending)?;
        self.delivery(place).filter(|(_, own)| own.due_at > now)?;
        self.bring_forward(place, now, |_, _| true);
        self.set_status(place, Some(Status::Pending), |own| own.claims += 1);
        Some(())
    }

    fn give_up(&mut self, seen: &Delivery, error: &str, now: Timestamp) -> Hit {
        let place = self.as_seen(seen, DeliveryStatus::Pending)?;
        self.set_status(
            place,
            Some(Status::Dead {
                at: now,
                is_parked: false,
            }),
            |delivery| {
                delivery.claims += 1;
                delivery.last_error = Some(error.to_owned());
                delivery.error_id = Some(ErrorId::of(seen.id.handler(), error));
            },
        );
        Some(())
    }

    fn deliver(&mut self, id: &DeliveryId, now: Timestamp) -> Hit {
        let position = *self.ids.get(id.event_id())?;
        let row = self.events.get(&position)?;
        let is_delayed = row.due_at > row.stored_at;
        let due_at = if is_delayed { row.due_at.max(now) } else { now };
        let queue = self.queue_of(id.handler());
        self.add_unless_had(Place { queue, position }, due_at)
    }

    fn add_unless_had(&mut self, place: Place, due_at: Timestamp) -> Hit {
        let had = &self.events.get(&place.position)?.handlers;
        (!had.contains(&place.queue)).then(|| self.add_pending(place, due_at))
    }

    fn pause(&mut self, pause: &Pause) -> Hit {
        if self.pauses.contains_key(&pause.target) {
            return None;
        }
        self.pauses.insert(pause.target.clone(), pause.clone());
        self.paused.extend([pause.target.clone()]);
        Some(())
    }

    fn resume(&mut self, target: &PauseTarget) -> Hit {
        let was_limited = target.key.is_none() && self.rate_limits.end(&target.handler);
        let was_paused = self.pauses.remove(target).is_some();
        self.paused = self.pauses.keys().cloned().collect();
        (was_limited || was_paused).then_some(())
    }

    fn end_session(&mut self, owner: &str, now: Timestamp) -> Hit {
        let (&victim, row) = self.sessions.iter().find(|(_, row)| row.owner == owner)?;
        self.take_over(victim, &row.after_crash.clone(), now);
        Some(())
    }

    fn hand_over(&mut self, from: &HandlerId, to: &HandlerId, limit: usize) -> u64 {
        if from == to {
            return 0;
        }
        let free = self.deliveries_of(from).filter(|(_, _, delivery)| {
            matches!(delivery.status, Status::Pending | Status::Dead { .. })
        });
        let moved: Vec<_> = free
            .take(limit)
            .map(|(place, _, old)| (place, old.clone()))
            .collect();
        let (hits, queue) = (moved.len() as u64, self.queue_of(to));
        for (place, mut old) in moved {
            self.set_status(place, None, |_| {});
            if let Some(row) = self.events.get_mut(&place.position) {
                row.handlers.retain(|had| *had != place.queue);
            }
            let place = Place { queue, ..place };
            if self.add_unless_had(place, old.due_at).is_some() {
                old.queue = queue;
                self.set_status(place, Some(old.status), |new| *new = old);
            }
        }
        hits
    }
}
