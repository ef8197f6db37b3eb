//! The deliveries of one handler that can be claimed once they are due, in due order and by queue.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound::Excluded;
use std::ops::Bound::Unbounded;
use std::ops::Deref;

use crate::clock::Timestamp;
use crate::store::queues::{QueueEntry, QueueId, SEARCH_STEP};

/// When a delivery is due and its event's position: the order in which a handler's deliveries are claimed.
pub(super) type Due = (Timestamp, i64);

const FIRST: Due = (Timestamp::from_micros(i64::MIN), i64::MIN);
const LAST: Due = (Timestamp::MAX, i64::MAX);

/// It dereferences to all entries in due order.
#[derive(Debug, Default)]
pub(super) struct DueSet {
    all: BTreeSet<Due>,
    /// The queues of the handler's deliveries by position, except for those in the default queue.
    queues: HashMap<i64, QueueId>,
    /// The same entries as in `all`. It exists once a session has scheduled the handler.
    by_queue: Option<BTreeSet<(QueueId, Due)>>,
}

impl DueSet {
    pub(super) fn insert(&mut self, entry: Due) {
        self.all.insert(entry);
        if let Some(by_queue) = &mut self.by_queue {
            by_queue.insert((queue_of(&self.queues, entry), entry));
        }
    }

    pub(super) fn remove(&mut self, entry: &Due) {
        self.all.remove(entry);
        if let Some(by_queue) = &mut self.by_queue {
            by_queue.remove(&(queue_of(&self.queues, *entry), *entry));
        }
    }

    /// Sets the queue of a delivery before it is inserted, or forgets it after the delivery was deleted.
    pub(super) fn set_queue(&mut self, position: i64, queue: Option<QueueId>) {
        match queue {
            Some(queue) => drop(self.queues.insert(position, queue)),
            None if self.queues.is_empty() => {}
            None => drop(self.queues.remove(&position)),
        }
    }

    pub(super) fn keep_by_queue(&mut self) {
        let entries = self
            .all
            .iter()
            .map(|&entry| (queue_of(&self.queues, entry), entry));
        self.by_queue.get_or_insert_with(|| entries.collect());
    }

    /// The entries of one queue, in due order.
    pub(super) fn of_queue(&self, queue: &QueueId) -> impl Iterator<Item = Due> {
        let range = (queue.clone(), FIRST)..=(queue.clone(), LAST);
        let entries = self.by_queue.as_ref().map(|by_queue| by_queue.range(range));
        entries.into_iter().flatten().map(|(_, entry)| *entry)
    }

    pub(super) fn search(&self, after: Option<&QueueId>, now: Timestamp) -> Vec<QueueEntry> {
        let Some(after) = after else {
            let due = self.all.range(..=(now, i64::MAX)).take(SEARCH_STEP);
            return due
                .map(|&entry| QueueEntry::new(queue_of(&self.queues, entry), entry.0))
                .collect();
        };
        let next = |after: &QueueId| {
            let mut rest = self
                .by_queue
                .as_ref()?
                .range((Excluded((after.clone(), LAST)), Unbounded));
            rest.next()
                .map(|(queue, (due_at, _))| QueueEntry::new(queue.clone(), *due_at))
        };
        std::iter::successors(next(after), |last| next(&last.queue))
            .take(SEARCH_STEP)
            .collect()
    }
}

impl Deref for DueSet {
    type Target = BTreeSet<Due>;

    fn deref(&self) -> &BTreeSet<Due> {
        &self.all
    }
}

fn queue_of(queues: &HashMap<i64, QueueId>, (_, position): Due) -> QueueId {
    queues.get(&position).cloned().unwrap_or_default()
}
