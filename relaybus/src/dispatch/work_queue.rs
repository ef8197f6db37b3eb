//! The work that waits for a slot. Normally a slot is free for it, but runs that were claimed ahead wait.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use smallvec::SmallVec;
use tokio::sync::Notify;

use crate::attempt::Member;
use crate::engine::HandlerSpec;
use crate::event::Priority;
use crate::panics::lock;
use crate::registry::Cancel;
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
}

#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    state: Mutex<State>,
    submitted: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The work that goes first, and then the rest of what was claimed ahead.
    lines: [VecDeque<Work>; 2],
    handlers: Vec<Counts>,
    submitted: u64,
}

#[derive(Debug)]
struct Counts {
    /// How many more slots the handler's own limit allows.
    room: usize,
    waiting: usize,
    /// The waiting work for which no slot has opened a transaction.
    unpromised: usize,
}

impl WorkQueue {
    /// `limits` has the most slots that each handler may occupy.
    pub(super) fn new(limits: impl Iterator<Item = usize>) -> Self {
        let queue: Self = Self::default();
        lock(&queue.state)
            .handlers
            .extend(limits.map(|room| Counts {
                room,
                waiting: 0,
                unpromised: 0,
            }));
        queue
    }

    pub(super) fn submit(&self, mut work: Work) {
        let queue: Option<&QueueId> = work.members[0].claimed.queue.as_ref();
        let goes_last: bool =
            work.is_ahead && queue.is_none_or(|queue| queue.priority() != Priority::High);
        let mut state = lock(&self.state);
        state.submitted += 1;
        work.number = state.submitted;
        state.handlers[work.handler].waiting += 1;
        state.handlers[work.handler].unpromised += 1;
        state.lines[usize::from(goes_last)].push_back(work);
        drop(state);
        self.submitted.notify_one();
    }

    /// Takes the first work whose handler is below its limit. `ended` is the handler of the slot's previous work.
    pub(super) fn take(&self, ended: Option<usize>) -> Option<Work> {
        let State {
            lines, handlers, ..
        } = &mut *lock(&self.state);
        if let Some(ended) = ended {
            handlers[ended].room += 1;
        }
        let work: Work = lines.iter_mut().find_map(|line| {
            let has_room = |work: &Work| handlers[work.handler].room > 0;
            line.remove(line.iter().position(has_room)?)
        })?;
        let counts: &mut Counts = &mut handlers[work.handler];
        counts.room -= 1;
        counts.waiting -= 1;
        counts.unpromised = counts.unpromised.min(counts.waiting);
        Some(work)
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

    /// When the longest waiting work was submitted.
    pub(super) fn oldest(&self) -> Option<Duration> {
        let state = lock(&self.state);
        let firsts = state.lines.iter().filter_map(VecDeque::front);
        firsts.map(|work| work.since).min()
    }

    pub(super) fn remove_all(&self) -> Vec<Work> {
        let mut state = lock(&self.state);
        for counts in &mut state.handlers {
            (counts.waiting, counts.unpromised) = (0, 0);
        }
        let lines = state.lines.iter_mut();
        lines.flat_map(|line| line.drain(..)).collect()
    }
}
