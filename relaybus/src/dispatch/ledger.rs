//! The ledger: which runs this dispatcher holds, and how many of each handler.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::assignment::Assignment;
use super::schedule::Left;
use crate::engine::HandlerSpec;
use crate::envelope::{Envelope, RawPayload};
use crate::event::{EventId, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::{Claimed, HandlerSlots, Lease};

/// The delivery that a slot works on.
#[derive(Clone, Debug)]
pub(crate) struct Running {
    pub(crate) handler: HandlerId,
    pub(crate) event: Arc<Envelope<RawPayload>>,
    pub(crate) attempt: u32,
    /// By the monotonic clock.
    pub(crate) began: Duration,
    /// Reports about it so far.
    pub(super) told: u32,
}

impl Running {
    pub(super) fn new(claimed: &Claimed, began: Duration) -> Self {
        let (handler, event) = (claimed.lease.handler.clone(), claimed.event.clone());
        Self {
            handler,
            event,
            attempt: claimed.attempts.saturating_add(1),
            began,
            told: 0,
        }
    }
}

/// A run that a slot works on, or whose next delivery waits for the completion of the one before.
#[derive(Debug)]
pub(super) struct ActiveRun {
    pub(super) spec: Arc<HandlerSpec>,
    /// Index of the handler in the ledger.
    pub(super) handler: usize,
    /// What is still to be run after what the slot has.
    pub(super) rest: VecDeque<Claimed>,
    /// What its events take in memory, as far as it was claimed.
    pub(super) bytes: usize,
    /// What no other run may touch while this one lives: its key, or its event.
    pub(super) subject: Subject,
    /// The session that claimed it was lost; its results count for nothing, but it still runs.
    pub(super) orphaned: bool,
    /// What the slot works on: none while a completion is being written.
    pub(super) running: Option<Running>,
    /// What the slot goes on with by itself.
    pub(super) behind: VecDeque<Running>,
}

impl ActiveRun {
    /// A run of which nothing has been given to a slot.
    pub(super) fn new(spec: Arc<HandlerSpec>, handler: usize, subject: Subject) -> Self {
        let (rest, behind) = (VecDeque::new(), VecDeque::new());
        Self {
            spec,
            handler,
            rest,
            bytes: 0,
            subject,
            orphaned: false,
            running: None,
            behind,
        }
    }

    /// The slot begins with these at `now`.
    pub(super) fn begins(&mut self, deliveries: &[Claimed], now: Duration) {
        let mut all = deliveries.iter().map(|claimed| Running::new(claimed, now));
        self.running = all.next();
        self.behind.extend(all);
    }

    /// The slot has ended with one, and goes on with the next if it has one. What it ended with.
    pub(super) fn ends(&mut self, now: impl Fn() -> Duration) -> Option<Running> {
        let next = self.behind.pop_front().map(|next| Running {
            began: now(),
            ..next
        });
        std::mem::replace(&mut self.running, next)
    }
}

/// What a run occupies: nothing else of the same subject may run in this process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Subject {
    Key(HandlerId, OrderingKey),
    Event(HandlerId, EventId),
}

impl Subject {
    pub(super) fn of(lease: &Lease) -> Self {
        match &lease.key {
            Some(key) => Self::Key(lease.handler.clone(), key.clone()),
            None => Self::Event(lease.handler.clone(), lease.event_id.clone()),
        }
    }
}

#[derive(Debug)]
struct HandlerCount {
    spec: Arc<HandlerSpec>,
    /// Most runs at once.
    limit: usize,
    running: usize,
    /// Its last claim got less than it asked for: nothing more of it was due.
    ran_dry: bool,
    asked: usize,
    got: usize,
}

/// Runs that end with the next turn: it may claim for their slots and bytes.
#[derive(Debug, Default)]
pub(super) struct Ending {
    /// Their handlers, each once a run.
    handlers: Vec<usize>,
    bytes: usize,
}

/// What a claim may bring.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// Runs in all.
    pub(super) runs: usize,
    /// Bytes that their events may have.
    pub(super) bytes: usize,
}

/// Everything in flight.
#[derive(Debug)]
pub(super) struct Ledger {
    runs: Vec<Option<ActiveRun>>,
    vacant: Vec<usize>,
    active: usize,
    handlers: Vec<HandlerCount>,
    index: HashMap<HandlerId, usize>,
    orphans: usize,
    /// What the events of all runs take in memory.
    bytes: usize,
    /// A handler with free slots was not asked for, because there was no room for its events.
    crowded: bool,
}

impl Ledger {
    pub(super) fn new(assignment: &Assignment) -> Self {
        let counts: Vec<HandlerCount> = assignment
            .handlers
            .iter()
            .map(|(spec, limit)| HandlerCount {
                spec: spec.clone(),
                limit: *limit,
                running: 0,
                ran_dry: false,
                asked: 0,
                got: 0,
            })
            .collect();
        let index = counts
            .iter()
            .enumerate()
            .map(|(i, count)| (count.spec.id.clone(), i))
            .collect();
        Self {
            runs: Vec::new(),
            vacant: Vec::new(),
            active: 0,
            handlers: counts,
            index,
            orphans: 0,
            bytes: 0,
            crowded: false,
        }
    }

    pub(super) fn active(&self) -> usize {
        self.active
    }

    pub(super) fn spec(&self, handler: &HandlerId) -> Option<(usize, Arc<HandlerSpec>)> {
        let &index = self.index.get(handler)?;
        Some((index, self.handlers[index].spec.clone()))
    }

    pub(super) fn add(&mut self, run: ActiveRun) -> usize {
        self.active += 1;
        self.bytes = self.bytes.saturating_add(run.bytes);
        self.handlers[run.handler].running += 1;
        if let Some(place) = self.vacant.pop() {
            self.runs[place] = Some(run);
            return place;
        }
        self.runs.push(Some(run));
        self.runs.len() - 1
    }

    pub(super) fn get_mut(&mut self, run: usize) -> Option<&mut ActiveRun> {
        self.runs.get_mut(run)?.as_mut()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut ActiveRun> {
        self.runs.iter_mut().flatten()
    }

    pub(super) fn remove(&mut self, run: usize) -> Option<ActiveRun> {
        let removed = self.runs.get_mut(run)?.take()?;
        self.vacant.push(run);
        self.active -= 1;
        self.bytes = self.bytes.saturating_sub(removed.bytes);
        self.handlers[removed.handler].running -= 1;
        if removed.orphaned {
            self.orphans -= 1;
        }
        Some(removed)
    }

    /// Whether the handler of a run can run nothing else until this one ends.
    pub(super) fn fills_its_handler(&self, run: usize) -> bool {
        self.runs
            .get(run)
            .and_then(Option::as_ref)
            .is_some_and(|active| {
                let count = &self.handlers[active.handler];
                count.running >= count.limit
            })
    }

    /// Marks everything as left behind by a lost session.
    pub(super) fn orphan_all(&mut self) {
        for run in self.runs.iter_mut().flatten() {
            run.orphaned = true;
            run.rest.clear();
        }
        self.orphans = self.active;
    }

    /// Whether a run of a lost session still executes for this subject. Its retry waits for it.
    pub(super) fn blocks(&self, subject: &Subject) -> bool {
        self.orphans > 0
            && self
                .runs
                .iter()
                .flatten()
                .any(|run| run.orphaned && run.subject == *subject)
    }

    /// What these runs leave free when they end. `last` is an earlier answer, whose memory is used
    /// again.
    pub(super) fn ending(&self, runs: impl Iterator<Item = usize>, last: Ending) -> Ending {
        let mut ending = last;
        ending.handlers.clear();
        ending.bytes = 0;
        for run in runs {
            if let Some(run) = self.runs.get(run).and_then(Option::as_ref) {
                ending.handlers.push(run.handler);
                ending.bytes = ending.bytes.saturating_add(run.bytes);
            }
        }
        ending
    }

    /// What events take in memory once those runs have ended.
    pub(super) fn bytes_after(&self, ending: &Ending) -> usize {
        self.bytes.saturating_sub(ending.bytes)
    }

    /// The handlers with free slots once those runs have ended, and how many each may take, as far as
    /// there is room. Without any for more events only a handler that runs nothing takes one: the
    /// large events of one handler must not keep the others waiting.
    pub(super) fn claimable(&mut self, room: Room, ending: &Ending, into: &mut Vec<HandlerSlots>) {
        into.clear();
        // A turn that claims nothing changes nothing about who waits for room.
        self.crowded &= room.runs == 0;
        for &handler in &ending.handlers {
            self.handlers[handler].running -= 1;
        }
        for count in &mut self.handlers {
            let mut free = count.limit.saturating_sub(count.running).min(room.runs);
            if room.bytes == 0 && free > 0 {
                self.crowded = true;
                free = usize::from(count.running == 0);
            }
            count.asked = free;
            count.got = 0;
            if free > 0 {
                into.push(HandlerSlots::new(count.spec.id.clone(), free));
            }
        }
        // They have not ended yet.
        for &handler in &ending.handlers {
            self.handlers[handler].running += 1;
        }
    }

    pub(super) fn got(&mut self, handler: usize) {
        self.handlers[handler].got += 1;
    }

    /// A claim ended.
    pub(super) fn claim_ended(&mut self, left: Left) {
        for count in &mut self.handlers {
            if count.asked > 0 {
                count.ran_dry = left == Left::Nothing && count.got < count.asked;
            }
        }
    }

    /// Whether the end of this run may make another delivery claimable.
    pub(super) fn makes_room(&self, ended: &ActiveRun) -> bool {
        let keyed = matches!(ended.subject, Subject::Key(..));
        keyed || self.crowded || !self.handlers[ended.handler].ran_dry
    }

    pub(super) fn running_deliveries(&self) -> usize {
        self.runs
            .iter()
            .flatten()
            .map(|run| 1 + run.behind.len() + run.rest.len())
            .sum()
    }
}
