//! Decides which writer of a store has the *turn*, that is, may write next. Each writer commits alone.
//!
//! Writers wait in one *line*, in arrival order. At most one handler transaction is in it. The others wait outside, and the
//! handler that has used the write lock least enters next, so a slow handler's backlog does not starve a quick handler.
//!
//! Arrival order alone would give handlers one turn in nine beside eight publishers. The *worker*, which is the handlers and the
//! dispatch cycles, therefore earns *credit* from other writers. While it has credit, it goes first, and keeps the file lock
//! with which processes take turns.
//!
//! Invariant: a writer in the line waits for at most one slow call, because the worker cannot spend credit after one until
//! its place in the line comes up.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A handler's transaction ends while another waits | The next one enters the line before the turn is given away |
//! | A writer is cancelled, times out or takes a break just as it gets the turn | It leaves the line, which passes on the turn |
//! | The next writer has no credit | The file lock is released before that writer wakes up |

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;

use crate::background::lock;

/// A publish needs a handler's transaction, and at most one dispatch cycle.
const CREDIT_PER_WRITE: usize = 2;
/// The credit for a wait behind other processes. The store cannot count their writes, and assumes one.
const CREDIT_PER_WAIT: usize = CREDIT_PER_WRITE;
const MAX_CREDIT: usize = 16;
/// A handler's call is slow if it takes longer, without its commit.
const MAX_QUICK_CALL: Duration = Duration::from_millis(4);
/// A longer transaction counts as this long, so that one timeout does not stop its handler for just as long again.
const MAX_USAGE: Duration = Duration::from_secs(1);

/// The kind of writer that waits for its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// A transaction of the handler whose id has this hash.
    Handler(u64),
    /// A dispatch cycle. One that claims without a backlog is [`Role::Background`] instead.
    Cycle,
    /// The store's other work, such as a purge.
    Background,
    /// A caller that waits for the result, such as a publisher. Unlike the others, it never pauses to leave the write
    /// lock to the application's own connections (see `breaks`).
    Foreground,
}

impl Role {
    pub(super) fn is_handler(self) -> bool {
        matches!(self, Self::Handler(_))
    }

    fn is_worker(self) -> bool {
        self.is_handler() || self == Self::Cycle
    }
}

/// The writers of one store. `Gate` guards the file lock with which processes take turns.
#[derive(Debug)]
pub(super) struct Turns<Gate>(Arc<Mutex<State<Gate>>>);

#[derive(Debug)]
struct State<Gate> {
    /// The first writer has the turn.
    line: VecDeque<Arc<Waiter>>,
    /// The file lock, if the previous writer has left it to the first.
    gate: Option<Gate>,
    credit: usize,
    /// Whether the latest call was slow, and the line has not been empty since.
    was_slow: bool,
    /// The handlers' transactions. Only the first may be in the line.
    handlers: VecDeque<Arc<Waiter>>,
    /// For how long each handler has held the write lock.
    usage: HashMap<Role, Duration>,
    /// The usage of the latest handler to enter. One that was idle continues from here, and so cannot save up turns.
    min_usage: Duration,
}

#[derive(Debug)]
struct Waiter {
    role: Role,
    moved: Notify,
}

/// One writer's place. Dropping it gives the turn to the next writer.
#[derive(Debug)]
pub(super) struct Ticket<Gate> {
    state: Arc<Mutex<State<Gate>>>,
    waiter: Arc<Waiter>,
    pub(super) gate: Option<Gate>,
}

impl<Gate> Turns<Gate> {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            line: VecDeque::new(),
            gate: None,
            credit: 0,
            was_slow: false,
            handlers: VecDeque::new(),
            usage: HashMap::new(),
            min_usage: Duration::ZERO,
        })))
    }

    /// Waits until this writer may enter the line, which only a handler has to.
    pub(super) async fn ticket(&self, role: Role) -> Ticket<Gate> {
        let moved: Notify = Notify::new();
        let ticket = Ticket {
            state: Arc::clone(&self.0),
            waiter: Arc::new(Waiter { role, moved }),
            gate: None,
        };
        if role.is_handler() {
            lock(&self.0).add_handler(&ticket.waiter);
            while place_in(&lock(&self.0).handlers, &ticket.waiter) != Some(0) {
                ticket.waiter.moved.notified().await;
            }
        }
        ticket
    }
}

impl<Gate> Ticket<Gate> {
    pub(super) fn role(&self) -> Role {
        self.waiter.role
    }

    /// Enters the line unless the writer is in it, and returns whether it has the turn.
    pub(super) fn enter(&mut self) -> bool {
        let mut state = lock(&self.state);
        let place: usize = place_in(&state.line, &self.waiter).unwrap_or_else(|| {
            state.line.push_back(Arc::clone(&self.waiter));
            state.line.len() - 1
        });
        if place == 0 {
            self.gate = state.gate.take();
        }
        place == 0
    }

    pub(super) async fn turn(&mut self) {
        while !self.enter() {
            self.waiter.moved.notified().await;
        }
    }

    /// Gives up the place in the line, but not a handler's right to enter it again.
    pub(super) fn leave(&mut self) {
        lock(&self.state).leave(&self.waiter, self.gate.take());
    }

    pub(super) fn has_waited_for_another_process(&self) {
        if self.role().is_worker() {
            let mut state = lock(&self.state);
            state.credit = state.credit.max(CREDIT_PER_WAIT);
        }
    }

    /// Records a transaction that has `held` the write lock for a number of `writes`, and has begun its commit after `call`.
    pub(super) fn record(&self, writes: usize, call: Duration, held: Duration) {
        let mut state = lock(&self.state);
        match self.role() {
            Role::Handler(_) => {
                state.was_slow = call > MAX_QUICK_CALL;
                *state.usage.entry(self.role()).or_default() += held.min(MAX_USAGE);
            }
            Role::Foreground => {
                state.credit = MAX_CREDIT.min(state.credit + writes * CREDIT_PER_WRITE);
            }
            Role::Cycle | Role::Background => {}
        }
    }
}

impl<Gate> Drop for Ticket<Gate> {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        state.remove_handler(&self.waiter);
        state.leave(&self.waiter, self.gate.take());
    }
}

impl<Gate> State<Gate> {
    fn add_handler(&mut self, waiter: &Arc<Waiter>) {
        let usage: &mut Duration = self.usage.entry(waiter.role).or_default();
        *usage = self.min_usage.max(*usage);
        if self.handlers.is_empty() {
            self.min_usage = *usage;
        }
        self.handlers.push_back(Arc::clone(waiter));
    }

    fn remove_handler(&mut self, waiter: &Arc<Waiter>) {
        if !remove(&mut self.handlers, waiter) {
            return;
        }
        let usages = self.handlers.iter().map(|one| self.usage[&one.role]);
        if let Some((usage, place)) = usages.zip(0..).min() {
            self.min_usage = usage;
            move_to_front(&mut self.handlers, place);
            self.line.push_back(Arc::clone(&self.handlers[0]));
            self.handlers[0].moved.notify_one();
        }
    }

    fn leave(&mut self, waiter: &Arc<Waiter>, gate: Option<Gate>) {
        if !remove(&mut self.line, waiter) {
            return;
        }
        let worker: Option<usize> = self.line.iter().position(|one| one.role.is_worker());
        let worker: Option<usize> = worker.filter(|_| self.credit > 0 && !self.was_slow);
        self.gate = gate.filter(|_| worker.is_some());
        if let Some(place) = worker {
            self.credit -= 1;
            move_to_front(&mut self.line, place);
        }
        match self.line.front() {
            Some(next) => next.moved.notify_one(),
            None => self.was_slow = false,
        }
    }
}

fn place_in(queue: &VecDeque<Arc<Waiter>>, waiter: &Arc<Waiter>) -> Option<usize> {
    queue.iter().position(|one| Arc::ptr_eq(one, waiter))
}

/// Returns whether the waiter was the first.
fn remove(queue: &mut VecDeque<Arc<Waiter>>, waiter: &Arc<Waiter>) -> bool {
    let place: Option<usize> = place_in(queue, waiter);
    place.and_then(|place| queue.remove(place));
    place == Some(0)
}

fn move_to_front(queue: &mut VecDeque<Arc<Waiter>>, place: usize) {
    queue.make_contiguous()[..=place].rotate_right(1);
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::{LocalBoxFuture, join_all};

    use super::*;

    const QUICK: Duration = Duration::from_millis(1);
    const SLOW: Duration = Duration::from_millis(10);

    /// Lets these writers write again and again, and returns the names of the first `count`. A lower-case name is a publisher.
    /// An upper-case one is a slot of that handler, and `S` is slow.
    async fn order(writers: &str, count: usize) -> String {
        let (turns, order) = (Turns::<()>::new(), Mutex::new(String::new()));
        let writer = async |name: char| {
            let (role, took) = match name {
                'a'..='z' => (Role::Foreground, QUICK),
                'S' => (Role::Handler(name.into()), SLOW),
                _ => (Role::Handler(name.into()), QUICK),
            };
            while lock(&order).len() < count {
                let mut ticket: Ticket<()> = turns.ticket(role).await;
                ticket.turn().await;
                lock(&order).push(name);
                tokio::task::yield_now().await;
                ticket.record(1, took, took);
            }
        };
        join_all(writers.chars().map(writer)).await;
        lock(&order)[..count].to_owned()
    }

    #[tokio::test]
    async fn handlers_get_two_turns_for_each_write() {
        assert_eq!(order("abHH", 14).await, "aHHbHHaHHbHHaH");
        assert_eq!(order("aHH", 9).await, "aHHaHHaHH");
    }

    #[tokio::test]
    async fn a_writer_waits_for_one_slow_call() {
        for writers in ["abcSSS", "abcSSSHH", "aSSHHH"] {
            let order: String = order(writers, 300).await;
            let mut waits = order.split('a');
            assert!(waits.all(|wait| wait.matches('S').count() <= 1), "{order}");
            assert!(order.matches('S').count() > 10, "{order}");
        }
    }

    #[tokio::test]
    async fn handlers_share_the_lock_by_time_whatever_their_slots() {
        let order: String = order("SSSSSSAABB", 210).await;
        let turns = ['S', 'A', 'B'].map(|name| order.matches(name).count());
        assert_eq!(turns, [10, 100, 100], "{order}");
    }

    #[tokio::test]
    async fn the_file_lock_passes_only_on_credit_and_not_to_a_cancelled_writer() {
        let (turns, gate) = (Turns::<Arc<()>>::new(), Arc::new(()));
        let waiting = || -> LocalBoxFuture<'_, Ticket<Arc<()>>> {
            let mut next = Box::pin(async {
                let mut ticket = turns.ticket(Role::Handler(0)).await;
                ticket.turn().await;
                ticket
            });
            assert!(next.as_mut().now_or_never().is_none());
            next
        };
        let mut ticket = turns.ticket(Role::Handler(0)).await;
        for is_cancelled in [false, true] {
            assert!(ticket.enter());
            ticket.gate = Some(Arc::clone(&gate));
            ticket.has_waited_for_another_process();
            for passes in 0..=CREDIT_PER_WAIT {
                let (cancelled, next) = (is_cancelled.then(waiting), waiting());
                drop((ticket, cancelled));
                ticket = next.await;
                let is_passed: bool = passes < CREDIT_PER_WAIT && !is_cancelled;
                assert_eq!(ticket.gate.is_some(), is_passed);
                assert_eq!(Arc::strong_count(&gate), 1 + usize::from(is_passed));
            }
        }
    }
}
