//! Tracks the runs that a dispatcher has in flight, and how much of each handler's limit they use.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::assignment::Assignment;
use super::pace::Pace;
use super::planner::{Offer, Plan};
use crate::engine::HandlerSpec;
use crate::event::{Envelope, EventId, HandlerId, OrderingKey, RawPayload};
use crate::store::{Claimed, Lease, Run};

/// The size of a run's events in bytes.
pub(super) fn bytes_of(run: &Run) -> usize {
    run.deliveries.iter().map(Claimed::bytes).sum()
}

/// The delivery that a slot is processing.
#[derive(Clone, Debug)]
pub(crate) struct Running {
    pub(crate) handler: HandlerId,
    pub(crate) event: Arc<Envelope<RawPayload>>,
    pub(crate) attempt: u32,
    /// The start time, on the monotonic clock.
    pub(crate) began: Duration,
    /// How many times this delivery has been reported as overdue.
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

/// A slot that several runs occupy together. It is free when the last of them has ended.
pub(super) type SharedSlot = Arc<()>;

/// A run that a slot is processing, or whose next delivery is waiting for the previous completion.
#[derive(Debug)]
pub(super) struct ActiveRun {
    pub(super) spec: Arc<HandlerSpec>,
    /// The handler's index in [`InFlight`].
    pub(super) handler: usize,
    /// The deliveries of the run that have not been given to a slot yet.
    pub(super) rest: VecDeque<Claimed>,
    /// The size of the run's claimed events in bytes.
    pub(super) bytes: usize,
    /// The key or event that this run has exclusive use of.
    pub(super) subject: Subject,
    /// The session that claimed this run was lost. The handler is still running, but its results will be discarded.
    pub(super) orphaned: bool,
    /// The delivery that the slot is processing. `None` while a completion is being written.
    pub(super) running: Option<Running>,
    /// When a slot got its first delivery.
    pub(super) began: Option<Duration>,
    /// For a handler with `batch`, how many deliveries its slot began with.
    pub(super) batch_size: Option<usize>,
    /// The deliveries that the slot already has and will process next.
    pub(super) behind: VecDeque<Running>,
    /// Whether the run counts as only a part of a slot: see `runs::ahead`.
    pub(super) is_light: bool,
    /// `None` if the run has a slot of its own.
    pub(super) slot: Option<SharedSlot>,
    /// Whether an earlier run of its shared slot is still being handled.
    pub(super) is_waiting: bool,
    /// The run that its shared slot handles next.
    pub(super) next_in_slot: Option<usize>,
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
            began: None,
            batch_size: None,
            behind,
            is_light: false,
            slot: None,
            is_waiting: false,
            next_in_slot: None,
        }
    }

    /// Records that a slot starts on these deliveries at `now`.
    pub(super) fn begins(&mut self, deliveries: &[Claimed], now: Duration) {
        let mut all = deliveries.iter().map(|claimed| Running::new(claimed, now));
        self.began.get_or_insert(now);
        self.running = all.next();
        self.behind.extend(all);
    }

    /// Records that its shared slot has reached this run at `now`.
    pub(super) fn stops_waiting(&mut self, now: Duration) {
        self.is_waiting = false;
        if let Some(running) = &mut self.running {
            running.began = now;
        }
    }

    /// Advances to the slot's next delivery, if it has one, and returns the delivery that ended.
    pub(super) fn ends(&mut self, now: impl Fn() -> Duration) -> Option<Running> {
        let next = self.behind.pop_front().map(|next| Running {
            began: now(),
            ..next
        });
        std::mem::replace(&mut self.running, next)
    }
}

/// The key or unkeyed event that a run occupies. Only one run per subject may execute in a dispatcher.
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
    /// The maximum number of slots that the handler may occupy.
    limit: usize,
    /// The lower limit that the planner last set, to leave slots to other handlers.
    share: Option<usize>,
    /// The slots of the runs that are not light.
    running: usize,
    light: usize,
    pace: Option<Pace>,
    /// The last claim returned fewer runs than requested, so the handler had no more due deliveries.
    ran_dry: bool,
    /// See `Turn::caught_up`.
    is_caught_up: bool,
    /// The free slots of the last claim, and the runs that it requested and got for them.
    free: usize,
    asked: usize,
    got: usize,
}

impl HandlerCount {
    fn depth(&self) -> usize {
        self.pace.as_ref().map_or(1, Pace::depth)
    }

    fn light_slots(&self) -> usize {
        match self.light {
            0 => 0,
            light => light.div_ceil(self.depth()),
        }
    }

    fn used(&self) -> usize {
        self.running + self.light_slots()
    }
}

/// The runs that end with the next dispatch cycle. That cycle may already claim for their slots and bytes.
#[derive(Debug, Default)]
pub(super) struct Freed {
    /// The handler index of each run.
    handlers: Vec<usize>,
    bytes: usize,
}

/// The runs that a dispatcher has in flight.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    runs: Vec<Option<ActiveRun>>,
    vacant: Vec<usize>,
    /// The number of slots that the runs occupy, except for the light ones.
    occupied: usize,
    light: usize,
    handlers: Vec<HandlerCount>,
    index: HashMap<HandlerId, usize>,
    orphans: usize,
    /// The total size of all runs' events in bytes.
    bytes: usize,
    /// A handler with free slots was restricted in a claim, because the byte limit was reached.
    crowded: bool,
}

impl InFlight {
    pub(super) fn new(assignment: &Assignment) -> Self {
        let counts: Vec<HandlerCount> = assignment
            .handlers
            .iter()
            .map(|(spec, limit)| HandlerCount {
                spec: spec.clone(),
                limit: *limit,
                share: None,
                running: 0,
                light: 0,
                pace: spec.claims_ahead().then(Pace::new),
                free: 0,
                ran_dry: false,
                is_caught_up: false,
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
            handlers: counts,
            index,
            ..Self::default()
        }
    }

    pub(super) fn active(&self) -> usize {
        self.runs.len() - self.vacant.len()
    }

    pub(super) fn spec(&self, handler: &HandlerId) -> Option<(usize, Arc<HandlerSpec>)> {
        let &index = self.index.get(handler)?;
        Some((index, self.handlers[index].spec.clone()))
    }

    pub(super) fn occupied(&self) -> usize {
        let handlers: &[HandlerCount] = if self.has_light() {
            &self.handlers
        } else {
            &[]
        };
        self.occupied
            + handlers
                .iter()
                .map(HandlerCount::light_slots)
                .sum::<usize>()
    }

    pub(super) fn has_light(&self) -> bool {
        self.light > 0
    }

    /// Whether a handler that may use all `slots` has claimed enough runs ahead to fill each of them twice more.
    pub(super) fn has_work_ahead(&self, slots: usize) -> bool {
        let fills = |count: &HandlerCount| count.limit >= slots && count.light > 3 * slots;
        self.has_light() && self.handlers.iter().any(fills)
    }

    /// Whether the last claim requested more runs for this handler than it had free slots.
    pub(super) fn claimed_ahead(&self, handler: usize) -> bool {
        self.handlers[handler].asked > self.handlers[handler].free
    }

    /// The pace of a handler that claims ahead, and the free slots that it had in the last claim.
    pub(super) fn pace_and_slots(&mut self, handler: &HandlerId) -> Option<(&mut Pace, usize)> {
        let count: &mut HandlerCount = &mut self.handlers[*self.index.get(handler)?];
        Some((count.pace.as_mut()?, count.free))
    }

    pub(super) fn run_took(&mut self, run: usize, took: Duration) {
        if let Some(run) = &self.runs[run]
            && let Some(pace) = &mut self.handlers[run.handler].pace
        {
            pace.run_took(took);
        }
    }

    /// Resets the depth of each handler with a delivery that began at `before` or earlier.
    pub(super) fn slow_down_if_begun(&mut self, before: Duration) {
        for run in self.runs.iter().flatten() {
            if let Some(pace) = &mut self.handlers[run.handler].pace
                && run.running.as_ref().is_some_and(|one| one.began <= before)
            {
                pace.slow_down();
            }
        }
    }

    pub(super) fn is_running(&self, handler: &HandlerId) -> bool {
        let index = self.index.get(handler);
        index.is_some_and(|&index| self.handlers[index].running + self.handlers[index].light > 0)
    }

    /// The number of further slots that a handler's own limit and its share allow.
    pub(super) fn free_of(&self, handler: usize) -> usize {
        let count = &self.handlers[handler];
        count
            .share
            .unwrap_or(count.limit)
            .saturating_sub(count.used())
    }

    pub(super) fn used_by(&self, handler: usize) -> usize {
        self.handlers[handler].used()
    }

    /// Adds a run that shares its slot. The caller must drop `slot` before any of its runs ends.
    pub(super) fn add_to(&mut self, slot: &SharedSlot, mut run: ActiveRun) -> usize {
        let is_first = Arc::strong_count(slot) == 1;
        run.slot = Some(slot.clone());
        self.insert(run, usize::from(is_first))
    }

    /// Adds a run that has a slot of its own.
    pub(super) fn add(&mut self, run: ActiveRun) -> usize {
        let light: usize = usize::from(run.is_light);
        self.light += light;
        self.handlers[run.handler].light += light;
        self.insert(run, 1 - light)
    }

    fn insert(&mut self, run: ActiveRun, new_slots: usize) -> usize {
        self.occupied += new_slots;
        self.bytes = self.bytes.saturating_add(run.bytes);
        self.handlers[run.handler].running += new_slots;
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
        let mut removed = self.runs.get_mut(run)?.take()?;
        self.vacant.push(run);
        self.bytes = self.bytes.saturating_sub(removed.bytes);
        if removed.is_light {
            self.light -= 1;
            self.handlers[removed.handler].light -= 1;
        } else if (removed.slot.take()).is_none_or(|slot| Arc::into_inner(slot).is_some()) {
            self.occupied -= 1;
            self.handlers[removed.handler].running -= 1;
        }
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
            .is_some_and(|active| self.free_of(active.handler) == 0)
    }

    /// Marks all runs as orphans of a lost session.
    pub(super) fn orphan_all(&mut self) {
        for run in self.runs.iter_mut().flatten() {
            run.orphaned = true;
            run.rest.clear();
        }
        self.orphans = self.active();
    }

    /// Whether an orphaned run is still executing for this subject, in which case its retry must wait.
    pub(super) fn blocks(&self, subject: &Subject) -> bool {
        self.orphans > 0
            && self
                .runs
                .iter()
                .flatten()
                .any(|run| run.orphaned && run.subject == *subject)
    }

    /// Computes the capacity that these runs free when they end. The result overwrites `freed`, whose allocation is
    /// reused.
    pub(super) fn freed(&self, runs: impl Iterator<Item = usize>, freed: &mut Freed) {
        freed.handlers.clear();
        freed.bytes = 0;
        for run in runs {
            if let Some(run) = self.runs.get(run).and_then(Option::as_ref) {
                // A shared slot counts once, and only the last of its runs frees it.
                let frees_slot: bool = !run.is_light && run.slot.is_none();
                freed.handlers.extend(frees_slot.then_some(run.handler));
                freed.bytes = freed.bytes.saturating_add(run.bytes);
            }
        }
    }

    /// The bytes in flight once those runs have ended.
    pub(super) fn bytes_after(&self, freed: &Freed) -> usize {
        self.bytes.saturating_sub(freed.bytes)
    }

    /// Fills `into` with each handler's state once the `freed` runs have ended.
    pub(super) fn offers(&mut self, freed: &Freed, into: &mut Vec<Offer>) {
        for &handler in &freed.handlers {
            self.handlers[handler].running -= 1;
        }
        into.clear();
        into.extend(self.handlers.iter().map(|count| Offer {
            depth: count.depth(),
            used: count.used(),
            limit: count.limit,
            ..Offer::new(
                count.spec.id.clone(),
                count.limit.saturating_sub(count.used()),
            )
        }));
        for run in self.runs.iter().flatten() {
            let oldest = &mut into[run.handler].oldest_run;
            *oldest = oldest.iter().copied().chain(run.began).min();
        }
        // They have not ended yet.
        for &handler in &freed.handlers {
            self.handlers[handler].running += 1;
            into[handler].has_ending_run = true;
        }
    }

    /// Records what the planner has made of the offers.
    pub(super) fn claim_planned(&mut self, offers: &[Offer], plan: &Plan) {
        // A turn that claims nothing changes nothing about who waits for room.
        self.crowded = plan.is_crowded || (self.crowded && plan.slots == 0);
        for (count, offer) in self.handlers.iter_mut().zip(offers) {
            (count.free, count.asked, count.got) = (offer.slots, offer.runs, 0);
            count.share = offer.share;
            // A wake-up for a handler that is left out must not be forgotten.
            count.ran_dry &= !offer.may_have_work;
            count.is_caught_up &= !offer.may_have_work;
        }
    }

    pub(super) fn got(&mut self, handler: usize) {
        self.handlers[handler].got += 1;
    }

    /// Records the end of a claim, and whether more deliveries may be due.
    pub(super) fn claim_ended(&mut self, has_more: bool) {
        for count in &mut self.handlers {
            if count.asked > 0 {
                count.ran_dry = !has_more && count.got < count.asked;
            }
        }
    }

    /// Whether a handler may have due deliveries that its last claim did not take.
    pub(super) fn may_have_more(&self, handler: usize) -> bool {
        !self.handlers[handler].ran_dry
    }

    /// Whether the end of this run may make another delivery claimable.
    pub(super) fn makes_room(&self, ended: &ActiveRun) -> bool {
        let keyed = matches!(ended.subject, Subject::Key(..));
        let may_have_more = keyed || self.may_have_more(ended.handler);
        self.crowded || may_have_more && !self.needs_no_claim_after(&ended.spec.id)
    }

    pub(super) fn set_caught_up(&mut self, handler: &HandlerId, is_caught_up: bool) {
        if let Some(&index) = self.index.get(handler) {
            self.handlers[index].is_caught_up = is_caught_up;
        }
    }

    /// Whether this handler is caught up, and no other handler waits for its slots.
    pub(super) fn needs_no_claim_after(&self, handler: &HandlerId) -> bool {
        self.index
            .get(handler)
            .is_some_and(|&index| self.handlers[index].is_caught_up)
            && self
                .handlers
                .iter()
                .all(|count| count.ran_dry || count.is_caught_up)
    }

    pub(super) fn running_deliveries(&self) -> usize {
        self.runs
            .iter()
            .flatten()
            .map(|run| 1 + run.behind.len() + run.rest.len())
            .sum()
    }
}
