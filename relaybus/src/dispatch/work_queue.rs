//! The work that waits for a slot. Normally a slot is free for it, but runs that were claimed ahead wait.
//!
//! Where handlers share commits, a transactional one without a rate uses one slot. It has *seats* instead of its other slots: as in a
//! slot, a run in a seat takes turns with the others, and is not released for waiting too long.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use smallvec::SmallVec;
use tokio::sync::Notify;

use crate::attempt::Member;
use crate::cancel::Cancel;
use crate::engine::HandlerSpec;
use crate::event::Priority;
use crate::panics::lock;
use crate::store::queues::QueueId;

/// The task of a slot: deliveries of one run, or of several runs of a handler with `batch`.
#[derive(Debug)]
pub(super) struct Work {
    pub(super) spec: Arc<HandlerSpec>,
    /// The handler's index in the dispatcher.
    pub(super) handler: usize,
    pub(super) members: SmallVec<Member, 1>,
    pub(super) cancel: Cancel,
    /// Whether it was claimed ahead, and so counts as only a part of a slot.
    pub(super) is_ahead: bool,
    /// When it was submitted, on the monotonic clock.
    pub(super) since: Duration,
    /// Counts the submitted work from 1.
    pub(super) number: u64,
    /// The time that its deliveries have taken in shared commits, once one has run.
    pub(super) took: Option<Duration>,
}

impl Work {
    /// Whether a pause, a rate limit or a shutdown stops its next delivery: see `Board::paused`.
    pub(super) fn is_checked(&self) -> bool {
        self.is_ahead || self.took.is_some()
    }
}

#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    state: Mutex<State>,
    submitted: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The work in seats, the other work that goes first, and then the rest of what was claimed ahead.
    lines: [VecDeque<Work>; 3],
    handlers: Vec<Counts>,
    /// The seats of all handlers together.
    seats: usize,
    submitted: u64,
}

#[derive(Debug)]
struct Counts {
    /// How many more slots the handler's own limit allows.
    room: usize,
    free_seats: usize,
    waiting: usize,
    /// The waiting work for which no slot has opened a transaction.
    unpromised: usize,
}

impl State {
    fn add(&mut self, work: Work) {
        let queue: Option<&QueueId> = work.members[0].claimed.queue.as_ref();
        let goes_last: bool =
            work.is_ahead && queue.is_none_or(|queue| queue.priority() != Priority::High);
        let counts: &mut Counts = &mut self.handlers[work.handler];
        counts.waiting += 1;
        counts.unpromised += 1;
        if counts.free_seats > 0 && self.lines[0].len() < self.seats {
            counts.free_seats -= 1;
            return self.lines[0].push_back(work);
        }
        let line: &mut VecDeque<Work> = &mut self.lines[1 + usize::from(goes_last)];
        line.insert(line.partition_point(|one| one.number < work.number), work);
    }

    /// Removes the first wanted work. Other work gets its seat.
    fn take(&mut self, is_wanted: impl Fn(usize, &Counts) -> bool) -> Option<Work> {
        let [seated, others @ ..] = &mut self.lines;
        let is_wanted = |work: &Work| is_wanted(work.handler, &self.handlers[work.handler]);
        let work: Work = match remove_first(std::slice::from_mut(seated), is_wanted) {
            Some(work) => {
                self.handlers[work.handler].free_seats += 1;
                let may_sit = |next: &Work| self.handlers[next.handler].free_seats > 0;
                if let Some(next) = remove_first(others, may_sit) {
                    self.handlers[next.handler].free_seats -= 1;
                    seated.push_back(next);
                }
                work
            }
            None => remove_first(others, is_wanted)?,
        };
        self.handlers[work.handler].removed();
        Some(work)
    }
}

fn remove_first(lines: &mut [VecDeque<Work>], is_wanted: impl Fn(&Work) -> bool) -> Option<Work> {
    let mut lines = lines.iter_mut();
    lines.find_map(|line| line.remove(line.iter().position(&is_wanted)?))
}

impl Counts {
    fn removed(&mut self) {
        self.waiting -= 1;
        self.unpromised = self.unpromised.min(self.waiting);
    }
}

impl WorkQueue {
    /// `limits` has the most slots and seats that each handler may occupy.
    pub(super) fn new(seats: usize, limits: impl Iterator<Item = (usize, usize)>) -> Self {
        let queue: Self = Self::default();
        lock(&queue.state).seats = seats;
        lock(&queue.state)
            .handlers
            .extend(limits.map(|(room, free_seats)| Counts {
                room,
                free_seats,
                waiting: 0,
                unpromised: 0,
            }));
        queue
    }

    pub(super) fn submit(&self, mut work: Work) {
        let mut state = lock(&self.state);
        state.submitted += 1;
        work.number = state.submitted;
        // Without room, one of the handler's own slots takes the work.
        let has_room: bool = state.handlers[work.handler].room > 0;
        state.add(work);
        drop(state);
        if has_room {
            self.submitted.notify_one();
        }
    }

    /// Returns the rest of a run, for which the calling slot still has its handler's room.
    pub(super) fn put_back(&self, work: Work) {
        lock(&self.state).add(work);
    }

    /// Takes the first work whose handler is below its limit. `ended` is the handler of the slot's previous work.
    pub(super) fn take(&self, ended: Option<usize>) -> Option<Work> {
        let mut state = lock(&self.state);
        if let Some(ended) = ended {
            state.handlers[ended].room += 1;
        }
        let work: Work = state.take(|_, counts| counts.room > 0)?;
        state.handlers[work.handler].room -= 1;
        let left: Option<&Counts> = ended.map(|ended| &state.handlers[ended]);
        if left.is_some_and(|left| left.room > 0 && left.waiting > 0) && ended != Some(work.handler)
        {
            self.submitted.notify_one();
        }
        Some(work)
    }

    /// Takes further work of the handler that the calling slot is serving.
    pub(super) fn take_another(&self, handler: usize) -> Option<Work> {
        lock(&self.state).take(|other, _| other == handler)
    }

    pub(super) async fn next(&self) -> Work {
        loop {
            let mut submitted = pin!(self.submitted.notified());
            submitted.as_mut().enable();
            if let Some(work) = self.take(None) {
                return work;
            }
            submitted.await;
        }
    }

    /// Tells a slot that is about to commit whether it will probably get more work of this handler. If so, it returns
    /// the number of the latest work. The work stays in the queue, so a commit that hangs does not hold it up.
    pub(super) fn promise(&self, handler: usize) -> Option<u64> {
        let mut state = lock(&self.state);
        let unpromised: &mut usize = &mut state.handlers[handler].unpromised;
        *unpromised = unpromised.checked_sub(1)?;
        Some(state.submitted)
    }

    /// When the longest waiting work without a seat was submitted.
    pub(super) fn oldest(&self) -> Option<Duration> {
        let state = lock(&self.state);
        let firsts = state.lines[1..].iter().filter_map(VecDeque::front);
        firsts.map(|work| work.since).min()
    }

    /// Removes all work that has no seat.
    pub(super) fn remove_all(&self) -> Vec<Work> {
        let State {
            lines, handlers, ..
        } = &mut *lock(&self.state);
        let all = lines[1..].iter_mut().flat_map(|line| line.drain(..));
        all.inspect(|work| handlers[work.handler].removed())
            .collect()
    }
}
