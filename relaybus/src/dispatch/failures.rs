//! Holds the results of unsuccessful attempts until the store has settled them by rescheduling, dead-lettering or
//! releasing the delivery.
//!
//! ```text
//! pending --sent--> answered: settled
//!    ^                 answer lost --sent again--> answered: settled
//!    |                    |                           found another state
//!    +--------------------+                             |
//!                                                    doubted --next turn answered--> settled
//! ```
//!
//! If the response to a settlement is lost, the settlement is sent again before anything else. If the repeat finds the
//! delivery in a different state, either the first statement succeeded or the session was taken over. The next dispatch
//! cycle shows which.

use std::sync::Arc;
use std::time::Duration;

use crate::attempt::Successor;
use crate::error::ErrorInfo;
use crate::event::{Envelope, RawPayload};
use crate::observe::AttemptInfo;
use crate::store::{RateLimit, Settlement};

/// A failed attempt whose settlement the store has not acknowledged yet.
#[derive(Debug)]
pub(super) struct PendingFailure {
    pub(super) settlement: Settlement,
    pub(super) run: usize,
    pub(super) event: Arc<Envelope<RawPayload>>,
    /// The number of the attempt that failed.
    pub(super) attempt: u32,
    /// What to report to observers once it is settled: the error, and the delay until the next attempt.
    pub(super) report: Option<(ErrorInfo, Option<Duration>)>,
    /// The settlement was sent before and the response was lost. A result of `Lost` may then mean that the earlier
    /// statement succeeded.
    pub(super) repeated: bool,
    /// The lost lease has already been reported to observers.
    pub(super) told_lost: bool,
    /// Whether the handler asked to wait, which is not a failure.
    pub(super) is_requested: bool,
    /// Whether the attempt is not counted because its transaction conflicted with others.
    pub(super) is_conflict: bool,
    /// Set if this worker left the delivery to another one.
    pub(super) left_to: Option<Successor>,
}

impl PendingFailure {
    pub(super) fn info(&self) -> AttemptInfo<'_> {
        AttemptInfo::new(&self.settlement.lease.handler, &self.event, self.attempt)
    }
}

/// The failures that are waiting to be settled.
#[derive(Debug, Default)]
pub(super) struct Failures {
    pending: Vec<PendingFailure>,
    doubted: Vec<PendingFailure>,
}

impl Failures {
    pub(super) fn add(&mut self, failure: PendingFailure) {
        self.pending.push(failure);
    }

    /// The rate limits that the store has not acknowledged yet.
    pub(super) fn rate_limits(&self) -> impl Iterator<Item = &RateLimit> {
        self.pending
            .iter()
            .filter_map(|failure| failure.settlement.rate_limit.as_ref())
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len() + self.doubted.len()
    }

    pub(super) fn are_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether any failure needs the response of a dispatch cycle to resolve it.
    pub(super) fn are_doubted(&self) -> bool {
        !self.doubted.is_empty()
    }

    /// Whether the answer to a settlement was lost: it may or may not have taken effect.
    pub(super) fn are_in_doubt(&self) -> bool {
        self.pending.iter().any(|failure| failure.repeated)
    }

    /// The settlements to send next: those in doubt, or all of them if none are in doubt. A newer failure may follow an
    /// unwritten completion in its run, whereas those in doubt were first sent when no completion was pending.
    pub(super) fn next(&mut self) -> Vec<Settlement> {
        self.pending.sort_by_key(|failure| !failure.repeated);
        let in_doubt: bool = self.are_in_doubt();
        let next = self.pending.iter().filter(|one| one.repeated == in_doubt);
        next.map(|failure| failure.settlement.clone()).collect()
    }

    /// The first `count` were answered.
    pub(super) fn answered(&mut self, count: usize) -> Vec<PendingFailure> {
        self.pending.drain(..count).collect()
    }

    /// The answer to the first `count` was lost.
    pub(super) fn in_doubt(&mut self, count: usize) {
        for failure in &mut self.pending[..count] {
            failure.repeated = true;
        }
    }

    /// Holds a failure whose repeated settlement found a different state, until the next dispatch cycle shows why.
    pub(super) fn doubt(&mut self, failure: PendingFailure) {
        self.doubted.push(failure);
    }

    /// Removes the doubted failures as settled. The session is still alive, so only its own statement can have changed
    /// them.
    pub(super) fn resolved(&mut self) -> Vec<PendingFailure> {
        std::mem::take(&mut self.doubted)
    }

    /// Removes all failures, because their session was lost.
    pub(super) fn lost(&mut self) -> Vec<PendingFailure> {
        let mut all = std::mem::take(&mut self.pending);
        all.append(&mut self.doubted);
        all
    }
}
