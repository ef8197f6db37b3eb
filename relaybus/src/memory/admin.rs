//! Lists deliveries and events, and purges them.
//!
//! These walk the events from the oldest, under the mutex: a page costs what it passes over, and a
//! cursor skips all before it.

use smallvec::SmallVec;

use super::state::{Delivery, EventRow, Place, State, Status};
use crate::event::Envelope;
use crate::store::{
    DeliveryId, DeliveryPage, DeliveryQuery, DeliveryRecord, DeliveryStatus, EventPage, EventQuery,
    MAX_PAGE, PurgeRequest, Purged,
};

impl State {
    pub(super) fn list(&self, query: &DeliveryQuery) -> DeliveryPage {
        let limit = query.limit.clamp(1, MAX_PAGE);
        let (key, after) = (query.key.as_ref(), query.after.as_ref());
        let handler = |delivery: &Delivery| &self.queues[delivery.queue].handler;
        let is_wanted = |position: i64, event: &Envelope, delivery: &Delivery| {
            let (own, status) = (handler(delivery), public_status(delivery.status));
            query.event_type.iter().all(|of| *of == event.event_type)
                && (key.is_none() || key == event.key.as_ref())
                && query.status.is_none_or(|wanted| wanted == status)
                && query.handler.as_ref().is_none_or(|wanted| wanted == own)
                && after.is_none_or(|at| (at.position, &at.handler) < (position, own))
        };
        let start: i64 = after.map_or(i64::MIN, |cursor| cursor.position);
        let rows = self.events.range(start..).flat_map(|(&position, row)| {
            let mut found: SmallVec<&Delivery, 4> = row.deliveries.iter().collect();
            found.retain(|one| is_wanted(position, &row.event, one));
            found.sort_unstable_by_key(|one| handler(one));
            found
                .into_iter()
                .map(move |one| (position, self.record(row, one)))
        });
        DeliveryPage::of(rows.take(limit + 1).collect(), limit)
    }

    pub(super) fn list_events(&self, query: &EventQuery) -> EventPage {
        let limit = query.limit.clamp(1, MAX_PAGE);
        let is_wanted = |event: &&Envelope| {
            query.event_type.iter().all(|of| *of == event.event_type)
                && query.after.as_ref().is_none_or(|after| event.id > *after)
        };
        let events = self.events.values().map(|row| &*row.event);
        let mut found: Vec<&Envelope> = events.filter(is_wanted).collect();
        found.sort_unstable_by_key(|event| &event.id);
        EventPage::of(found.into_iter().take(limit + 1).cloned().collect(), limit)
    }

    fn record(&self, row: &EventRow, delivery: &Delivery) -> DeliveryRecord {
        let event = &row.event;
        let id = DeliveryId::new(
            self.queues[delivery.queue].handler.clone(),
            event.id.clone(),
        );
        let (ended_at, token) = match delivery.status {
            Status::Pending => (None, None),
            Status::Processing { session } => {
                (None, Some(row.token(delivery, session).to_string()))
            }
            Status::Completed { at } | Status::Dead { at, .. } => (Some(at), None),
        };
        DeliveryRecord {
            key: event.key.clone(),
            status: public_status(delivery.status),
            attempts: delivery.attempts,
            ended_at,
            is_parked: delivery.status.is_parked(),
            token,
            last_error: delivery.last_error.clone(),
            ..DeliveryRecord::new(id, event.event_type.clone(), delivery.due_at, row.stored_at)
        }
    }

    pub(super) fn place_of(&self, id: &DeliveryId) -> Option<Place> {
        Some(Place {
            queue: *self.names.get(id.handler())?,
            position: *self.ids.get(id.event_id())?,
        })
    }

    /// Deletes dead deliveries and completion records past their cutoffs, then the events that have
    /// nothing left and whose last completion (without one, whose storing) is past the cutoff.
    ///
    /// A call that ends at its limit leaves its place, so that many calls pass over
    /// the events once.
    pub(super) fn purge(&mut self, request: &PurgeRequest) -> Purged {
        let start = self.purge_from;
        let mut purged = Purged::default();
        let mut left = request.limit;
        let (mut deliveries, mut events): (Vec<Place>, Vec<i64>) = Default::default();
        for (&position, row) in self.events.range(start..).chain(self.events.range(..start)) {
            let past = row.deliveries.iter().filter(|one| is_past(one, request));
            let (count, last_use) = (
                past.clone().count(),
                row.completed_at.unwrap_or(row.stored_at),
            );
            let is_old: bool = Some(last_use) < request.completed_before
                && !(request.spares_waiting && row.handlers.is_empty());
            let takes_event: bool = is_old && count == row.deliveries.len();
            if count == 0 && !takes_event {
                continue;
            }
            if left == 0 {
                purged.more = true;
                self.purge_from = position;
                break;
            }
            // An event goes with all it has, so a call may delete a few rows more than its limit.
            left = left.saturating_sub(count + usize::from(takes_event));
            deliveries.extend(past.map(|&Delivery { queue, .. }| Place { queue, position }));
            events.extend(takes_event.then_some(position));
        }
        for place in deliveries {
            self.purge_delivery(place, &mut purged);
        }
        for row in events.iter().filter_map(|at| self.events.remove(at)) {
            self.ids.remove(&row.event.id);
            purged.events += 1;
        }
        purged
    }

    fn purge_delivery(&mut self, place: Place, purged: &mut Purged) {
        match self.delivery(place).map(|(_, delivery)| delivery.status) {
            Some(Status::Dead { .. }) => {
                purged.dead += 1;
                self.remove_unhandled(place);
            }
            Some(Status::Completed { .. }) => {
                purged.records += 1;
                self.set_status(place, None, |_| {});
            }
            Some(Status::Pending | Status::Processing { .. }) | None => {}
        }
    }
}

fn is_past(delivery: &Delivery, request: &PurgeRequest) -> bool {
    match delivery.status {
        Status::Pending | Status::Processing { .. } => false,
        Status::Completed { at } => request.completed_before.is_some_and(|before| at < before),
        Status::Dead { at, is_parked } => {
            !is_parked && request.dead_before.is_some_and(|before| at < before)
        }
    }
}

pub(super) fn public_status(status: Status) -> DeliveryStatus {
    match status {
        Status::Pending => DeliveryStatus::Pending,
        Status::Processing { .. } => DeliveryStatus::Processing,
        Status::Completed { .. } => DeliveryStatus::Completed,
        Status::Dead { .. } => DeliveryStatus::Dead,
    }
}
