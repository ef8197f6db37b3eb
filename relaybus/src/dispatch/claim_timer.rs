//! Decides when to claim. The rules are a pure state machine over monotonic time.
//!
//! The rules:
//!
//! 1. After a claim that fills its batch, the next claim follows immediately if slots are free.
//! 2. Otherwise the dispatcher sleeps until a publish or the store wakes it, or until finished deliveries have freed
//!    70% of a batch, so that slots are refilled in groups.
//! 3. A smaller number of free slots is refilled after 10 ms without a claim, or after 30 ms while runs that were claimed
//!    ahead keep every slot busy.
//! 4. Wake-ups shortly after a claim are merged into one claim. The merge window is three times the duration of the
//!    last claim, clamped to between 1 and 5 ms. A fast store is therefore queried promptly, and a busy store gets
//!    fewer and larger claims.
//! 5. A finished unkeyed delivery does not trigger a claim if its handler's last claim returned less than requested. A
//!    finished keyed delivery can, because it unblocks the next delivery of its key, unless the store has reported that
//!    there is none (`Turn::caught_up`). A later one brings its own wake-up.
//! 6. Completions and claims share a dispatch cycle. A cycle that writes completions also claims if the dispatcher was
//!    woken. While wake-ups are frequent, completions wait for the next wake-up, for at most the completion window.
//! 7. The poll interval is the fallback for missed wake-ups. It is measured from the last claim.

use std::time::Duration;

/// Free slots are refilled immediately once they reach this percentage of a batch.
pub(crate) const REFILL_PERCENT: usize = 70;
/// A smaller number of free slots is refilled after this time without a claim.
pub(crate) const REFILL_DELAY: Duration = Duration::from_millis(10);
/// Replaces [`REFILL_DELAY`] while `has_work_ahead` is set.
const BUSY_REFILL_DELAY: Duration = Duration::from_millis(30);
/// Wake-ups that come this close to each other let completions wait for the next one.
const CLOSE: Duration = Duration::from_millis(4);
/// Wake-ups are merged for this multiple of the last claim's duration.
const MERGE_TIMES: u32 = 3;
/// The lower limit of the merge window.
const MIN_MERGE_WINDOW: Duration = Duration::from_millis(1);
/// The upper limit of the merge window.
pub(crate) const MAX_MERGE_WINDOW: Duration = Duration::from_millis(5);

/// What the dispatcher should do about claiming.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Claim now.
    Claim,
    /// Do not claim before this time.
    WaitUntil(Duration),
}

/// Whether a dispatch cycle claims deliveries, in addition to writing completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aim {
    Settle,
    Claim,
}

/// The state of the rules. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct ClaimTimer {
    batch: usize,
    poll_interval: Duration,
    last_claim: Option<Duration>,
    /// The last claim filled its batch: more may be due.
    more: bool,
    woken: bool,
    /// When the last two wake-ups were noticed.
    wakes: [Duration; 2],
    /// For how long after a claim wake-ups are merged.
    merge: Duration,
    /// A delivery has finished since the last claim, which may have made room for another that is due.
    refillable: bool,
    /// No claim before this, after the store failed.
    held_until: Duration,
    /// When a claim is due even without a wake-up.
    wakes_at: Option<Duration>,
    /// Whether the runs that were claimed ahead can fill every slot twice more.
    pub(super) has_work_ahead: bool,
}

impl ClaimTimer {
    pub(crate) fn new(batch: usize, poll_interval: Duration) -> Self {
        Self {
            batch,
            poll_interval,
            merge: MAX_MERGE_WINDOW,
            ..Self::default()
        }
    }

    /// Records a hint from a publish, the store or the application that a delivery may be due.
    pub(crate) fn wake(&mut self) {
        self.woken = true;
    }

    pub(crate) fn wake_at(&mut self, at: Duration) {
        self.wakes_at = Some(at);
    }

    /// Like `wake`, and also records when the wake-up was noticed.
    pub(crate) fn woken(&mut self, now: Duration) {
        self.woken = true;
        if now > self.wakes[1] {
            self.wakes = [self.wakes[1], now];
        }
    }

    /// Whether the next wake-up is likely to come within the window of completions.
    pub(crate) fn expects_wake(&self, now: Duration) -> bool {
        self.wakes[0] > Duration::ZERO && now.saturating_sub(self.wakes[0]) <= CLOSE
    }

    /// A claim that was sent at `sent` was answered at `now`.
    pub(crate) fn answered(&mut self, sent: Duration, now: Duration) {
        self.merge =
            (now.saturating_sub(sent) * MERGE_TIMES).clamp(MIN_MERGE_WINDOW, MAX_MERGE_WINDOW);
    }

    /// Whether a turn that writes completions claims too.
    pub(crate) fn claims_along(&self, now: Duration, free: usize) -> bool {
        self.woken && free > 0 && now >= self.held_until
    }

    /// A delivery settled that rule 5 lets trigger a claim.
    pub(crate) fn made_room(&mut self) {
        self.refillable = true;
    }

    /// Whether the last claim, or a delivery that has finished since, calls for another claim.
    pub(super) fn expects_more(&self) -> bool {
        self.more || self.refillable
    }

    /// A claim was sent at `now`. `more` says that it filled its batch or was cut short, so that more may be due.
    pub(crate) fn claimed(&mut self, now: Duration, more: bool) {
        self.last_claim = Some(now);
        self.wakes_at.take_if(|at| *at <= now);
        self.more = more;
        self.woken = false;
        self.refillable = false;
    }

    /// Suspends claiming after a store failure, and schedules a claim for `until`.
    pub(crate) fn hold(&mut self, until: Duration) {
        self.held_until = until;
        self.woken = true;
    }

    /// The end of the current suspension, if claiming is suspended.
    pub(crate) fn held(&self, now: Duration) -> Option<Duration> {
        (now < self.held_until).then_some(self.held_until)
    }

    /// What to do at `now` with `free` slots.
    pub(crate) fn next(&self, now: Duration, free: usize) -> Next {
        if now < self.held_until {
            return Next::WaitUntil(self.held_until);
        }
        let Some(last) = self.last_claim else {
            return if free > 0 {
                Next::Claim
            } else {
                Next::WaitUntil(now + self.poll_interval)
            };
        };
        let poll_at = last + self.poll_interval;
        if free == 0 {
            // Nothing can be claimed; a slot that becomes free is a reason of its own
            // to look again.
            return Next::WaitUntil(poll_at.max(now + self.poll_interval));
        }
        let mut at = poll_at.min(self.wakes_at.unwrap_or(poll_at));
        if self.woken {
            at = at.min(last + self.merge);
        }
        if self.expects_more() {
            let grouped = free * 100 >= self.batch * REFILL_PERCENT;
            let delay = if self.has_work_ahead {
                BUSY_REFILL_DELAY
            } else {
                REFILL_DELAY
            };
            at = at.min(if grouped { now } else { last + delay });
        }
        if at <= now {
            Next::Claim
        } else {
            Next::WaitUntil(at)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MORE: bool = true;
    const NO_MORE: bool = false;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn after_claim(more: bool) -> ClaimTimer {
        let mut schedule = ClaimTimer::new(10, ms(1000));
        schedule.claimed(ms(100), more);
        schedule
    }

    #[test]
    fn the_first_claim_is_at_once() {
        assert_eq!(ClaimTimer::new(10, ms(1000)).next(ms(0), 10), Next::Claim);
    }

    #[test]
    fn a_full_claim_is_followed_by_the_next_at_once() {
        assert_eq!(after_claim(MORE).next(ms(100), 10), Next::Claim);
    }

    #[test]
    fn a_claim_that_was_not_full_waits_for_the_poll() {
        assert_eq!(
            after_claim(NO_MORE).next(ms(100), 10),
            Next::WaitUntil(ms(1100))
        );
        assert_eq!(after_claim(NO_MORE).next(ms(1100), 10), Next::Claim);
    }

    #[test]
    fn slots_are_refilled_in_groups_of_seventy_percent() {
        let schedule = after_claim(MORE);
        assert_eq!(schedule.next(ms(101), 6), Next::WaitUntil(ms(110)));
        assert_eq!(schedule.next(ms(101), 7), Next::Claim);
    }

    #[test]
    fn a_few_free_slots_are_refilled_after_ten_milliseconds() {
        let schedule = after_claim(MORE);
        assert_eq!(schedule.next(ms(109), 1), Next::WaitUntil(ms(110)));
        assert_eq!(schedule.next(ms(110), 1), Next::Claim);
    }

    #[test]
    fn work_that_was_claimed_ahead_delays_a_refill_but_no_wake_up() {
        let mut schedule = after_claim(MORE);
        schedule.has_work_ahead = true;
        assert_eq!(schedule.next(ms(110), 6), Next::WaitUntil(ms(130)));
        assert_eq!(schedule.next(ms(110), 7), Next::Claim);
        schedule.wake();
        assert_eq!(schedule.next(ms(110), 1), Next::Claim);
    }

    #[test]
    fn wake_ups_within_five_milliseconds_are_merged() {
        let mut schedule = after_claim(NO_MORE);
        schedule.wake();
        schedule.wake();
        assert_eq!(schedule.next(ms(102), 10), Next::WaitUntil(ms(105)));
        assert_eq!(schedule.next(ms(105), 10), Next::Claim);
        schedule.claimed(ms(105), NO_MORE);
        assert_eq!(schedule.next(ms(106), 10), Next::WaitUntil(ms(1105)));
    }

    #[test]
    fn the_gap_between_claims_grows_with_store_latency_up_to_five_milliseconds() {
        for (took, asked_at) in [(0, 101), (1, 103), (2, 105), (60, 105)] {
            let mut schedule = after_claim(NO_MORE);
            schedule.answered(ms(100), ms(100 + took));
            schedule.wake();
            assert_eq!(
                schedule.next(ms(100), 10),
                Next::WaitUntil(ms(asked_at)),
                "a claim of {took} ms"
            );
        }
    }

    #[test]
    fn a_claim_is_sent_with_completions_only_after_a_wake_up() {
        let mut schedule = after_claim(NO_MORE);
        assert!(!schedule.claims_along(ms(101), 10), "nobody woke it");
        schedule.wake();
        assert!(schedule.claims_along(ms(101), 10));
        assert!(!schedule.claims_along(ms(101), 0), "nothing is free");
        schedule.hold(ms(600));
        assert!(
            !schedule.claims_along(ms(500), 10),
            "a store that failed is left alone"
        );
    }

    #[test]
    fn another_wake_up_is_expected_only_while_wake_ups_are_frequent() {
        let mut schedule = after_claim(NO_MORE);
        schedule.woken(ms(100));
        schedule.woken(ms(100));
        assert!(!schedule.expects_wake(ms(100)), "they are one");
        schedule.woken(ms(103));
        assert!(schedule.expects_wake(ms(104)));
        assert!(!schedule.expects_wake(ms(105)), "they have stopped");
        schedule.woken(ms(110));
        assert!(
            !schedule.expects_wake(ms(110)),
            "they are far from each other"
        );
    }

    #[test]
    fn a_late_wake_up_claims_at_once() {
        let mut schedule = after_claim(NO_MORE);
        schedule.wake();
        assert_eq!(schedule.next(ms(300), 1), Next::Claim);
    }

    #[test]
    fn settled_deliveries_trigger_a_claim_only_when_more_may_be_due() {
        let mut schedule = after_claim(NO_MORE);
        assert_eq!(schedule.next(ms(120), 10), Next::WaitUntil(ms(1100)));
        schedule.made_room();
        assert_eq!(schedule.next(ms(120), 10), Next::Claim);
    }

    #[test]
    fn nothing_is_claimed_without_a_slot() {
        let mut schedule = after_claim(MORE);
        schedule.wake();
        assert!(matches!(schedule.next(ms(5000), 0), Next::WaitUntil(_)));
        assert_eq!(schedule.next(ms(5000), 1), Next::Claim);
    }

    #[test]
    fn claims_pause_after_a_store_failure() {
        let mut schedule = after_claim(MORE);
        schedule.hold(ms(600));
        assert_eq!(schedule.next(ms(500), 10), Next::WaitUntil(ms(600)));
        assert_eq!(schedule.next(ms(600), 10), Next::Claim);
    }

    #[test]
    fn a_wake_up_that_came_during_a_claim_claims_again() {
        let mut schedule = after_claim(NO_MORE);
        schedule.wake();
        assert_eq!(schedule.next(ms(106), 10), Next::Claim);
    }
}
