//! Starts the runs of a handler with `key_rate`. Such a handler has a dispatcher of its own, with runs of one delivery.
//!
//! Every claimed run joins a *line*, ordered by the time at which its key may start. A run whose time has not come *rests*:
//! it stays claimed, so no store returns its key, but it occupies no slot and causes no write.
//!
//! **Invariant:** keys that have run recently do not limit claims while the line has room. Up to one other run per slot may
//! be in the line, so a new key gets its turn even while the throttled keys could fill every slot.
//!
//! | Risk | Rule |
//! | --- | --- |
//! | A session can hold only so many deliveries or bytes | Beyond [`MAX_LINE`] or half of the bytes, the delivery is postponed instead. |
//! | The process crashes | A takeover counts no attempt for a delivery's first claim, as for runs that were claimed ahead. |
//! | Another worker becomes the owner | It starts no key for one interval. |
//! | A shutdown begins, or the session is lost | The line is dropped. The end of the session releases its deliveries. |
//! | The key is paused while it waits | The run is released when the dispatcher learns of the pause. |
//! | A poison message is isolated | The line stands still. |

use std::collections::BTreeMap;
use std::time::Duration;

use super::Runs;
use crate::attempt::postponed;
use crate::clock::Timestamp;
use crate::dispatch::failures::Failures;
use crate::dispatch::in_flight::bytes_of;
use crate::error::Error;
use crate::event::HandlerId;
use crate::panics::lock;
use crate::store::{Run, Verdict};

/// Leaves room for the running deliveries below the 900 that a PostgreSQL session can hold.
const MAX_LINE: usize = 500;
/// A shorter wait ignores pauses, for the reason that `Board::paused` gives.
const PAUSE_AFTER: Duration = Duration::from_millis(100);

impl Runs {
    /// The number of runs in the line.
    pub(crate) fn in_line(&self) -> usize {
        self.line.as_ref().map_or(0, |line| line.runs.len())
    }

    /// When the first run in the line may start.
    pub(super) fn line_due_at(&self) -> Duration {
        let first = self.line.as_ref().and_then(|line| line.runs.keys().next());
        first.map_or(Duration::MAX, |key| key.0)
    }

    /// Starts the runs of a claim, or adds them to the line if their handler has a rate per key. A run that the line has no
    /// room for is postponed, and `on_postponed` gets its due time.
    pub(crate) fn line_up(
        &mut self,
        runs: Vec<Run>,
        failures: &mut Failures,
        mut on_postponed: impl FnMut(&HandlerId, Timestamp),
    ) {
        let Some(keys) = self.cx.board.keys.clone() else {
            return self.start(runs, failures);
        };
        let now: Duration = self.cx.monotonic();
        let most_bytes: usize = self.cx.options().bytes_in_flight / 2;
        for run in runs {
            let lease = &run.deliveries[0].lease;
            let next: Option<Duration> = lease.key.as_ref().and_then(|key| keys.next(key, now));
            let at: Duration = next.map_or(now, |next| next.max(now));
            if at == now && (self.poison.is_isolating() || self.is_suspect(&run)) {
                self.start(vec![run], failures);
            } else if let Some(line) = &mut self.line
                && let has_room = (line.runs.len() < MAX_LINE && line.bytes < most_bytes)
                && (at == now || has_room)
            {
                line.push(at, run, now, next.is_none() || !has_room);
            } else {
                let due_at = self.cx.engine.time.now().after(at - now);
                on_postponed(&lease.handler, due_at);
                let verdict: Verdict = postponed(due_at, &Error::postponed(at - now));
                self.give_back(run, verdict, failures);
            }
        }
    }

    /// Releases the waiting runs of paused keys, so that an operator can change or delete them.
    pub(crate) fn release_paused(&mut self, failures: &mut Failures) {
        let Some(line) = &mut self.line else { return };
        let paused = lock(&self.cx.board.paused);
        let released = line.remove_if(|run| {
            let lease = &run.deliveries[0].lease;
            paused.blocks(&lease.handler, lease.key.as_ref())
        });
        drop(paused);
        for waiting in released {
            self.give_back(waiting.run, Verdict::Release, failures);
        }
    }

    /// Gives free slots to the runs whose time has come.
    pub(super) fn advance_line(&mut self, now: Duration, failures: &mut Failures) {
        while self.line_due_at() <= now
            && self.free() > 0
            && self.poison.may_claim_everything()
            && let Some(Waiting { run, since, .. }) = self.line.as_mut().and_then(Line::pop)
        {
            if now > since + PAUSE_AFTER
                && self.cx.board.is_paused(&self.cx.engine, &run.deliveries[0])
            {
                self.give_back(run, Verdict::Release, failures);
            } else {
                self.start(vec![run], failures);
            }
        }
    }
}

/// The claimed runs that wait for their key's rate.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// By start time and arrival.
    runs: BTreeMap<(Duration, u64), Waiting>,
    arrivals: u64,
    /// The number of runs that limit claims.
    pub(super) counted: usize,
    pub(super) bytes: usize,
}

#[derive(Debug)]
struct Waiting {
    run: Run,
    since: Duration,
    is_counted: bool,
}

impl Line {
    fn push(&mut self, at: Duration, run: Run, since: Duration, is_counted: bool) {
        self.arrivals += 1;
        self.counted += usize::from(is_counted);
        self.bytes += bytes_of(&run);
        let waiting = Waiting {
            run,
            since,
            is_counted,
        };
        self.runs.insert((at, self.arrivals), waiting);
    }

    fn pop(&mut self) -> Option<Waiting> {
        let (_, waiting) = self.runs.pop_first()?;
        self.forget(&waiting);
        Some(waiting)
    }

    /// Removes the runs that match.
    fn remove_if(&mut self, matches: impl Fn(&Run) -> bool) -> Vec<Waiting> {
        let found = self.runs.extract_if(.., |_, waiting| matches(&waiting.run));
        let removed: Vec<Waiting> = found.map(|(_, waiting)| waiting).collect();
        removed.iter().for_each(|waiting| self.forget(waiting));
        removed
    }

    fn forget(&mut self, waiting: &Waiting) {
        self.counted -= usize::from(waiting.is_counted);
        self.bytes -= bytes_of(&waiting.run);
    }
}
