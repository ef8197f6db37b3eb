//! Decides when a worker whose calls of a handler all fail leaves the retries to workers whose calls do not.
//!
//! A full disk or a missing secret breaks one worker, which would otherwise use up the attempts of its whole share of the
//! events. The worker states in its report that the handler is failing, and reads the other workers' reports.
//!
//! | Case | Rule |
//! | --- | --- |
//! | Every worker fails, as when a dependency is down | Each reports that, so all keep their retries and no lane moves. |
//! | One event keeps failing | Successes between its attempts end the streak. On an idle bus, a second worker gets its later attempts. |
//! | The worker has recovered | It keeps making first attempts, and a success ends the streak. |
//! | No other worker takes the retries, and no new event arrives | The worker makes one attempt per [`PROBE_AFTER`]. That is a delivery's last only if it has been leaving retries all that time. |
//! | An outage ends, and another worker succeeds first | The worker makes one such attempt at once. |

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::panics::lock;

/// The error that is stored with a retry which is left to another worker.
pub(crate) const LEFT_TO_ANOTHER: &str = "all recent calls of the handler have failed on this worker, so it leaves the retry to another worker: check this worker's earlier errors";
/// A streak of this many failures always counts as failing, and makes the worker leave every retry.
const LONG_STREAK: u32 = 20;
/// A streak of this many counts if the handler has never succeeded here, has failed for [`SHORT_STREAK_TIME`], or a delivery is
/// down to its last attempt. The worker then leaves the deliveries that have had as many attempts.
/// Both numbers are lower for a low attempt limit.
const SHORT_STREAK: u32 = 5;
const SHORT_STREAK_TIME: Duration = Duration::from_secs(30);
const PROBE_AFTER: Duration = Duration::from_secs(60);

/// The recent results of one handler on this worker. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct HandlerHealth {
    /// Whether the last attempt succeeded, so that a healthy handler takes no lock.
    is_well: AtomicBool,
    streak: Mutex<Streak>,
}

#[derive(Debug, Default)]
struct Streak {
    failures: u32,
    began: Duration,
    follows_success: bool,
    is_failing: bool,
    has_healthy_peer: bool,
    /// When the worker next runs a retry, to find out whether it has recovered.
    probes_at: Duration,
    /// When the worker began to leave retries without a long gap, and when it last left one.
    leaving: Option<(Duration, Duration)>,
}

impl HandlerHealth {
    /// Records a success. Returns whether the handler was failing.
    pub(crate) fn succeeded(&self) -> bool {
        if self.is_well.load(Relaxed) {
            return false;
        }
        let mut streak = lock(&self.streak);
        self.is_well.store(true, Relaxed);
        let ended: Streak = std::mem::take(&mut streak);
        streak.follows_success = true;
        ended.is_failing
    }

    /// Records that attempt `number` of a delivery has failed. Returns whether the handler has begun to fail.
    pub(crate) fn failed(&self, number: u32, limit: Option<u32>, now: Duration) -> bool {
        let mut streak = lock(&self.streak);
        self.is_well.store(false, Relaxed);
        if streak.failures == 0 {
            streak.began = now;
        }
        streak.failures = streak.failures.saturating_add(1);
        (streak.probes_at, streak.leaving) = (now + PROBE_AFTER, None);
        // Half of the limit leaves time to read the reports before a single event runs out of attempts.
        let short: u32 = limit.map_or(SHORT_STREAK, |limit| SHORT_STREAK.min(limit / 2));
        let is_urgent: bool = !streak.follows_success
            || now >= streak.began + SHORT_STREAK_TIME
            || limit.is_some_and(|limit| limit.saturating_sub(number) <= 1);
        let is_failing: bool =
            streak.is_failing || streak.failures >= if is_urgent { short } else { LONG_STREAK };
        !std::mem::replace(&mut streak.is_failing, is_failing) && is_failing
    }

    pub(crate) fn is_failing(&self) -> bool {
        !self.is_well.load(Relaxed) && lock(&self.streak).is_failing
    }

    /// Records whether the reports show another running worker on which the handler is not failing.
    pub(crate) fn compared(&self, has_healthy_peer: bool) {
        let mut streak = lock(&self.streak);
        if !std::mem::replace(&mut streak.has_healthy_peer, has_healthy_peer) {
            streak.probes_at = Duration::ZERO;
        }
    }

    /// Whether to leave a delivery that has had `attempts` to another worker.
    pub(crate) fn leaves(
        &self,
        attempts: u32,
        limit: Option<u32>,
        now: impl FnOnce() -> Duration,
    ) -> bool {
        // A delivery without attempts left is a suspected poison message, which has its own rules.
        let limit: u32 = limit.unwrap_or(u32::MAX);
        if attempts == 0 || attempts >= limit || self.is_well.load(Relaxed) {
            return false;
        }
        let mut streak = lock(&self.streak);
        let is_at_risk: bool =
            streak.failures >= LONG_STREAK || attempts >= SHORT_STREAK.min(limit - 1);
        if !(streak.is_failing && streak.has_healthy_peer && is_at_risk) {
            return false;
        }
        let now: Duration = now();
        let unbroken = streak.leaving.filter(|(_, last)| now < *last + PROBE_AFTER);
        let since: Duration = unbroken.map_or(now, |(since, _)| since);
        streak.leaving = Some((since, now));
        let probes: bool =
            now >= streak.probes_at && (attempts < limit - 1 || now >= since + PROBE_AFTER);
        if probes {
            streak.probes_at = now + PROBE_AFTER;
        }
        !probes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEN: Option<u32> = Some(10);

    /// The number of failures, one per `interval` seconds, after which a handler is failing.
    fn failures_needed(health: &HandlerHealth, limit: Option<u32>, interval: u64) -> u64 {
        let is_failing =
            |number: &u64| health.failed(1, limit, Duration::from_secs(number * interval));
        (1..).find(is_failing).unwrap()
    }

    #[test]
    fn a_streak_counts_sooner_if_it_lasts_or_nothing_has_succeeded_or_attempts_run_out() {
        for (limit, needed) in [(TEN, 5), (None, 5), (Some(4), 2), (Some(2), 1)] {
            assert_eq!(failures_needed(&HandlerHealth::default(), limit, 0), needed);
        }
        for (interval, needed) in [(0, 20), (3, 11), (60, 5)] {
            let health: HandlerHealth = HandlerHealth::default();
            assert!(!health.succeeded());
            assert_eq!(failures_needed(&health, TEN, interval), needed);
            assert!(health.is_failing() && health.succeeded() && !health.is_failing());
        }
        let health: HandlerHealth = HandlerHealth::default();
        health.succeeded();
        let begins = [1, 2].map(|number| health.failed(number, Some(3), Duration::ZERO));
        assert_eq!(begins, [false, true], "the delivery has one attempt left");
    }

    #[test]
    fn only_retries_are_left_and_only_to_a_healthy_worker_apart_from_single_probes() {
        let health: HandlerHealth = HandlerHealth::default();
        let left = |second: u64| {
            let leaves =
                |attempts: &u32| health.leaves(*attempts, TEN, || Duration::from_secs(second));
            Vec::from_iter((0..=10).filter(leaves))
        };
        failures_needed(&health, TEN, 0);
        assert!(left(0).is_empty());
        health.compared(true);
        for second in [0, 200] {
            assert!(health.leaves(9, TEN, || Duration::from_secs(second)));
            assert_eq!(left(second), [6, 7, 8, 9]);
            assert_eq!(left(second + 59), [5, 6, 7, 8, 9]);
        }
        let is_left: bool = health.leaves(9, TEN, || Duration::from_secs(260));
        assert!(!is_left, "no other worker has taken it for a minute");
        (0..15).for_each(|_| assert!(!health.failed(1, TEN, Duration::from_secs(260))));
        assert_eq!(left(260), Vec::from_iter(1..10));
        health.succeeded();
        assert!(left(260).is_empty());
    }
}
