//! The *idle check*, by which `until_idle` asks a dispatcher to respond once it has nothing to do.

use std::sync::Mutex;

use tokio::sync::oneshot::Sender;

use crate::clock::Timestamp;

/// The checks that a dispatcher has not taken yet. It takes them at a wake-up for all handlers.
pub(crate) type IdleRequests = Mutex<Vec<Sender<IdleReport>>>;

/// The response of a dispatcher that has nothing in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IdleReport {
    /// Counts attempts, failures, takeovers and sessions. The dispatcher did no work between two equal reports.
    pub(super) changes: u64,
    pub(crate) remaining: Remaining,
}

/// What may remain for the dispatcher's handlers. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Remaining {
    #[default]
    Nothing,
    /// Deliveries of other sessions, which may be dead.
    WithOthers,
    /// Deliveries that the dispatcher could not look for, as under a global rate or in lanes without an owner.
    Unseen,
    /// Deliveries that were postponed after a database error.
    Postponed,
}

#[derive(Debug, Default)]
pub(super) struct IdleCheck {
    pub(super) callers: Vec<Sender<IdleReport>>,
    pub(super) report: IdleReport,
    /// Whether a sweep has begun since the last change and the last new caller.
    pub(super) has_swept: bool,
    /// When the last of the [`Remaining::Postponed`] deliveries becomes due.
    pub(super) postponed_until: Timestamp,
}

impl IdleCheck {
    pub(super) fn changed(&mut self) {
        self.report.changes += 1;
        self.has_swept = false;
    }

    pub(super) fn note(&mut self, remaining: Remaining, applies: bool) {
        if applies {
            self.report.remaining = self.report.remaining.max(remaining);
        }
    }

    pub(super) fn respond(&mut self, remaining: Remaining) {
        self.report.remaining = remaining;
        for caller in self.callers.drain(..) {
            // The caller may have given up.
            let _ = caller.send(self.report);
        }
    }
}
