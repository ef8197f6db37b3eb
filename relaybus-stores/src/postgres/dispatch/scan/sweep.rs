//! Decides when a session begins a sweep, which rescans all due deliveries for any that committed late or were
//! released. After a failed sweep, it waits longer before the next.

use std::time::Duration;

use relaybus::clock::Timestamp;

use super::plan::ClaimOptions;

/// The longest time between the starts of two sweeps, unless a sweep has failed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The upper limit of the interval between sweeps, which doubles after each failed sweep.
const MAX_SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Whether a session is sweeping, and when its next sweep is due.
#[derive(Debug, Default)]
pub(super) struct SweepSchedule {
    /// When the last sweep began. `all_swept_at` is the same, but ignores sweeps begun by a claim for only some
    /// handlers.
    swept_at: Option<Timestamp>,
    all_swept_at: Option<Timestamp>,
    /// Replaces `SWEEP_INTERVAL` after a sweep has failed, and doubles with each further failure, up to
    /// `MAX_SWEEP_INTERVAL`. It is cleared when a sweep finishes.
    backoff: Option<Duration>,
    pub(super) is_running: bool,
    /// Set when a dispatch cycle plans a scan for the sweep, and cleared when the scan's result is recorded. If it is
    /// still set at the next cycle, the sweep has failed.
    pub(super) awaits_result: bool,
}

impl SweepSchedule {
    /// Ends the running sweep if its last cycle failed, then begins a sweep if one is due. Returns whether one began.
    pub(super) fn begin_if_due(&mut self, claim: ClaimOptions) -> bool {
        if std::mem::take(&mut self.awaits_result) {
            (self.is_running, self.swept_at) = (false, Some(claim.now));
            self.all_swept_at = self.swept_at;
            let doubled = self.backoff.unwrap_or(SWEEP_INTERVAL) * 2;
            self.backoff = Some(doubled.min(MAX_SWEEP_INTERVAL));
        }
        let interval = self.backoff.unwrap_or(SWEEP_INTERVAL);
        let is_over = |last: Timestamp| claim.now < last || claim.now.since(last) >= interval;
        let is_time = match claim.is_partial {
            // During the backoff after a failed sweep, only a claim for all handlers may start a sweep. A partial sweep
            // could leave out the handler whose scan failed, succeed, and so end the backoff too early.
            true => self.backoff.is_none() && self.swept_at.is_none_or(is_over),
            false => self.all_swept_at.is_none_or(is_over),
        };
        let is_wanted = claim.sweep && self.backoff.is_none();
        let begins = !self.is_running && (is_wanted || is_time);
        if begins {
            self.is_running = true;
            self.swept_at = Some(claim.now);
            if !claim.is_partial {
                self.all_swept_at = self.swept_at;
            }
        }
        begins
    }

    /// Whether the last sweep failed, and the next has not begun.
    pub(super) fn has_failed(&self) -> bool {
        !self.is_running && self.backoff.is_some()
    }

    /// Records the result of a sweep cycle. A sweep that has nothing more to scan is finished, which ends the backoff.
    pub(super) fn record(&mut self, has_more: bool) {
        self.is_running = has_more;
        self.backoff = self.backoff.filter(|_| has_more);
    }
}
