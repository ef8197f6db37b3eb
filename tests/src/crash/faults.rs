//! Reads the injected faults from the journal. They are the valid reasons for a delivery to run again.

use std::collections::HashMap;
use std::ops::Range;

use super::journal::{DEADLOCK, Line, What};

/// The range of journal lines during which a fault may have cost a process its claims.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deed {
    pub(super) from: usize,
    to: usize,
}

/// An index of the faults that affected each process.
#[derive(Debug, Default)]
pub(super) struct Harm {
    deeds: HashMap<u32, Vec<Deed>>,
    /// The processes that reported a lost lease.
    lost: Vec<u32>,
    /// The processes that were asked to shut down.
    asked: Vec<u32>,
    /// The journal lines of failed attempts, by process, handler and event.
    failed: HashMap<(u32, String, String), Vec<usize>>,
    /// The journal lines at which the server aborted a handler's transaction to resolve a deadlock.
    deadlocks: Vec<usize>,
    /// Each journal line at which a process froze or resumed, with the number of frozen processes after it.
    stops: Vec<(usize, i32)>,
    /// The ranges of journal lines during which the database server was unavailable.
    restarts: Vec<(usize, usize)>,
}

impl Harm {
    pub(super) fn of(journal: &[Line]) -> Self {
        let mut harm = Self::default();
        for (number, line) in journal.iter().enumerate() {
            match &line.what {
                // A process may still write lines between the parent's record of the kill and its actual exit.
                What::Kill | What::Abort => harm.begin(line.process, number),
                What::Terminate => {
                    harm.begin(line.process, number);
                    harm.asked.push(line.process);
                }
                What::Stop => {
                    harm.begin(line.process, number);
                    harm.stopped(number, 1);
                }
                What::Continue => {
                    if let Some(deed) = harm
                        .deeds
                        .get_mut(&line.process)
                        .and_then(|deeds| deeds.last_mut())
                    {
                        deed.to = number;
                    }
                    harm.stopped(number, -1);
                }
                What::Lost { .. } => harm.lost.push(line.process),
                What::Failed {
                    handler,
                    event,
                    code,
                } => {
                    harm.deadlocks.extend((code == DEADLOCK).then_some(number));
                    harm.failed
                        .entry((line.process, handler.clone(), event.clone()))
                        .or_default()
                        .push(number);
                }
                // A server outage blocks every process, so it counts as a freeze.
                What::ServerStops => {
                    harm.stopped(number, 1);
                    harm.restarts.push((number, usize::MAX));
                }
                What::ServerStarted => {
                    harm.stopped(number, -1);
                    if let Some((_, to)) = harm.restarts.last_mut() {
                        *to = number;
                    }
                }
                What::Start(_)
                | What::Ok { .. }
                | What::Error { .. }
                | What::Spawned { .. }
                | What::Isolates
                | What::Exit => {}
            }
        }
        harm
    }

    fn begin(&mut self, process: u32, from: usize) {
        self.deeds.entry(process).or_default().push(Deed {
            from,
            to: usize::MAX,
        });
    }

    fn stopped(&mut self, number: usize, change: i32) {
        let before = self.stops.last().map_or(0, |(_, stopped)| *stopped);
        self.stops.push((number, before + change));
    }

    /// The first fault that affected `process` between two journal lines.
    pub(super) fn between(&self, process: u32, from: usize, to: usize) -> Option<Deed> {
        self.deeds
            .get(&process)?
            .iter()
            .find(|deed| deed.from < to && deed.to >= from)
            .copied()
    }

    /// Whether a handler call in `process` that started at journal line `from` failed before line `to`.
    pub(super) fn failed(
        &self,
        process: u32,
        handler: &str,
        event: &str,
        from: usize,
        to: usize,
    ) -> bool {
        let ends = self
            .failed
            .get(&(process, handler.to_owned(), event.to_owned()));
        ends.is_some_and(|ends| ends.iter().any(|at| (from..to).contains(at)))
    }

    /// Whether a deadlock aborted a handler call for this event in `process` within these journal lines.
    pub(super) fn deadlocked(
        &self,
        journal: &[Line],
        process: u32,
        event: &str,
        lines: Range<usize>,
    ) -> bool {
        let between = self.deadlocks.iter().filter(|at| lines.contains(at));
        between.map(|&at| &journal[at]).any(|line| {
            line.process == process
                && matches!(&line.what, What::Failed { event: own, .. } if own == event)
        })
    }

    /// Whether `process` reported a lost lease at any time. The report can come after another worker has rerun the
    /// delivery.
    pub(super) fn lost(&self, process: u32) -> bool {
        self.lost.contains(&process)
    }

    /// Whether a process may have lost its lease between two lines, and was ended before it could report that. A frozen
    /// process can hold a lock that keeps the others from renewing.
    pub(super) fn lost_unnoticed(
        &self,
        journal: &[Line],
        process: u32,
        from: usize,
        to: usize,
    ) -> bool {
        let earlier = self.stops.iter().rev().find(|(line, _)| *line <= from);
        let during = self
            .stops
            .iter()
            .filter(|(line, _)| (from..to).contains(line));
        let was_blocked = earlier
            .into_iter()
            .chain(during)
            .any(|(_, stopped)| *stopped > 0);
        let works = |line: &Line| line.process == process && matches!(line.what, What::Start(_));
        was_blocked
            && self.between(process, to, usize::MAX).is_some()
            && !journal.iter().skip(to).any(works)
    }

    /// Whether a process was asked to shut down.
    pub(super) fn asked(&self, process: u32) -> bool {
        self.asked.contains(&process)
    }

    /// How many process faults began between two journal lines.
    pub(super) fn count(&self, from: usize, to: usize) -> u32 {
        let all = self
            .deeds
            .values()
            .flatten()
            .filter(|deed| deed.from > from && deed.from < to);
        u32::try_from(all.count()).unwrap_or(u32::MAX)
    }

    /// Whether the server was unavailable at any time between two journal lines.
    pub(super) fn restarted(&self, from: usize, to: usize) -> bool {
        self.restarts
            .iter()
            .any(|&(stopped, started)| stopped < to && started >= from)
    }

    /// Whether any process was frozen between two journal lines.
    pub(super) fn anybody_stopped(&self, from: usize, to: usize) -> bool {
        let before = self.stops.partition_point(|(at, _)| *at <= from);
        let then = before
            .checked_sub(1)
            .is_some_and(|index| self.stops[index].1 > 0);
        then || self.stops.get(before).is_some_and(|(at, _)| *at < to)
    }
}
