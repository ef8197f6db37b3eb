//! The inputs and the result of planning a claim, and the arithmetic that turns free slots into runs.

use std::time::Duration;

use super::shares::Shares;
use crate::clock::Timestamp;
use crate::dispatch::poison::Suspect;
use crate::dispatch::rate_budget::Allowance;
use crate::event::HandlerId;
use crate::store::queues::{QueueClaim, QueueSearch};
use crate::store::{ClaimRequest, HandlerSlots};

/// A store need not count smaller events toward the limit of bytes, so a narrow claim assumes this size.
pub(super) const UNCOUNTED_BYTES: usize = 4_096;

/// What the dispatcher has room for, once the runs that end with the next dispatch cycle have ended.
#[derive(Debug)]
pub(in crate::dispatch) struct Capacity<'a> {
    pub(in crate::dispatch) slots: usize,
    pub(in crate::dispatch) bytes: usize,
    /// The configured limits of an ordinary claim.
    pub(in crate::dispatch) claim_limit: usize,
    pub(in crate::dispatch) run_length: usize,
    /// Whether handlers may claim ahead.
    pub(in crate::dispatch) claims_ahead: bool,
    pub(in crate::dispatch) rate: Option<Allowance>,
    /// If set, the claim takes one run from where this suspected poison message is.
    pub(in crate::dispatch) suspect: Option<&'a Suspect>,
    pub(in crate::dispatch) sweeps: bool,
    pub(in crate::dispatch) now: Timestamp,
    pub(in crate::dispatch) monotonic: Duration,
}

/// What one handler has room for. The planner lowers `slots` to those that the claim may fill, and sets `runs`.
#[derive(Debug)]
pub(in crate::dispatch) struct Offer {
    pub(in crate::dispatch) handler: HandlerId,
    pub(in crate::dispatch) slots: usize,
    pub(in crate::dispatch) runs: usize,
    /// The number of runs that count as one slot.
    pub(in crate::dispatch) depth: usize,
    /// The slots that it keeps occupying, and the most that it may occupy.
    pub(in crate::dispatch) used: usize,
    pub(in crate::dispatch) limit: usize,
    /// When its oldest run in flight began.
    pub(in crate::dispatch) oldest_run: Option<Duration>,
    pub(in crate::dispatch) has_ending_run: bool,
    /// Set by the planner: the most slots that it may occupy for now, if it must leave some to other handlers.
    pub(in crate::dispatch) share: Option<usize>,
    /// Set by the planner: whether a claim could return its deliveries, given a slot.
    pub(in crate::dispatch) may_have_work: bool,
}

/// What a dispatch cycle asks the store to find.
#[derive(Debug, Default)]
pub(in crate::dispatch) struct Plan {
    /// The number of slots that the claim may fill.
    pub(in crate::dispatch) slots: usize,
    /// Whether the limit of bytes has restricted a handler that has free slots.
    pub(in crate::dispatch) is_crowded: bool,
    pub(in crate::dispatch) searches: Vec<QueueSearch>,
    pub(super) limit: usize,
    pub(super) run_length: usize,
    pub(super) bytes: usize,
    pub(super) queues: Option<QueueClaim>,
    pub(super) is_partial: bool,
}

impl Offer {
    pub(in crate::dispatch) fn new(handler: HandlerId, slots: usize) -> Self {
        Self {
            handler,
            slots,
            runs: 0,
            depth: 1,
            used: 0,
            limit: slots,
            oldest_run: None,
            has_ending_run: false,
            share: None,
            may_have_work: true,
        }
    }

    pub(super) fn may_claim(&self) -> bool {
        self.may_have_work && self.slots > 0
    }

    /// Lets the handler take at most `slots` more.
    pub(super) fn cap(&mut self, slots: usize) {
        if slots < self.slots {
            (self.slots, self.share) = (slots, Some(self.used + slots));
        }
    }
}

impl Plan {
    /// Plans an ordinary claim, and sizes each offer for it. At the limit of bytes, only an idle handler may claim, and
    /// only one run, so that one handler's large events cannot starve the others.
    pub(super) fn ordinary(
        capacity: &Capacity<'_>,
        offers: &mut [Offer],
        shares: &mut Shares,
    ) -> Self {
        let calls = capacity.rate.map_or(usize::MAX, |rate| rate.calls);
        let slots = match capacity.suspect {
            Some(_) => 1,
            None => {
                let free = capacity.slots.min(calls).min(capacity.claim_limit);
                shares.limit(offers, free, capacity.monotonic)
            }
        };
        let ahead = match capacity.claims_ahead && capacity.suspect.is_none() {
            true => capacity.bytes / UNCOUNTED_BYTES / capacity.run_length.max(1),
            false => 0,
        };
        let mut is_crowded = false;
        for offer in offers {
            offer.slots = offer.slots.min(slots);
            if capacity.bytes == 0 && offer.slots > 0 {
                is_crowded = true;
                offer.slots = usize::from(offer.used == 0);
            }
            offer.runs = (offer.slots).max(ahead.min(offer.slots.saturating_mul(offer.depth)));
        }
        Self {
            slots,
            is_crowded,
            is_partial: shares.favours,
            limit: slots,
            run_length: capacity.run_length,
            bytes: capacity.bytes.max(1),
            ..Self::default()
        }
    }

    /// Shortens the runs to the calls that can start soon, and the claim to what a partly gathered batch lacks.
    pub(super) fn shorten_runs(&mut self, rate: Allowance) {
        let longest = match rate.batch {
            Some(size) => self.slots.saturating_mul(size) / self.limit.max(1),
            None => rate.calls_in_a_row,
        };
        self.run_length = self.run_length.min(longest.max(1));
        if let Some(size) = rate.batch.filter(|_| rate.gathered > 0) {
            let room = size.saturating_sub(rate.gathered).max(1);
            self.run_length = self.run_length.clamp(1, room);
            self.limit = self.limit.min(room / self.run_length);
        }
    }

    /// The request for the handlers that the planner has chosen, if there are any.
    pub(in crate::dispatch) fn claim<'a>(
        &'a self,
        handlers: &'a [HandlerSlots],
    ) -> Option<ClaimRequest<'a>> {
        let mut claim = ClaimRequest::new(handlers, self.limit, self.run_length).bytes(self.bytes);
        (claim.queues, claim.is_partial) = (self.queues.as_ref(), self.is_partial);
        (!handlers.is_empty()).then_some(claim)
    }
}
