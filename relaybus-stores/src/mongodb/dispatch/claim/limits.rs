//! The limits of one claim: those of the dispatcher's request, capped by how many more deliveries the session may hold.

use std::collections::BTreeMap;

use relaybus::registry::HandlerId;
use relaybus::store::queues::{QueueClaim, QueueSearch};
use relaybus::store::{ClaimRequest, TurnRequest};

/// The maximum number of deliveries that a session holds. The limit bounds the size of the session's document, which
/// lists them all, with ids of up to 1.3 kB each, and is rewritten by every claim.
const MAX_HELD: usize = 4_000;

#[derive(Clone, Debug)]
pub(super) struct ClaimLimits<'r> {
    pub(super) now: i64,
    pub(super) sweeps: bool,
    /// For each handler that may claim, the maximum number of runs. The next field, `runs`, limits the total over all
    /// handlers.
    pub(super) slots: BTreeMap<&'r HandlerId, usize>,
    pub(super) runs: usize,
    pub(super) run_length: usize,
    pub(super) deliveries: usize,
    pub(super) bytes: usize,
    pub(super) queues: Option<&'r QueueClaim>,
    pub(super) searches: &'r [QueueSearch],
}

impl<'r> ClaimLimits<'r> {
    pub(super) fn new(request: &TurnRequest<'r>, held: usize) -> Self {
        let claim = request.claim.unwrap_or(ClaimRequest::new(&[], 0, 0));
        let deliveries = MAX_HELD.saturating_sub(held);
        let runs = claim.limit.min(deliveries);
        let slots = claim
            .handlers
            .iter()
            .map(|slots| (&slots.handler, slots.limit.min(runs)));
        Self {
            now: request.now.as_micros(),
            sweeps: request.sweep,
            slots: slots.filter(|&(_, limit)| limit > 0).collect(),
            runs,
            run_length: claim.run_length.clamp(1, MAX_HELD),
            deliveries,
            bytes: claim.bytes.max(1),
            queues: claim.queues.filter(|_| runs > 0),
            searches: request.searches,
        }
    }

    pub(super) fn runs_of(&self, handler: &HandlerId) -> usize {
        self.slots
            .get(handler)
            .map_or(0, |&slots| slots.min(self.runs))
    }

    /// Subtracts one run from the total limit and from the limit of `handler`.
    pub(super) fn take_run(&mut self, handler: &HandlerId) {
        self.runs = self.runs.saturating_sub(1);
        if let Some(slots) = self.slots.get_mut(handler) {
            *slots = slots.saturating_sub(1);
        }
    }

    /// Subtracts one delivery of size `bytes` from the limits. Returns `false`, and subtracts nothing, if a limit is
    /// already used up.
    pub(super) fn take_delivery(&mut self, bytes: usize) -> bool {
        let has_room = self.deliveries > 0 && self.bytes > 0;
        if has_room {
            self.deliveries -= 1;
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        has_room
    }
}
