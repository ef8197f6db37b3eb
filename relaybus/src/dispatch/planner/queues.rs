//! Chooses the queues that the next claim of one handler reads. This is pure state without I/O.
//!
//! # Rules
//!
//! 1. *High priority goes first.* Every claim reads the high queue, which all tenants share.
//! 2. *Tenants take turns.* A claim then reads the known normal queues in rotation, or the low queues if no normal one
//!    is known. It reads as many queues as it has slots, each for an equal share, or twice as many while queues run
//!    empty. A queue that was served moves to the back, and one that runs empty is forgotten.
//! 3. *Nothing starves.* In every eighth claim, a priority that has waited for more than a minute goes first. It
//!    overtakes high priority only if that filled the previous claim.
//! 4. *Searches find the queues.* A search starts at every sweep, and at a wake-up while no queue is known. It looks at
//!    the oldest due deliveries, so delayed ones cost nothing. If those do not show everything, it visits each queue.
//! 5. *A rate-limited tenant is not read.* Its queues are forgotten, and the first sweep after the limit finds them.
//!
//! Each queue has a cursor, which every sweep resets. A delivery that commits behind a cursor therefore waits for at
//! most one poll interval.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use crate::clock::Timestamp;
use crate::event::{Priority, Scheduling};
use crate::store::queues::{QueueEntry, QueueId, QueueRead, SEARCH_STEP};

/// The maximum number of tenants' queues in one claim.
const MAX_READS: usize = 48;
/// A priority that has waited for longer than this gets one claim in [`OVERDUE_EVERY`].
const OVERDUE: Duration = Duration::from_secs(60);
const OVERDUE_EVERY: u64 = 8;
/// How far before now the cursor of an empty high queue stays, for transactions that commit late.
const LOOK_BACK: Duration = Duration::from_secs(5);

type Cursor = (Timestamp, i64);

/// A queue that had due deliveries when it was last seen.
#[derive(Debug)]
struct Known {
    queue: QueueId,
    after: Option<Cursor>,
    /// The due time of its first delivery, or of the one before that.
    due_at: Timestamp,
}

/// Why the known queues may be incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Staleness {
    Fresh,
    Woken,
    Swept,
}

/// The next step of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Oldest,
    FirstQueues,
    After(QueueId),
}

impl Step {
    /// The value for `QueueSearch::after`.
    pub(super) fn after(&self) -> Option<QueueId> {
        match self {
            Self::Oldest => None,
            Self::FirstQueues => Some(QueueId::stored("")),
            Self::After(queue) => Some(queue.clone()),
        }
    }
}

#[derive(Debug)]
pub(super) struct Queues {
    high: QueueRead,
    /// Whether a search has found high-priority deliveries that no claim has exhausted since.
    has_high: bool,
    high_filled_claim: bool,
    /// Whether a tenant's queue ran empty in the previous claim.
    ran_empty: bool,
    normal: VecDeque<Known>,
    low: VecDeque<Known>,
    /// The names of the queues in `normal` and `low`.
    names: HashSet<QueueId>,
    staleness: Staleness,
    search: Option<Step>,
    claims: u64,
}

impl Queues {
    pub(super) fn new() -> Self {
        Self {
            high: QueueRead::new(QueueId::new(&Scheduling::new(Priority::High)), 0),
            has_high: false,
            high_filled_claim: false,
            ran_empty: false,
            normal: VecDeque::new(),
            low: VecDeque::new(),
            names: HashSet::new(),
            staleness: Staleness::Woken,
            search: None,
            claims: 0,
        }
    }

    pub(super) fn mark(&mut self, staleness: Staleness) {
        self.staleness = self.staleness.max(staleness);
        if staleness == Staleness::Swept {
            self.high.after = None;
            let all = self.normal.iter_mut().chain(&mut self.low);
            all.for_each(|known| known.after = None);
        }
    }

    /// Whether another dispatch cycle may find a delivery.
    pub(super) fn has_work(&self) -> bool {
        self.knows_any() || self.search.is_some() || self.staleness != Staleness::Fresh
    }

    fn knows_any(&self) -> bool {
        self.has_high || !self.names.is_empty()
    }

    /// The search step for the next dispatch cycle. It stays the same until [`Queues::found`] has its result.
    pub(super) fn search(&mut self) -> Option<&Step> {
        let first = match (self.staleness, self.knows_any()) {
            (Staleness::Fresh, _) | (Staleness::Woken, true) => None,
            (Staleness::Swept, true) => Some(Step::FirstQueues),
            (Staleness::Woken | Staleness::Swept, false) => Some(Step::Oldest),
        };
        if self.search.is_none() && first.is_some() {
            (self.search, self.staleness) = (first, Staleness::Fresh);
        }
        self.search.as_ref()
    }

    pub(super) fn found(&mut self, entries: Vec<QueueEntry>, now: Timestamp) {
        let last = entries.last().filter(|_| entries.len() >= SEARCH_STEP);
        self.search = last.map(|last| match self.search {
            Some(Step::Oldest) => Step::FirstQueues,
            _ => Step::After(last.queue.clone()),
        });
        for QueueEntry { queue, due_at } in entries.into_iter().filter(|entry| entry.due_at <= now)
        {
            if queue.priority() == Priority::High {
                (self.has_high, self.high.after) = (true, None);
            } else if self.names.insert(queue.clone()) {
                self.rotation(queue.priority()).push_back(Known {
                    queue,
                    after: None,
                    due_at,
                });
            }
        }
    }

    /// Forgets the queues of these tenants.
    pub(super) fn forget_tenants(&mut self, tenants: &[String]) {
        for tenant in tenants {
            for priority in [Priority::Normal, Priority::Low] {
                let queue = QueueId::new(&Scheduling::new(priority).tenant(tenant));
                if self.names.remove(&queue) {
                    self.rotation(priority).retain(|known| known.queue != queue);
                }
            }
        }
    }

    /// The reads of a claim for `slots` runs. There are none if no queue is ready to be read.
    pub(super) fn reads(&self, slots: usize, now: Timestamp) -> Vec<QueueRead> {
        let overdue = self.overdue(now);
        // The first step of a search may yet find normal queues.
        let is_searching = matches!(self.search, Some(Step::Oldest | Step::FirstQueues));
        let usual = match (self.normal.is_empty(), is_searching) {
            (true, false) => &self.low,
            _ => &self.normal,
        };
        let rotation = overdue.unwrap_or(usual);
        if rotation.is_empty() && !self.has_high {
            return Vec::new();
        }
        let wanted = if self.ran_empty {
            slots.saturating_mul(2)
        } else {
            slots
        };
        let count = rotation.len().min(wanted).min(MAX_READS);
        let reads = rotation.iter().take(count).map(|known| QueueRead {
            queue: known.queue.clone(),
            limit: slots.div_ceil(count),
            after: known.after,
        });
        let mut reads: Vec<QueueRead> = reads.collect();
        let place = if overdue.is_some() && self.high_filled_claim {
            reads.len()
        } else {
            0
        };
        reads.insert(
            place,
            QueueRead {
                limit: slots,
                ..self.high.clone()
            },
        );
        reads
    }

    /// The rotation that goes first in this claim because it has waited for too long. The two priorities alternate.
    fn overdue(&self, now: Timestamp) -> Option<&VecDeque<Known>> {
        let turn = self.claims + 1;
        let order = match turn % (2 * OVERDUE_EVERY) {
            0 => [&self.normal, &self.low],
            OVERDUE_EVERY => [&self.low, &self.normal],
            _ => return None,
        };
        order.into_iter().find(|rotation| {
            rotation
                .front()
                .is_some_and(|known| now.since(known.due_at) > OVERDUE)
        })
    }

    /// Records what `reads` returned: the queue and the cursor of each run. `is_cut` means that the store stopped at
    /// a limit of the claim, so it did not reach the queues behind the last one that it served.
    pub(super) fn claimed<'q>(
        &mut self,
        reads: &[QueueRead],
        runs: impl Iterator<Item = (&'q QueueId, Cursor)>,
        is_cut: bool,
        now: Timestamp,
    ) {
        self.claims += 1;
        let mut served: HashMap<&QueueId, (usize, Cursor)> = HashMap::new();
        for (queue, cursor) in runs {
            let (count, last) = served.entry(queue).or_insert((0, cursor));
            (*count, *last) = (*count + 1, cursor.max(*last));
        }
        let last_served = reads
            .iter()
            .rposition(|read| served.contains_key(&read.queue));
        let reached = if is_cut {
            last_served.map_or(0, |last| last + 1)
        } else {
            reads.len()
        };
        let first_tenant = reads.iter().position(|read| read.queue != self.high.queue);
        (self.high_filled_claim, self.ran_empty) = (false, false);
        for (index, read) in reads.iter().enumerate().take(reached) {
            let may_be_cut = is_cut && index + 1 == reached;
            let served = served.get(&read.queue);
            let goes_on = served.filter(|(count, _)| *count >= read.limit || may_be_cut);
            // A queue that got less than its share goes first next time. Only once, or it could keep that place forever.
            let is_short = served.is_some_and(|(count, _)| *count < read.limit);
            let stays = is_short && first_tenant.is_some_and(|first| first < index);
            self.move_on(&read.queue, goes_on.map(|(_, cursor)| *cursor), stays, now);
        }
    }

    /// Moves a queue that was read to the back, unless it `stays`. Without a `cursor` it ran empty, and is forgotten.
    fn move_on(&mut self, queue: &QueueId, cursor: Option<Cursor>, stays: bool, now: Timestamp) {
        if queue.priority() == Priority::High {
            (self.has_high, self.high_filled_claim) = (cursor.is_some(), cursor.is_some());
            let recent = (now.before(LOOK_BACK), 0);
            self.high.after = Some(cursor.map_or(recent, |cursor| cursor.min(recent)));
            return;
        }
        let rotation = self.rotation(queue.priority());
        let place = rotation.iter().position(|known| known.queue == *queue);
        match (place.and_then(|place| rotation.remove(place)), cursor) {
            (Some(known), Some((due_at, _))) => {
                let place = if stays { 0 } else { rotation.len() };
                rotation.insert(
                    place,
                    Known {
                        after: cursor,
                        due_at,
                        ..known
                    },
                );
            }
            _ => self.ran_empty |= self.names.remove(queue),
        }
    }

    fn rotation(&mut self, priority: Priority) -> &mut VecDeque<Known> {
        match priority {
            Priority::Low => &mut self.low,
            Priority::High | Priority::Normal => &mut self.normal,
        }
    }
}
