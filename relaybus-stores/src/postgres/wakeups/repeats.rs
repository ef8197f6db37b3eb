//! Decides when a wake-up is repeated for transactions whose commit the store cannot observe. This is pure state
//! without I/O.
//!
//! A wake-up's *targets* are the handlers and lanes that have new deliveries. *Recent* targets are tracked per publish
//! and repeated often. *Old* targets are merged into a few sets, and repeated each time their age has doubled.
//!
//! Invariant: if a transaction commits within [`MAX_AGE`] of its publish, a notification for it follows within about
//! the transaction's own duration. Polling finds the events of longer transactions.

use std::time::{Duration, Instant};

use crate::waking::WakeTargets;

/// The minimum interval between two `NOTIFY`s from the background task that wakes other processes. The wake-ups in
/// between are merged into one.
pub(super) const NOTIFY_INTERVAL: Duration = Duration::from_millis(10);
/// The longest wait between two repeated wake-ups for a recent publish, whose transaction may not have committed yet.
/// Once a publish is twice as old as this wait, it moves from `recent` to `old`, where it is repeated less often.
const MAX_RECENT_WAIT: Duration = Duration::from_millis(2_560);
/// Each new publish causes a notification, which can also repeat the wake-ups of earlier publishes. To limit those
/// repeats, an earlier publish is included only if the time since its last wake-up is at least its age divided by this
/// number: 100 ms at an age of 800 ms.
const REPEATS_PER_AGE: u32 = 8;
const MAX_AGE: Duration = Duration::from_secs(60);

/// The wake-up targets (handlers and lanes) whose publishing transactions may still be open, and when to repeat them.
#[derive(Default)]
pub(crate) struct Repeats {
    /// The wait until the wake-ups in `recent` are repeated, or `None` if there are none. It doubles while nothing new
    /// is published.
    wait: Option<Duration>,
    recent: Vec<Recent>,
    /// The wake-ups for publishes that are more than a few seconds old, merged into a few sets. Once its newest publish
    /// is older than [`MAX_AGE`], a set is repeated one last time and dropped. Steady traffic would keep one set alive
    /// forever, so a set accepts only publishes within [`MAX_AGE`] of its first, and later publishes start a new set.
    old: Vec<Old>,
}

struct Recent {
    targets: WakeTargets,
    since: Instant,
    sent: Instant,
}

struct Old {
    targets: WakeTargets,
    /// When the oldest publish whose wake-up is merged into this set took place.
    began: Instant,
    /// When the newest publish in this set took place. The set's wake-up is repeated each time the age of that publish
    /// has doubled.
    since: Instant,
    due: Instant,
}

impl Repeats {
    /// The time until the next repeated wake-up, or `None` if none is left. The store repeats wake-ups because it cannot
    /// see when the application commits a transaction of its own.
    pub(crate) fn wait(&self, now: Instant) -> Option<Duration> {
        let until_due = |old: &Old| old.due.saturating_duration_since(now);
        self.wait.or(self.old.iter().map(until_due).min())
    }

    /// Returns the handlers and lanes to wake now, because their publishing transactions may have committed.
    ///
    /// `uncommitted` has the handlers and lanes of the publishes since the last call, which are tracked from now on.
    /// `is_new` is `true` if a publish caused this call, and `false` if the time from [`Self::wait`] has elapsed.
    pub(crate) fn take(
        &mut self,
        uncommitted: WakeTargets,
        is_new: bool,
        now: Instant,
    ) -> WakeTargets {
        if !uncommitted.is_empty() {
            self.wait = Some(NOTIFY_INTERVAL);
            self.recent.push(Recent {
                targets: uncommitted,
                since: now,
                sent: now,
            });
        } else if !is_new {
            let doubled: Option<Duration> = self.wait.map(|wait| wait * 2);
            self.wait = doubled.filter(|wait| *wait <= MAX_RECENT_WAIT);
        }
        let mut targets = WakeTargets::default();
        for one in &mut self.recent {
            if !is_new || (now - one.sent) * REPEATS_PER_AGE >= now - one.since {
                targets.add(&one.targets);
                one.sent = now;
            }
        }
        // A set in `old` is due each time its age has doubled. But while `self.wait` is set, the next call may come
        // only after that wait, regardless of `old`. So repeat a set now if it would become due during the wait.
        let next: Instant = now + self.wait.unwrap_or_default();
        self.old.retain_mut(|old| {
            if old.due > next {
                return true;
            }
            targets.add(&old.targets);
            let age: Duration = now - old.since;
            old.due = now + age;
            age < MAX_AGE
        });
        let has_ended: bool = self.wait.is_none();
        let is_old = |one: &mut Recent| has_ended || one.sent - one.since >= 2 * MAX_RECENT_WAIT;
        for one in self.recent.extract_if(.., is_old) {
            let (since, due) = (one.since, one.sent + (one.sent - one.since));
            match self
                .old
                .last_mut()
                .filter(|old| since < old.began + MAX_AGE)
            {
                Some(old) => {
                    old.targets.add(&one.targets);
                    (old.since, old.due) = (old.since.max(since), old.due.min(due));
                }
                None => self.old.push(Old {
                    targets: one.targets,
                    began: since,
                    since,
                    due,
                }),
            }
        }
        targets
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::background::instant;

    const INTERVAL: Duration = NOTIFY_INTERVAL;

    /// Publishes for handler 1 at the start, and then `later` times for handler 2, one `gap` apart. Returns the times
    /// of the notifications for handler 1.
    fn announcements(mut later: u32, gap: Duration) -> Vec<Duration> {
        let (start, mut repeats) = (instant(), Repeats::default());
        repeats.take(WakeTargets::from_text("00000001:00"), true, start);
        let (mut now, mut next, mut times) = (start, start + gap, vec![Duration::ZERO]);
        loop {
            let due: Option<Instant> = repeats.wait(now).map(|wait| now + wait);
            let is_new: bool = later > 0 && due.is_none_or(|due| next <= due);
            let mut uncommitted = WakeTargets::default();
            match (is_new, due) {
                (true, _) => {
                    uncommitted = WakeTargets::from_text("00000002:00");
                    (now, next, later) = (next, next + gap, later - 1);
                }
                (false, Some(due)) => now = due,
                (false, None) => return times,
            }
            if repeats
                .take(uncommitted, is_new, now)
                .to_text()
                .starts_with("00000001")
            {
                times.push(now - start);
            }
            assert!(repeats.recent.len() < 600, "old targets are not merged");
        }
    }

    #[test]
    fn notifications_repeat_for_a_minute_at_intervals_that_at_most_double() {
        for (later, gap) in [(0, INTERVAL), (2_000, INTERVAL), (100, INTERVAL * 700)] {
            let times: Vec<Duration> = announcements(later, gap);
            assert!(
                (MAX_AGE..3 * MAX_AGE).contains(&times[times.len() - 1]),
                "{times:?}"
            );
            for pair in times.windows(2) {
                assert!(pair[1] <= 2 * pair[0] + INTERVAL, "{pair:?} of {times:?}");
            }
        }
    }

    #[test]
    fn the_notification_of_one_publish_is_repeated_only_a_few_times() {
        assert_eq!(announcements(0, INTERVAL).len(), 14);
    }
}
