//! Counts, kinds of dead letters, and where one delivery stands.

use std::collections::{BTreeMap, HashSet};

use super::page::{death_in, death_of};
use crate::clock::Timestamp;
use crate::event::HandlerId;
use crate::memory::state::{self, Place, State, Status};
use crate::store::DeliveryId;
use crate::store::operate::{
    Chain, Count, Counting, DeadGroup, DeadRange, Delivery, DeliveryFacts, Queue,
};

impl State {
    pub(super) fn count_queues(&self, counting: Counting, now: Timestamp) -> Vec<Queue> {
        let in_use = |queue: &&state::Queue| {
            queue.counts.pending + queue.counts.processing + queue.counts.dead > 0
        };
        self.queues
            .iter()
            .filter(in_use)
            .map(|queue| self.count_queue(queue, counting, now))
            .collect()
    }

    /// Workers ask this again and again, so it walks what is pending and not the events.
    fn count_queue(&self, queue: &state::Queue, counting: Counting, now: Timestamp) -> Queue {
        let has_no_key = |position| {
            self.events
                .get(position)
                .is_some_and(|row| row.key.is_none())
        };
        let unkeyed = queue
            .due
            .iter()
            .filter_map(|(due_at, position)| has_no_key(position).then_some(due_at));
        let keyed = queue.keys.values().flat_map(|chain| chain.pending.values());
        let due: Vec<Timestamp> = unkeyed
            .chain(keyed)
            .copied()
            .filter(|&at| at <= now)
            .collect();
        Queue {
            handler: queue.handler.clone(),
            waiting: Count::Exact(due.len() as u64),
            later: Count::Exact(queue.counts.pending - due.len() as u64),
            processing: match counting {
                Counting::Exact => queue.counts.processing,
                Counting::Bounded | Counting::Any => 0,
            },
            dead: Count::Exact(queue.counts.dead),
            oldest_due_at: due.into_iter().min(),
        }
    }

    pub(super) fn count_retries(&self, handler: &HandlerId, after: Timestamp) -> Count {
        let all = self.deliveries_of(handler).map(|(_, _, one)| one);
        count(
            all.filter(|one| {
                one.status == Status::Pending && one.attempts > 0 && one.due_at > after
            }),
        )
    }

    pub(super) fn locate_deliveries(&self, ids: &[DeliveryId]) -> Vec<Delivery> {
        let mut seen: HashSet<Place> = HashSet::new();
        let places = ids.iter().filter_map(|id| self.place_of(id));
        let distinct = places.filter(|place| seen.insert(*place));
        distinct.filter_map(|place| self.show(place)).collect()
    }

    pub(super) fn facts(&self, id: &DeliveryId) -> Option<DeliveryFacts> {
        let Place { queue, position } = self.place_of(id)?;
        let row = self.events.get(&position)?;
        Some(DeliveryFacts {
            is_dead: row.delivery(queue).and_then(|own| match own.status {
                Status::Completed { .. } => None,
                status => Some(matches!(status, Status::Dead { .. })),
            }),
            is_listed: row.handlers.contains(&queue),
            is_removed: row.removed.contains(&queue),
            is_handed_over: row.handed_over.contains(&queue),
        })
    }

    pub(super) fn chain(&self, delivery: &Delivery) -> Option<Chain> {
        let queue = *self.names.get(delivery.id.handler())?;
        let chain = self.queues[queue].keys.get(delivery.key.as_ref()?)?;
        let queued = || chain.pending.keys().chain(&chain.parked);
        let unfinished = || chain.run.iter().chain(queued()).copied();
        let position = *chain.run.first().or_else(|| queued().min())?;
        Some(Chain {
            first: self.show(Place { queue, position })?,
            ahead: count(unfinished().filter(|&other| other < delivery.position)),
            behind: count(unfinished().filter(|&other| other > delivery.position)),
        })
    }

    pub(super) fn dead_groups(
        &self,
        handler: Option<&HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Vec<DeadGroup> {
        let mut groups = BTreeMap::new();
        for delivery in self.events.values().flat_map(|row| &row.deliveries) {
            let own = &self.queues[delivery.queue].handler;
            if let Some((kind, at)) = death_of(delivery)
                && handler.is_none_or(|wanted| wanted == own)
            {
                let (found, first, last) = groups.entry((own, kind)).or_insert((0, at, at));
                (*found, *first, *last) = (*found + 1, at.min(*first), at.max(*last));
            }
        }
        let groups = groups.into_iter().take(limit);
        groups
            .map(|((own, error_id), (found, first_at, last_at))| DeadGroup {
                handler: own.clone(),
                error_id,
                count: Count::up_to(found, counted),
                first_at,
                last_at,
            })
            .collect()
    }

    pub(super) fn count_dead(&self, range: &DeadRange) -> Count {
        let all = self.deliveries_of(&range.handler);
        count(all.filter_map(|(_, _, delivery)| death_in(range, delivery)))
    }
}

fn count(items: impl Iterator) -> Count {
    Count::Exact(items.count() as u64)
}
