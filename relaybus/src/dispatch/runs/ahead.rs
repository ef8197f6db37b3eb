//! Claims ahead for fast transactional handlers: each slot gets about 50 ms of work instead of one run.
//!
//! A claim has a high fixed cost, and a commit can open the next transaction only if that transaction's event is already
//! claimed. Each event keeps its own transaction and fencing token. The runs wait in the [`WorkQueue`] for any slot, and a
//! handler's *depth* says how many of them count as one slot.
//!
//! | Risk | Rule |
//! | --- | --- |
//! | A handler hangs | It occupies only its own slot. Its depth is 1 until it returns. |
//! | All slots hang or slow down | Runs that have waited for [`MAX_WAIT`] are released. |
//! | An urgent event, a retry or another handler's event is claimed | It starts before the runs that were claimed ahead. |
//! | The process crashes | Only deliveries that were never claimed before are claimed ahead, and [`AfterCrash::added_attempts`] spares those. |
//! | A claim returns more retries than it has slots | The dispatcher releases them, and its next claim has depth 1. |
//! | Slots wait for a connection that a chain keeps | A chain ends after a few runs. |
//! | A pause, a rate limit or a shutdown begins | The waiting runs are released when their turn comes. |
//!
//! [`AfterCrash::added_attempts`]: crate::store::AfterCrash::added_attempts
//! [`WorkQueue`]: crate::dispatch::work_queue::WorkQueue

use std::time::Duration;

use super::Runs;
use crate::dispatch::failures::Failures;
use crate::store::{HandlerSlots, Run, Verdict};

const MAX_WAIT: Duration = Duration::from_millis(200);
/// A run that was given to the slots this long ago has been running for at least [`MAX_WAIT`].
const HANGS_AFTER: Duration = MAX_WAIT.saturating_mul(2);

/// Whether a run was never claimed before, so that it may wait for a slot.
pub(super) fn is_fresh(run: &Run) -> bool {
    let first = run.deliveries.first();
    first.is_some_and(|first| first.lease.token.claims == 0)
}

impl Runs {
    /// Whether a claimed run of this handler may have to wait for a slot.
    pub(super) fn may_wait(&self, handler: usize) -> bool {
        self.in_flight.claimed_ahead(handler)
            || self.free().min(self.in_flight.free_of(handler)) == 0
    }

    /// Stops claiming ahead for handlers that have a hanging run.
    pub(crate) fn notice_hanging(&mut self, now: Duration) {
        if let Some(before) = now.checked_sub(HANGS_AFTER) {
            self.in_flight.slow_down_if_begun(before);
        }
    }

    /// When the oldest waiting run must be released.
    pub(super) fn waiting_deadline(&self) -> Duration {
        let queue = &self.cx.board.queue;
        let oldest = self.in_flight.has_light().then(|| queue.oldest()).flatten();
        oldest.map_or(Duration::MAX, |since| since + MAX_WAIT)
    }

    /// Releases the runs that have waited too long, so that other workers can take them.
    pub(crate) fn release_waiting(&mut self, now: Duration) {
        if now < self.waiting_deadline() {
            return;
        }
        self.in_flight.slow_down_if_begun(now);
        for work in self.cx.board.queue.remove_all() {
            self.cx.board.report_unstarted(work);
        }
    }

    /// Releases the runs of a claim that may not wait and cannot start.
    pub(crate) fn release_surplus(
        &mut self,
        runs: &mut Vec<Run>,
        claimable: &[HandlerSlots],
        failures: &mut Failures,
    ) {
        let claimed: usize = runs.len();
        for HandlerSlots { handler, .. } in claimable {
            let Some((pace, slots)) = self.in_flight.pace_and_slots(handler) else {
                continue;
            };
            let is_own = |run: &Run| {
                let first = run.deliveries.first();
                first.is_some_and(|first| first.lease.handler == *handler)
            };
            let own = runs.iter().filter(|run| is_own(run));
            let (all, old): (usize, usize) = (
                own.clone().count(),
                own.filter(|run| !is_fresh(run)).count(),
            );
            if all > 0 {
                pace.is_retrying = old > slots || old * 2 > all;
            }
            if old > slots {
                for run in runs.extract_if(.., |run| is_own(run) && !is_fresh(run)) {
                    self.give_back(run, Verdict::Release, failures);
                }
            }
        }
        if runs.len() < claimed {
            // No run starts before the release is stored, because a crash would count an attempt for the surplus.
            self.held.append(runs);
        }
    }
}
