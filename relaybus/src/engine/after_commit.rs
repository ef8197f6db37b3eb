//! Polls the store after a publish whose commit the bus cannot observe.
//!
//! When an event is published in the caller's own transaction, the bus does not know when that transaction commits.
//! Unless the store reports commits, the bus wakes the dispatcher 25, 100 and 250 ms after the latest publish. The
//! regular poll finds events that commit later.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;

use super::Engine;
use crate::clock::Clock;
use crate::panics::lock;
use crate::store::Watchers;
use crate::task;

/// When to wake the dispatcher, measured from the latest publish.
const POLL_DELAYS: [Duration; 3] = [
    Duration::from_millis(25),
    Duration::from_millis(100),
    Duration::from_millis(250),
];

/// The wake-ups that are still scheduled. At most one series of wake-ups is active.
#[derive(Debug, Default)]
pub(crate) struct CommitPolls {
    series: Mutex<Option<Series>>,
    /// Notified when the next wake-up has moved to an earlier time.
    sooner: Notify,
}

/// Monotonic times.
#[derive(Debug)]
struct Series {
    latest_publish: Duration,
    next: Duration,
}

impl Engine {
    /// Schedules a few polls after a publish in a transaction whose commit the bus cannot observe.
    pub(crate) fn look_after_commit(&self) {
        let dispatches = self.options.dispatcher.enabled && self.is_running.load(Ordering::Relaxed);
        if dispatches
            && !self.store.backend().capabilities().reports_commits
            && self.commit_polls.published(self.clock.monotonic())
        {
            let (polls, clock) = (self.commit_polls.clone(), self.clock.clone());
            drop(task::spawn(look(polls, clock, self.dispatchers.clone())));
        }
    }
}

impl CommitPolls {
    /// Restarts the series for a publish at `now`. Returns true if no series was active, so the caller must start the
    /// task.
    ///
    /// An earlier wake-up that is already scheduled is kept, so continuous publishing never postpones a wake-up.
    fn published(&self, now: Duration) -> bool {
        let first = now + POLL_DELAYS[0];
        let mut series = lock(&self.series);
        let Some(running) = &mut *series else {
            *series = Some(Series {
                latest_publish: now,
                next: first,
            });
            return true;
        };
        running.latest_publish = now;
        if first < running.next {
            running.next = first;
            self.sooner.notify_one();
        }
        false
    }

    fn next(&self) -> Option<Duration> {
        lock(&self.series).as_ref().map(|series| series.next)
    }

    fn looked(&self, at: Duration) {
        let mut series = lock(&self.series);
        *series = series.take().and_then(|running| {
            let times = POLL_DELAYS.map(|delay| running.latest_publish + delay);
            let next: Duration = times.into_iter().find(|next| *next > at)?;
            Some(Series { next, ..running })
        });
    }
}

async fn look(commit_polls: Arc<CommitPolls>, clock: Arc<dyn Clock>, dispatchers: Watchers) {
    while let Some(next) = commit_polls.next() {
        let wait = next.saturating_sub(clock.monotonic());
        if !wait.is_zero() {
            tokio::select! {
                biased;
                () = commit_polls.sooner.notified() => {}
                () = clock.sleep(wait) => {}
            }
            continue;
        }
        dispatchers.wake();
        commit_polls.looked(next);
    }
}
