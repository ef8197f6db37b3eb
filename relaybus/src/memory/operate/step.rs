//! One step of an admin action: applies its changes and updates its audit log entry.

use crate::clock::Timestamp;
use crate::event::{EventId, HandlerId};
use crate::memory::admin::public_status;
use crate::memory::state::{Place, State, Status};
use crate::store::operate::{
    Change, Delivery, DeliveryOutcome, ErrorId, Pause, PauseTarget, Record, Step,
};
use crate::store::{DeliveryId, DeliveryStatus, RERUN_CLAIMS, is_erased};

/// Whether a change found its row.
type Hit = Option<()>;

impl State {
    pub(super) fn step(&mut self, step: &Step) -> Record {
        if !step.is_recorded() {
            self.apply(step);
            return Record::default();
        }
        let plan: &String = &step.plan;
        let mut record = self.records.remove(plan).unwrap_or_else(|| Record {
            number: self.records.len() as u64 + 1,
            ..Record::default()
        });
        if step.follows(&record) {
            let (hits, has_more) = self.apply(step);
            step.add_to(&mut record, hits, has_more);
        }
        self.records.insert(plan.clone(), record.clone());
        record
    }

    /// Returns the number of affected rows, and whether work is left for another step.
    fn apply(&mut self, step: &Step) -> (u64, bool) {
        let (mut hits, mut has_more): (u64, bool) = (0, false);
        for &(ref change, now) in &step.changes {
            hits += match change {
                Change::Requeue(all) => count(all, |(seen, at)| self.revive(seen, *at)),
                Change::Discard(all) => count(all, |seen| self.discard(seen, DeliveryStatus::Dead)),
                Change::DiscardPending(all) => {
                    count(all, |seen| self.discard(seen, DeliveryStatus::Pending))
                }
                Change::RunNow(seen) => self.run_now(seen, now).is_some().into(),
                Change::GiveUp(seen, error, parks) => {
                    self.give_up(seen, error, *parks, now).is_some().into()
                }
                Change::Deliver(handler, all) => count(all, |id| self.deliver(handler, id, now)),
                Change::DeliverAgain(to, all) => count(all, |id| self.deliver_again(to, id, now)),
                Change::Pause(pause) => self.pause(pause).is_some().into(),
                Change::Resume(target) | Change::EndPause(target) => {
                    self.resume(target, change).into()
                }
                Change::EndSession(owner) => self.end_session(owner, now).is_some().into(),
                Change::HandOver { from, to, limit } => {
                    let moved: Option<u64> = self.hand_over(from, to, *limit);
                    has_more |= moved != Some(0);
                    moved.unwrap_or(0)
                }
                Change::Purge(request) => {
                    let purged = self.purge(request);
                    has_more |= purged.more;
                    purged.events + purged.dead
                }
            };
        }
        (hits, has_more)
    }

    /// Finds a delivery, provided that it has this status and has not changed since it was read.
    fn as_seen(&self, seen: &Delivery, status: DeliveryStatus) -> Option<Place> {
        let place = self.place_of(&seen.id)?;
        let (row, delivery) = self.delivery(place)?;
        // An event moves when it joins its key.
        let is_same = place.position == seen.position || seen.key.is_none() && row.key.is_some();
        let found = (delivery.claims, public_status(delivery.status));
        (is_same && found == (seen.claims, status)).then_some(place)
    }

    /// Finds the dead letters, provided that none has changed or been announced since it was read.
    pub(in crate::memory) fn unannounced(&self, letters: &[Delivery]) -> Option<Vec<Place>> {
        let find = |seen| {
            let place = self.as_seen(seen, DeliveryStatus::Dead)?;
            (!self.delivery(place)?.1.is_announced).then_some(place)
        };
        letters.iter().map(find).collect()
    }

    fn revive(&mut self, seen: &Delivery, due_at: Timestamp) -> Hit {
        let place = self.as_seen(seen, DeliveryStatus::Dead)?;
        self.set_status(place, Some(Status::Pending), |delivery| {
            delivery.claims += 1;
            delivery.attempts = 0;
            delivery.is_announced = false;
            delivery.due_at = due_at;
        });
        Some(())
    }

    fn discard(&mut self, seen: &Delivery, status: DeliveryStatus) -> Hit {
        self.remove_unhandled(self.as_seen(seen, status)?)
    }

    pub(in crate::memory) fn remove_unhandled(&mut self, place: Place) -> Hit {
        let is_first: bool = self.delivery(place)?.1.claims < RERUN_CLAIMS;
        self.set_status(place, None, |_| {});
        let row = self.events.get_mut(&place.position)?;
        row.removed.extend(is_first.then_some(place.queue));
        Some(())
    }

    fn run_now(&mut self, seen: &Delivery, now: Timestamp) -> Hit {
        let place = self.as_seen(seen, DeliveryStatus::Pending)?;
        self.delivery(place).filter(|(_, own)| own.due_at > now)?;
        self.bring_forward(place, now, |_, _| true);
        self.set_status(place, Some(Status::Pending), |own| own.claims += 1);
        Some(())
    }

    fn give_up(&mut self, seen: &Delivery, error: &str, is_parked: bool, now: Timestamp) -> Hit {
        let place = self.as_seen(seen, DeliveryStatus::Pending)?;
        self.set_status(
            place,
            Some(Status::Dead { at: now, is_parked }),
            |delivery| {
                delivery.claims += 1;
                delivery.last_error = Some(error.to_owned());
                delivery.error_id = Some(ErrorId::of(seen.id.handler(), error));
            },
        );
        Some(())
    }

    fn deliver(&mut self, handler: &HandlerId, event: &EventId, now: Timestamp) -> Hit {
        let position = *self.ids.get(event)?;
        let row = self.events.get(&position)?;
        let is_delayed = row.due_at > row.stored_at;
        let due_at = if is_delayed { row.due_at } else { now };
        self.accepts(Some(row), handler).then(|| {
            let queue = self.queue_of(handler);
            self.add_pending(Place { queue, position }, due_at);
        })
    }

    fn deliver_again(&mut self, handler: &HandlerId, event: &EventId, now: Timestamp) -> Hit {
        let id = DeliveryId::new(handler.clone(), event.clone());
        let (place, outcome) = (self.place_of(&id)?, self.facts(&id)?.outcome());
        let row = self.events.get_mut(&place.position)?;
        (outcome == DeliveryOutcome::Done && !is_erased(&row.event)).then_some(())?;
        row.handlers.retain(|had| *had != place.queue);
        self.set_status(place, None, |_| {});
        self.deliver(handler, event, now)?;
        self.set_status(place, Some(Status::Pending), |own| {
            own.claims = RERUN_CLAIMS
        });
        Some(())
    }

    fn pause(&mut self, pause: &Pause) -> Hit {
        if self.pauses.contains_key(&pause.target) {
            return None;
        }
        self.pauses.insert(pause.target.clone(), pause.clone());
        self.paused.extend([pause.target.clone()]);
        Some(())
    }

    fn resume(&mut self, target: &PauseTarget, change: &Change) -> bool {
        let was_limited = change
            .ends_rate_limits_of()
            .is_some_and(|handler| self.rate_limits.end(handler));
        let may_end = |pause: &Pause| {
            change
                .only_pause_of()
                .is_none_or(|actor| pause.actor == actor)
        };
        let was_paused =
            self.pauses.get(target).is_some_and(may_end) && self.pauses.remove(target).is_some();
        self.paused = self.pauses.keys().cloned().collect();
        was_limited || was_paused
    }

    fn end_session(&mut self, owner: &str, now: Timestamp) -> Hit {
        let (&victim, row) = self.sessions.iter().find(|(_, row)| row.owner == owner)?;
        self.take_over(victim, &row.after_crash.clone(), now);
        Some(())
    }

    /// Returns the number of moved deliveries, or `None` while a session runs `from`.
    fn hand_over(&mut self, from: &HandlerId, to: &HandlerId, limit: usize) -> Option<u64> {
        if self.sessions.values().any(|s| s.handlers.contains(from)) {
            return None;
        }
        if from == to {
            return Some(0);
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
            let Some(row) = self.events.get_mut(&place.position) else {
                continue;
            };
            row.handlers.retain(|had| *had != place.queue);
            row.handed_over.push(place.queue);
            if !row.handlers.contains(&queue) {
                let place = Place { queue, ..place };
                self.add_pending(place, old.due_at);
                old.queue = queue;
                self.set_status(place, Some(old.status), |new| *new = old);
            }
        }
        Some(hits)
    }
}

/// Applies `change` to each item, and counts the hits.
fn count<T>(items: &[T], change: impl FnMut(&T) -> Hit) -> u64 {
    items.iter().filter_map(change).count() as u64
}
