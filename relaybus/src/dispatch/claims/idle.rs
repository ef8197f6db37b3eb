//! Responds to [idle checks](crate::dispatch::idle_check). With nothing in flight, the dispatcher sweeps, claims until the
//! store has no more, and responds unless something has changed meanwhile.

use std::time::Duration;

use super::Claims;
use crate::dispatch::idle_check::Remaining;
use crate::dispatch::runs::Runs;
use crate::panics::lock;

impl Claims {
    pub(crate) fn take_idle_requests(&mut self) {
        for caller in lock(&self.cx.assignment.idle_requests).drain(..) {
            self.idle.callers.push(caller);
            self.idle.has_swept = false;
        }
        self.idle.callers.retain(|caller| !caller.is_closed());
    }

    pub(crate) fn has_idle_requests(&self) -> bool {
        !self.idle.callers.is_empty() && self.cx.board.is_claiming()
    }

    /// Advances the pending checks. Returns whether they need a claim now. The dispatcher must have nothing in flight.
    /// `free` is its number of free slots, or `None` if it has no session.
    pub(crate) fn check_idle(
        &mut self,
        now: Duration,
        free: Option<usize>,
        runs: &mut Runs,
    ) -> bool {
        if self.cx.engine.time.now() < self.idle.postponed_until {
            self.idle.respond(Remaining::Postponed);
        } else if free.is_none() {
            self.idle.respond(Remaining::WithOthers);
        } else if free == Some(0) {
            self.idle.respond(Remaining::Unseen);
        } else if self.timer.expects_more() {
            return runs.poison.may_claim_everything();
        } else if self.idle.has_swept {
            self.idle.respond(self.idle.report.remaining);
        } else if runs.poison.may_claim_everything() {
            (self.sweep_at, self.idle.has_swept) = (now, true);
            self.idle.report.remaining = Remaining::Nothing;
            return true;
        }
        false
    }
}
