//! Plans each claim: which handlers and queues it reads, and how much it takes. This is pure state without I/O; the stores
//! only fetch.
//!
//! An *ordinary* claim takes the deliveries of all handlers in `scope` in due order, up to the limits in `size`. A *narrow*
//! claim is for one handler. It reads that handler's [queues](crate::store::queues), which `queues` chooses, or fills its
//! batches as `width` says, or both. Before either, `shares` limits the slots that each handler may take.
//!
//! # Rules
//!
//! 1. No claim includes a handler that is rate limited as a whole, and no claim reads the queues of a paused handler. The
//!    stores leave out the other paused deliveries, by the same [`PauseSet`].
//! 2. Ordinary and narrow claims alternate, and handlers with due queues or a backlog for batches take turns.
//! 3. While ordinary claims find nothing, fifteen claims from queues may come between two of them. A sweep brings the next
//!    ordinary claim forward, but never ahead of the one claim from queues that may follow each ordinary one.
//! 4. A narrow claim is always followed by another claim, so the dispatcher rests only after an ordinary one.
//!
//! Without scheduling, batches and claiming ahead, every claim is ordinary and there are no searches.

mod demand;
mod queues;
mod scope;
mod shares;
mod size;
#[cfg(test)]
mod tests;
mod threshold;
mod width;

use std::sync::{Arc, Mutex};

pub(super) use self::shares::Shares;
pub(super) use self::size::{Capacity, Offer, Plan};
pub(super) use self::width::narrow_limits;
use super::poison::Suspect;
use crate::clock::Timestamp;
use crate::event::HandlerId;
use crate::panics::lock;
use crate::store::queues::{QueueClaim, QueueRead, QueueSearch};
use crate::store::{HandlerSlots, PauseSet, RateLimits, Turn, TurnRequest};
use queues::{Queues, Staleness};
use scope::Scope;
use width::Width;

/// While ordinary claims find nothing, this many claims from queues come between two of them.
const QUEUED_IN_A_ROW: u32 = 15;

/// A handler that can get narrow claims.
#[derive(Debug)]
struct Candidate {
    id: HandlerId,
    queues: Option<Queues>,
    width: Option<Width>,
}

#[derive(Debug)]
pub(super) struct Planner {
    /// In the order of their turns.
    candidates: Vec<Candidate>,
    scope: Scope,
    pub(super) shares: Shares,
    /// How many narrow claims may come before the next ordinary one.
    narrow_left: u32,
    /// Whether the latest claim was narrow.
    is_narrow: bool,
    /// Shared with the slots.
    paused: Arc<Mutex<PauseSet>>,
}

impl Planner {
    /// `handlers` has each handler's id, whether it is scheduled, and its batch size, which is 1 if it claims ahead.
    pub(super) fn new(
        handlers: impl Iterator<Item = (HandlerId, bool, Option<usize>)>,
        paused: Arc<Mutex<PauseSet>>,
    ) -> Self {
        let candidates = handlers.map(|(id, is_scheduled, size)| Candidate {
            id,
            queues: is_scheduled.then(Queues::new),
            width: size.map(Width::new),
        });
        Self {
            candidates: candidates
                .filter(|one| one.queues.is_some() || one.width.is_some())
                .collect(),
            scope: Scope::default(),
            shares: Shares::default(),
            narrow_left: 0,
            is_narrow: false,
            paused,
        }
    }

    fn scheduled(&mut self) -> impl Iterator<Item = (&HandlerId, &mut Queues)> {
        self.candidates
            .iter_mut()
            .filter_map(|one| Some((&one.id, one.queues.as_mut()?)))
    }

    fn width(&self, handler: &HandlerId) -> Option<&Width> {
        self.candidates
            .iter()
            .find(|one| one.id == *handler)?
            .width
            .as_ref()
    }

    /// Records that deliveries may be due, after a wake-up, a freed key or a stored retry. `handler` is `None` for all
    /// handlers.
    pub(super) fn wake(&mut self, handler: Option<&HandlerId>) {
        self.scope.wake(handler);
        self.mark_queues(handler, Staleness::Woken);
    }

    /// Records that a delivery of this handler becomes due again at `due_at`.
    pub(super) fn expect_retry(&mut self, handler: &HandlerId, due_at: Timestamp, now: Timestamp) {
        self.scope.expect(handler, due_at, now);
    }

    /// Records that a run has ended, so its handler may claim what had no slot.
    pub(super) fn reopen(&mut self, handler: &HandlerId) {
        self.scope.reopen(Some(handler));
    }

    /// Records that deliveries may be due anywhere, even behind a cursor. `handler` is `None` for all handlers.
    pub(super) fn rewind(&mut self, handler: Option<&HandlerId>) {
        self.scope.reopen(handler);
        self.mark_queues(handler, Staleness::Swept);
    }

    fn mark_queues(&mut self, handler: Option<&HandlerId>, staleness: Staleness) {
        for (id, queues) in self.scheduled() {
            if handler.is_none_or(|handler| handler == id) {
                queues.mark(staleness);
            }
        }
    }

    /// Plans the next dispatch cycle, and adds the handlers of its claim to the empty `claimable`.
    pub(super) fn plan(
        &mut self,
        capacity: &Capacity<'_>,
        offers: &mut [Offer],
        limits: &RateLimits,
        claimable: &mut Vec<HandlerSlots>,
    ) -> Plan {
        if capacity.sweeps {
            self.rewind(None);
        }
        self.scope.wake_for_retries(capacity.now);
        let searches = self.searches();
        for one in &self.candidates {
            if one.queues.as_ref().is_some_and(Queues::has_work) {
                self.scope.reopen(Some(&one.id));
            }
        }
        // The store continues a key in the cycle that completes its run.
        let is_open = |offer: &Offer| offer.has_ending_run || !self.scope.is_dry(&offer.handler);
        for offer in offers.iter_mut() {
            offer.may_have_work = is_open(offer)
                && (capacity.bytes > 0 || offer.used == 0)
                && limits.on(&offer.handler, None, capacity.now).is_none();
        }
        let mut plan = Plan::ordinary(capacity, offers, &mut self.shares);
        plan.searches = searches;
        for offer in offers.iter().filter(|offer| offer.slots > 0) {
            let is_wanted = match capacity.suspect {
                Some(suspect) => suspect.handler == offer.handler,
                None => is_open(offer),
            };
            if is_wanted {
                claimable.push(HandlerSlots::new(offer.handler.clone(), offer.runs));
            }
            plan.is_partial |= !is_wanted && capacity.suspect.is_none();
        }
        plan.queues = match capacity.suspect {
            Some(Suspect { handler, queue }) => {
                let read = queue.clone().map(|queue| vec![QueueRead::new(queue, 1)]);
                read.map(|read| QueueClaim::new(handler.clone(), read))
            }
            None => self.choose(claimable, plan.slots, capacity, limits),
        };
        if let [only] = &claimable[..] {
            match self.width(&only.handler) {
                Some(width) => width.fit(&mut plan, only.limit),
                None if plan.queues.is_some() => plan.limit = only.limit,
                None => {}
            }
        }
        if let Some(rate) = capacity.rate {
            plan.shorten_runs(rate);
        }
        plan
    }

    /// The searches for the next dispatch cycle.
    fn searches(&mut self) -> Vec<QueueSearch> {
        let search = |(id, queues): (&HandlerId, &mut Queues)| {
            Some(QueueSearch::new(id.clone(), queues.search()?.after()))
        };
        self.scheduled().filter_map(search).collect()
    }

    /// Chooses between an ordinary claim for `slots` runs and a narrow one, and returns the claim's queues if it reads any.
    fn choose(
        &mut self,
        claimable: &mut Vec<HandlerSlots>,
        slots: usize,
        capacity: &Capacity<'_>,
        limits: &RateLimits,
    ) -> Option<QueueClaim> {
        let (sweeps, now) = (capacity.sweeps, capacity.now);
        claimable.retain(|slots| limits.on(&slots.handler, None, now).is_none());
        let follows_ordinary: bool = !self.is_narrow;
        if sweeps {
            self.narrow_left = self.narrow_left.min(u32::from(follows_ordinary));
        }
        if claimable.is_empty() {
            return None;
        }
        for slots in claimable.iter_mut() {
            if let Some(width) = self.width(&slots.handler) {
                slots.limit = width.runs(slots.limit, capacity.bytes);
            }
        }
        self.is_narrow = false;
        if self.narrow_left == 0 {
            return None;
        }
        // A claim that can only go to one handler fills its batches anyway.
        let may_fill_batches: bool = follows_ordinary && !sweeps && claimable.len() > 1;
        let (place, queues) =
            self.candidates
                .iter_mut()
                .enumerate()
                .find_map(|(place, one)| {
                    let runs: usize = runs_of(&one.id, claimable, &self.paused)?;
                    let queues: Option<QueueClaim> = one.queues.as_mut().and_then(|queues| {
                        let skipped_tenants = limits.tenants(&one.id, now);
                        queues.forget_tenants(&skipped_tenants);
                        let (handler, reads) = (one.id.clone(), queues.reads(runs, now));
                        (!reads.is_empty()).then_some(QueueClaim {
                            handler,
                            reads,
                            skipped_tenants,
                        })
                    });
                    let fills_batches: bool = may_fill_batches
                        && one.width.as_ref().is_some_and(|width| {
                            width.has_backlog && (width.size > 1 || runs > slots)
                        });
                    (queues.is_some() || fills_batches).then_some((place, queues))
                })?;
        claimable.retain(|slots| slots.handler == self.candidates[place].id);
        self.candidates.rotate_left(place + 1);
        self.narrow_left -= 1;
        self.is_narrow = true;
        queues
    }

    /// Records the store's response, and sets `turn.more` if another claim is needed. `is_running` tells whether a handler
    /// has runs in flight.
    pub(super) fn learn(
        &mut self,
        request: &TurnRequest<'_>,
        turn: &mut Turn,
        limits: &RateLimits,
        is_running: impl Fn(&HandlerId) -> bool,
    ) {
        if let Some(paused) = turn.paused.take() {
            *lock(&self.paused) = paused.into_iter().collect();
        }
        if let Some(claim) = &request.claim {
            for one in &mut self.candidates {
                if let Some(width) = &mut one.width {
                    width.learn(&one.id, claim, turn, is_running(&one.id));
                }
                if let (Some(queues), Some(read)) = (&mut one.queues, claim.queues)
                    && read.handler == one.id
                {
                    claimed_queues(queues, read, claim.limit, turn, request.now);
                }
            }
            if self.is_narrow || claim.queues.is_some() {
                turn.more = !turn.full;
            } else {
                let found_work: bool = turn.more || !turn.runs.is_empty();
                self.narrow_left = if found_work { 1 } else { QUEUED_IN_A_ROW };
                turn.more |= self.scope.claimed(claim.handlers, turn);
            }
        }
        let mut found = std::mem::take(&mut turn.found).into_iter();
        for search in request.searches {
            if let Some((_, queues)) = self.scheduled().find(|(id, _)| **id == search.handler) {
                queues.found(found.next().unwrap_or_default(), request.now);
            }
        }
        let claimable: &[HandlerSlots] = request.claim.map_or(&[], |claim| claim.handlers);
        for Candidate { id, queues, .. } in &mut self.candidates {
            if let Some(queues) = queues {
                queues.forget_tenants(&limits.tenants(id, request.now));
                turn.more |= !turn.full
                    && queues.has_work()
                    && runs_of(id, claimable, &self.paused).is_some();
            }
        }
    }
}

/// Records the result of a claim from queues for up to `limit` runs.
fn claimed_queues(
    queues: &mut Queues,
    claim: &QueueClaim,
    limit: usize,
    turn: &Turn,
    now: Timestamp,
) {
    let heads = turn.runs.iter().filter_map(|run| run.deliveries.first());
    let runs = heads.filter_map(|head| {
        Some((
            head.queue.as_ref()?,
            (head.lease.due_at, head.lease.position),
        ))
    });
    let is_filled = turn.runs.len() >= limit;
    queues.claimed(&claim.reads, runs, is_filled || turn.more || turn.full, now);
    if turn.more && !is_filled {
        // The store may have dropped unreadable deliveries, which makes their queues look empty.
        queues.mark(Staleness::Woken);
    }
}

/// The number of runs that a handler may claim, unless it has no free slot or is paused.
fn runs_of(id: &HandlerId, claimable: &[HandlerSlots], paused: &Mutex<PauseSet>) -> Option<usize> {
    let slots: &HandlerSlots = claimable.iter().find(|slots| slots.handler == *id)?;
    (!lock(paused).blocks(id, None)).then_some(slots.limit)
}
