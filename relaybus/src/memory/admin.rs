//! Lists deliveries and events, and purges them.
//!
//! These walk the events from the oldest, under the mutex: a page costs what it passes over, and a
//! cursor skips all before it.

use std::sync::Arc;

use smallvec::SmallVec;

use super::state::{Delivery, EventRow, Place, State, Status};
use crate::envelope::{Envelope, RawPayload};
use crate::store::{
    DeliveryId, DeliveryPage, DeliveryQuery, DeliveryRecord, DeliveryStatus, EventPage, EventQuery,
    MAX_PAGE, PurgeRequest, Purged,
};

impl State {
    pub(super) fn list(&self, query: &DeliveryQuery) -> DeliveryPage {
        let limit = query.limit.clamp(1, MAX_PAGE);

        let start = query
            .after
            .as_ref()
            .map_or(i64::MIN, |cursor| cursor.position);
        let rows = self.events.range(start..).flat_map(|(&position, row)| {
            let found = self.matching(query, position, row).into_iter();
            found.map(move |delivery| (position, self.record(row, delivery)))
        });
        DeliveryPage::of(rows.take(limit + 1).collect(), limit)
    }

    pub(super) fn list_events(&self, query: &EventQuery) -> EventPage {
        let limit = query.limit.clamp(1, MAX_PAGE);
        let wanted = |event: &&Arc<Envelope<RawPayload>>| {
            query
                .event_type
                .as_ref()
                .is_none_or(|wanted| *wanted == event.event_type)
                && query.after.as_ref().is_none_or(|after| event.id > *after)
        };
        let mut found: Vec<_> = self
            .events
            .values()
            .map(|row| &row.event)
            .filter(wanted)
            .collect();
        found.sort_unstable_by(|one, other| one.id.cmp(&other.id));
        EventPage::of(
            found
                .into_iter()
                .take(limit + 1)
                .map(|event| (**event).clone())
                .collect(),
            limit,
        )
    }

    /// The deliveries of an event that the query asks for, by handler.
    fn matching<'a>(
        &'a self,
        query: &DeliveryQuery,
        position: i64,
        row: &'a EventRow,
    ) -> SmallVec<&'a Delivery, 4> {
        let event = &row.event;
        let is_other_event = query
            .event_type
            .as_ref()
            .is_some_and(|wanted| *wanted != event.event_type)
            || query
                .key
                .as_ref()
                .is_some_and(|wanted| event.key.as_ref() != Some(wanted));
        if is_other_event {
            return SmallVec::new();
        }
        let handler = |delivery: &Delivery| &self.queues[delivery.queue].handler;
        let is_wanted = |delivery: &&Delivery| {
            query
                .status
                .is_none_or(|wanted| wanted == public_status(delivery.status))
                && query
                    .handler
                    .as_ref()
                    .is_none_or(|wanted| wanted == handler(delivery))
                && query
                    .after
                    .as_ref()
                    .is_none_or(|at| (at.position, &at.handler) < (position, handler(delivery)))
        };
        let mut found: SmallVec<&Delivery, 4> = row.deliveries.iter().filter(is_wanted).collect();
        found.sort_unstable_by_key(|delivery| handler(delivery));
        found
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
            let is_old: bool = Some(last_use) < request.completed_before;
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
