//! Decides which handlers and queues a claim may read. This is pure state without I/O; the stores only fetch.
//!
//! A claim is of one of two kinds. A *queued* claim reads the [queues](crate::store::queues) of one scheduled handler,
//! which `queues` chooses. A *plain* claim takes everything else in due order.
//!
//! # Rules
//!
//! 1. No claim includes a handler that is rate limited as a whole, and no claim reads the queues of a paused handler. The
//!    stores leave out the other paused deliveries, by the same [`PauseSet`].
//! 2. Scheduled handlers with due queues take turns.
//! 3. The two kinds alternate while plain claims find work. Otherwise every sixteenth claim is plain. A sweep brings the
//!    next plain claim forward, but never ahead of the one queued claim that may follow each plain one.
//! 4. A queued claim is always followed by another claim, so the dispatcher rests only after a plain one.
//!
//! Without scheduled handlers, every claim is plain and there are no searches.

mod queues;
#[cfg(test)]
mod tests;

use crate::clock::Timestamp;
use crate::handler_id::HandlerId;
use crate::store::queues::{QueueClaim, QueueEntry, QueueId, QueueRead, QueueSearch};
use crate::store::{HandlerSlots, PauseSet, RateLimits, Turn, TurnRequest};
use queues::{Queues, Staleness};

/// While plain claims find nothing, this many queued claims come between two of them.
const QUEUED_IN_A_ROW: u32 = 15;

#[derive(Debug)]
pub(super) struct Scheduler {
    handlers: Vec<(HandlerId, Queues)>,
    /// How many queued claims may come before the next plain one.
    queued_left: u32,
    last_was_plain: bool,
    paused: PauseSet,
}

impl Scheduler {
    pub(super) fn new(scheduled: &[HandlerId]) -> Self {
        Self {
            handlers: scheduled
                .iter()
                .map(|id| (id.clone(), Queues::new()))
                .collect(),
            queued_left: 0,
            last_was_plain: false,
            paused: PauseSet::default(),
        }
    }

    /// Records that new deliveries may be due.
    pub(super) fn wake(&mut self) {
        self.handlers
            .iter_mut()
            .for_each(|(_, queues)| queues.mark(Staleness::Woken));
    }

    /// Records that deliveries may be due anywhere, even behind a cursor. `handler` is `None` for all handlers.
    pub(super) fn rewind(&mut self, handler: Option<&HandlerId>) {
        for (id, queues) in &mut self.handlers {
            if handler.is_none_or(|handler| handler == id) {
                queues.mark(Staleness::Swept);
            }
        }
    }

    /// The searches for the next dispatch cycle.
    pub(super) fn searches(&mut self) -> Vec<QueueSearch> {
        let searches = self.handlers.iter_mut().filter_map(|(id, queues)| {
            Some(QueueSearch::new(id.clone(), queues.search()?.after()))
        });
        searches.collect()
    }

    /// Narrows `claimable` to the handlers of the next claim, and returns its queues unless it is plain.
    pub(super) fn plan(
        &mut self,
        claimable: &mut Vec<HandlerSlots>,
        limits: &RateLimits,
        sweeps: bool,
        now: Timestamp,
    ) -> Option<QueueClaim> {
        claimable.retain(|slots| limits.on(&slots.handler, None, now).is_none());
        if sweeps {
            self.queued_left = self.queued_left.min(u32::from(self.last_was_plain));
        }
        if self.queued_left == 0 {
            return None;
        }
        let claim = self.handlers.iter_mut().find_map(|(id, queues)| {
            let slots = slots_of(id, claimable, &self.paused)?;
            let skipped_tenants = limits.tenants(id, now);
            queues.forget_tenants(&skipped_tenants);
            let reads = queues.reads(slots.limit, now);
            (!reads.is_empty()).then(|| QueueClaim {
                handler: id.clone(),
                reads,
                skipped_tenants,
            })
        })?;
        claimable.retain(|slots| slots.handler == claim.handler);
        Some(claim)
    }

    /// The claim for the first delivery of one queue, which is a suspected poison message.
    pub(super) fn first_of(handler: &HandlerId, queue: &QueueId) -> QueueClaim {
        QueueClaim::new(handler.clone(), vec![QueueRead::new(queue.clone(), 1)])
    }

    /// Records the store's response, and sets `turn.more` if another claim is needed.
    pub(super) fn learn(
        &mut self,
        request: &TurnRequest<'_>,
        turn: &mut Turn,
        limits: &RateLimits,
    ) {
        if let Some(paused) = turn.paused.as_ref().filter(|_| !self.handlers.is_empty()) {
            self.paused = paused.iter().cloned().collect();
        }
        self.last_was_plain = request
            .claim
            .map_or(self.last_was_plain, |claim| claim.queues.is_none());
        match request.claim.map(|claim| (claim.queues, claim.limit)) {
            Some((Some(queues), limit)) => {
                self.claimed_queues(queues, limit, turn, request.now);
                turn.more = !turn.full;
            }
            Some((None, _)) => {
                let found_work = turn.more || !turn.runs.is_empty();
                self.queued_left = if found_work { 1 } else { QUEUED_IN_A_ROW };
            }
            None => {}
        }
        self.found(
            request.searches,
            std::mem::take(&mut turn.found),
            request.now,
        );
        let claimable = request.claim.map_or(&[][..], |claim| claim.handlers);
        for (id, queues) in &mut self.handlers {
            queues.forget_tenants(&limits.tenants(id, request.now));
            turn.more |=
                !turn.full && queues.has_work() && slots_of(id, claimable, &self.paused).is_some();
        }
    }

    fn found(&mut self, searches: &[QueueSearch], found: Vec<Vec<QueueEntry>>, now: Timestamp) {
        let mut found = found.into_iter();
        for search in searches {
            if let Some((_, queues)) = self
                .handlers
                .iter_mut()
                .find(|(id, _)| *id == search.handler)
            {
                queues.found(found.next().unwrap_or_default(), now);
            }
        }
    }

    /// Records the result of a queued claim for up to `limit` runs.
    fn claimed_queues(&mut self, claim: &QueueClaim, limit: usize, turn: &Turn, now: Timestamp) {
        self.queued_left = self.queued_left.saturating_sub(1);
        let Some(place) = self
            .handlers
            .iter()
            .position(|(id, _)| *id == claim.handler)
        else {
            return;
        };
        let heads = turn.runs.iter().filter_map(|run| run.deliveries.first());
        let runs = heads.filter_map(|head| {
            Some((
                head.queue.as_ref()?,
                (head.lease.due_at, head.lease.position),
            ))
        });
        let is_filled = turn.runs.len() >= limit;
        let queues = &mut self.handlers[place].1;
        queues.claimed(&claim.reads, runs, is_filled || turn.more || turn.full, now);
        if turn.more && !is_filled {
            // The store may have dropped unreadable deliveries, which makes their queues look empty.
            queues.mark(Staleness::Woken);
        }
        self.handlers.rotate_left(place + 1);
    }
}

/// The free slots of a handler, unless it has none or is paused.
fn slots_of<'a>(
    id: &HandlerId,
    claimable: &'a [HandlerSlots],
    paused: &PauseSet,
) -> Option<&'a HandlerSlots> {
    let slots = claimable.iter().find(|slots| slots.handler == *id);
    slots.filter(|_| !paused.blocks(id, None))
}
