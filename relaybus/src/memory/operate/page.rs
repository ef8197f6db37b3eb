//! Lists of deliveries and of events, a page at a time. A page ends with the rank of its last item.

use crate::clock::Timestamp;
use crate::error::{ErrorInfo, Result};
use crate::event::{EventId, HandlerId, OrderingKey};
use crate::memory::admin::public_status;
use crate::memory::state::{self, EventRow, Place, State, Status};
use crate::store::DeliveryId;
use crate::store::operate::{
    DeadRange, Delivery, ErrorId, EventSearch, KEY_MATCHES, Listing, Page, StoredEvent,
    invalid_cursor,
};

/// What a list is sorted by.
type Rank = [i64; 3];

impl State {
    pub(super) fn page(
        &self,
        listing: &Listing,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Delivery>> {
        let handler = match listing {
            Listing::Unfinished(handler)
            | Listing::Key(handler, _)
            | Listing::Failing(handler)
            | Listing::Parked(handler) => handler,
            Listing::Dead(range) | Listing::DeadInOrder(range) => &range.handler,
            Listing::Unannounced(since) => {
                let ranked = self.events.iter().flat_map(|(&position, row)| {
                    row.deliveries.iter().filter_map(move |one| {
                        let (_, at) = death_of(one).filter(|(_, at)| at >= since)?;
                        let (rank, queue) =
                            ([at.as_micros(), position, one.queue as i64], one.queue);
                        (!one.is_announced).then_some((rank, Place { queue, position }))
                    })
                });
                return page_of(ranked, after, limit, |place| self.show(place));
            }
        };
        let ranked = self
            .deliveries_of(handler)
            .filter_map(|(place, row, delivery)| {
                Some((rank(listing, place.position, row, delivery)?, place))
            });
        page_of(ranked, after, limit, |place| self.show(place))
    }

    pub(super) fn ids_of_key(
        &self,
        key: &OrderingKey,
        after: Option<&str>,
    ) -> Result<Page<EventId>> {
        let own = self
            .events
            .iter()
            .filter(|(_, row)| row.event.key.as_ref() == Some(key));
        page_of(
            own.map(|(at, row)| ([0, 0, -at], row)),
            after,
            KEY_MATCHES,
            |row| Some(row.event.id.clone()),
        )
    }

    pub(super) fn search(
        &self,
        search: EventSearch<'_>,
        limit: usize,
    ) -> Result<Page<StoredEvent>> {
        let show = |row| self.show_event(row);
        let items = match search {
            EventSearch::Ids(ids) => {
                let positions: std::collections::BTreeSet<_> =
                    ids.iter().filter_map(|id| self.ids.get(id)).collect();
                let rows = positions.into_iter().filter_map(|at| self.events.get(at));
                rows.take(limit).map(show).collect()
            }
            EventSearch::Prefix(prefix) => {
                let begins_so = |row: &&EventRow| row.event.id.as_str().starts_with(prefix);
                self.events
                    .values()
                    .filter(begins_so)
                    .take(limit)
                    .map(show)
                    .collect()
            }
            EventSearch::Newest(after) => {
                let ranked = self.events.iter().map(|(at, row)| ([0, 0, -at], row));
                return page_of(ranked, after, limit, |row| Some(show(row)));
            }
        };
        Ok(Page { items, next: None })
    }

    /// All that a handler has, in the order of their events.
    pub(super) fn deliveries_of(
        &self,
        handler: &HandlerId,
    ) -> impl Iterator<Item = (Place, &EventRow, &state::Delivery)> {
        let queue = self.names.get(handler).copied();
        self.events.iter().filter_map(move |(&position, row)| {
            let queue = queue?;
            Some((Place { queue, position }, row, row.delivery(queue)?))
        })
    }

    /// A delivery as operators see it, unless it is completed.
    pub(super) fn show(&self, place: Place) -> Option<Delivery> {
        let (row, delivery) = self.delivery(place)?;
        let session = match delivery.status {
            Status::Completed { .. } => return None,
            Status::Processing { session } => self.sessions.get(&session),
            Status::Pending | Status::Dead { .. } => None,
        };
        let (error_id, died_at) = death_of(delivery).unzip();
        let handler = self.queues[place.queue].handler.clone();
        Some(Delivery {
            id: DeliveryId::new(handler, row.event.id.clone()),
            event_type: row.event.event_type.clone(),
            key: row.key.clone(),
            status: public_status(delivery.status),
            attempts: delivery.attempts,
            due_at: delivery.due_at,
            stored_at: row.stored_at,
            died_at,
            is_parked: delivery.status.is_parked(),
            session: session.map(|session| session.owner.clone()),
            error: delivery
                .last_error
                .as_deref()
                .and_then(ErrorInfo::from_json),
            error_id,
            failures: delivery.failures.clone(),
            position: place.position,
            claims: delivery.claims,
        })
    }

    pub(super) fn show_event(&self, row: &EventRow) -> StoredEvent {
        let handler = |&queue: &usize| self.queues[queue].handler.clone();
        StoredEvent {
            envelope: (*row.event).clone(),
            stored_at: row.stored_at,
            handlers: row.handlers.iter().map(handler).collect(),
            removed: row.removed.iter().map(handler).collect(),
            handed_over: row.handed_over.iter().map(handler).collect(),
        }
    }
}

/// Where a delivery of the listing's handler is in it, if it is.
fn rank(
    listing: &Listing,
    position: i64,
    row: &EventRow,
    delivery: &state::Delivery,
) -> Option<Rank> {
    let is_unfinished = matches!(delivery.status, Status::Pending | Status::Processing { .. });
    let by_time = is_unfinished.then_some([0, delivery.due_at.as_micros(), position]);
    let in_order = [0, 0, position];
    match listing {
        Listing::Unfinished(_) => by_time,
        Listing::Failing(_) => by_time.filter(|_| row.key.is_some() && delivery.attempts > 0),
        Listing::Parked(_) => delivery.status.is_parked().then_some(in_order),
        Listing::Key(_, key) => {
            (is_unfinished && row.key.as_ref() == Some(key)).then_some(in_order)
        }
        Listing::Dead(range) => death_in(range, delivery)
            .map(|(kind, at)| [kind.0.into(), at.as_micros().saturating_neg(), -position]),
        Listing::DeadInOrder(range) => death_in(range, delivery).map(|_| in_order),
        Listing::Unannounced(_) => None,
    }
}

pub(super) fn death_in(
    range: &DeadRange,
    delivery: &state::Delivery,
) -> Option<(ErrorId, Timestamp)> {
    death_of(delivery).filter(|(kind, at)| {
        range.died.contains(at) && range.error_id.is_none_or(|wanted| wanted == *kind)
    })
}

/// Of what and when a dead letter died.
pub(super) fn death_of(delivery: &state::Delivery) -> Option<(ErrorId, Timestamp)> {
    let Status::Dead { at, .. } = delivery.status else {
        return None;
    };
    Some((delivery.error_id?, at))
}

fn page_of<R, T>(
    ranked: impl Iterator<Item = (Rank, R)>,
    after: Option<&str>,
    limit: usize,
    show: impl Fn(R) -> Option<T>,
) -> Result<Page<T>> {
    let after = after.map(read_rank).transpose()?;
    let mut found: Vec<_> = ranked.filter(|(rank, _)| Some(*rank) > after).collect();
    found.sort_unstable_by_key(|(rank, _)| *rank);
    found.truncate(limit.saturating_add(1));
    let shown = found
        .into_iter()
        .filter_map(|(rank, row)| Some((show(row)?, rank)));
    let cursor = |[kind, time, position]: &Rank| format!("{kind}.{time}.{position}");
    Ok(Page::of(shown.collect(), limit, cursor))
}

fn read_rank(text: &str) -> Result<Rank> {
    let numbers: Option<Vec<i64>> = text.split('.').map(|part| part.parse().ok()).collect();
    let rank = numbers.and_then(|numbers| numbers.try_into().ok());
    rank.ok_or_else(|| invalid_cursor(text))
}
