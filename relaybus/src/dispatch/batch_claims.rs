//! Decides how much a claim takes for handlers with `batch`. This is pure state without I/O.
//!
//! An ordinary claim asks for one run per free slot, because it cannot know which handlers will get the runs. That
//! does not fill a batch. A *wide* claim asks for one handler alone, and for a whole batch per free slot.
//!
//! # Rules
//!
//! 1. A claim that can only go to one handler with `batch` is always wide. That includes a claim from its queues.
//! 2. Otherwise ordinary claims find out which handlers have a backlog. Each is followed by at most one wide claim, for
//!    those handlers in turn.
//! 3. A claim that leaves out other handlers is always followed by an ordinary one, and a sweep is always ordinary. So
//!    batches starve no handler, and an idle bus makes no additional claims.

use std::collections::VecDeque;

use super::assignment::Assignment;
use crate::handler_id::HandlerId;
use crate::store::{ClaimRequest, HandlerSlots, Turn};

/// A store need not count smaller events toward the limit of bytes, so a wide claim assumes this size.
const UNCOUNTED_BYTES: usize = 4_096;

/// A busy key cannot be claimed while its run is being handled, so a run holds several batches to spare claims.
const BATCHES_PER_RUN: usize = 4;

const RUN_GROWTH: usize = 4;

#[derive(Debug)]
struct Demand {
    handler: HandlerId,
    size: usize,
    has_backlog: bool,
    /// The expected length of its runs, from its last claim. Long runs fill a batch with fewer keys.
    run_length: usize,
}

#[derive(Debug)]
pub(super) struct BatchClaims {
    handlers: VecDeque<Demand>,
    /// Whether the last claim left out handlers in favour of one with a backlog.
    has_narrowed: bool,
}

impl BatchClaims {
    pub(super) fn new(assignment: &Assignment) -> Self {
        let handlers = assignment.handlers.iter().filter_map(|(spec, _)| {
            Some(Demand {
                handler: spec.id.clone(),
                size: spec.batch.as_ref()?.size,
                has_backlog: false,
                run_length: 1,
            })
        });
        Self {
            handlers: handlers.collect(),
            has_narrowed: false,
        }
    }

    fn demand(&self, handler: &HandlerId) -> Option<&Demand> {
        self.handlers.iter().find(|one| one.handler == *handler)
    }

    /// Converts the free slots of handlers with `batch` to numbers of runs. `bytes` is the room for events.
    pub(super) fn widen(&self, claimable: &mut [HandlerSlots], bytes: usize) {
        for slots in claimable {
            if let Some(demand) = self.demand(&slots.handler) {
                let events = slots.limit.saturating_mul(demand.size);
                let runs = events.min(bytes / UNCOUNTED_BYTES) / demand.run_length;
                slots.limit = slots.limit.max(runs);
            }
        }
    }

    /// Narrows a claim that is not for queues to one handler with a backlog, if it is the turn of such a claim.
    pub(super) fn narrow(&mut self, claimable: &mut Vec<HandlerSlots>, sweeps: bool) {
        if std::mem::take(&mut self.has_narrowed) || sweeps || claimable.len() < 2 {
            return;
        }
        let is_next = |demand: &Demand| {
            demand.has_backlog
                && claimable
                    .iter()
                    .any(|slots| slots.handler == demand.handler)
        };
        if let Some(place) = self.handlers.iter().position(is_next) {
            claimable.retain(|slots| slots.handler == self.handlers[place].handler);
            self.handlers.rotate_left(place + 1);
            self.has_narrowed = true;
        }
    }

    /// Sets the limits of a claim for a single handler with `batch`. Their product fits the room for events.
    pub(super) fn fit(&self, claim: &mut ClaimRequest<'_>) {
        if let [slots] = claim.handlers
            && let Some(demand) = self.demand(&slots.handler)
        {
            let room = (claim.bytes / UNCOUNTED_BYTES).max(1);
            claim.limit = slots.limit.min(room / demand.run_length).max(1);
            let wanted = demand.size.saturating_mul(BATCHES_PER_RUN);
            claim.run_length = claim.run_length.max(wanted).min(room / claim.limit);
        }
    }

    /// Records the store's response, and sets `turn.more` if another claim is needed. `is_running` tells whether a
    /// handler has runs in flight, whose keys may have more events.
    pub(super) fn learn(
        &mut self,
        claim: &ClaimRequest<'_>,
        turn: &mut Turn,
        is_running: impl Fn(&HandlerId) -> bool,
    ) {
        for demand in &mut self.handlers {
            let lengths = turn.runs.iter().filter_map(|run| {
                let is_own = run.deliveries.first()?.lease.handler == demand.handler;
                is_own.then_some(run.deliveries.len())
            });
            let runs = lengths.clone().count();
            if runs > 0 {
                let was_cut = lengths.clone().any(|one| one >= claim.run_length);
                demand.has_backlog = turn.more || was_cut;
                demand.run_length = lengths.sum::<usize>().div_ceil(runs);
                if was_cut && runs < claim.limit {
                    // Few keys have many events, so the next claim needs fewer and longer runs.
                    demand.run_length *= RUN_GROWTH;
                }
            } else if matches!(claim.handlers, [only] if only.handler == demand.handler) {
                demand.has_backlog &= is_running(&demand.handler);
            }
        }
        turn.more |= self.has_narrowed && !turn.full;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_of_small_events_fits_the_byte_limit() {
        for (bytes, run_length) in [
            (0, 1),
            (1 << 20, 1),
            (1 << 20, 7),
            (1 << 20, 1_600),
            (64 << 20, 1),
        ] {
            let handler: HandlerId = HandlerId::new("h").unwrap();
            let claims = BatchClaims {
                handlers: VecDeque::from([Demand {
                    handler: handler.clone(),
                    size: 100,
                    has_backlog: true,
                    run_length,
                }]),
                has_narrowed: false,
            };
            let mut slots: [HandlerSlots; 1] = [HandlerSlots::new(handler, 10)];
            claims.widen(&mut slots, bytes);
            let mut claim = ClaimRequest::new(&slots, 10, 20);
            claim.bytes = bytes;
            claims.fit(&mut claim);
            let events: usize = claim.limit * claim.run_length;
            assert!(
                (1..=(bytes / UNCOUNTED_BYTES).max(1)).contains(&events),
                "{claim:?}"
            );
        }
    }
}
