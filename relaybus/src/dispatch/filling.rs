//! Lets the events of a transactional handler with `batch` gather while its previous transaction runs.
//!
//! Otherwise each free slot would take the few events that have just arrived, and pay for a claim and a commit. After a
//! transaction has begun with less than a batch, the handler is *filling*: no claim includes it. That ends when one of its
//! transactions ends, when a claim reports a backlog, or after [`MAX_WAIT`]. An idle handler therefore never waits.
//!
//! Gathered events run one after another. So a handler does not fill after a transaction that was slow for its size, nor
//! while a call of `wait_for` waits for it: such callers publish no faster than they are served.

use std::collections::HashSet;
use std::time::Duration;

const MAX_WAIT: Duration = Duration::from_millis(25);
/// A transaction is slow if it takes longer per event.
const MAX_QUICK_EVENT: Duration = Duration::from_millis(5);

/// Handlers are indexes, and times are monotonic.
#[derive(Debug, Default)]
pub(super) struct Filling {
    /// The handlers that are filling, each with its deadline, earliest first.
    until: Vec<(usize, Duration)>,
    /// The handlers whose last transaction to end was slow.
    slow: HashSet<usize>,
}

impl Filling {
    /// Records that a transaction has begun with less than a batch.
    pub(super) fn begun(&mut self, handler: usize, now: Duration) {
        if !self.slow.contains(&handler) {
            self.until.retain(|(one, _)| *one != handler);
            self.until.push((handler, now + MAX_WAIT));
        }
    }

    /// Records that the handler has freed a slot, which it has used for this many `events`.
    pub(super) fn ended(&mut self, handler: usize, events: usize, took: Duration) {
        match took.div_duration_f64(MAX_QUICK_EVENT) > events as f64 {
            true => self.slow.insert(handler),
            false => self.slow.remove(&handler),
        };
        self.until.retain(|(one, _)| *one != handler);
    }

    pub(super) fn end_all(&mut self) {
        self.until.clear();
    }

    /// Ends the waits that have reached their deadline, and returns their handlers.
    pub(super) fn expire(&mut self, now: Duration) -> impl Iterator<Item = usize> {
        let expired: usize = self.until.partition_point(|(_, until)| *until <= now);
        self.until.drain(..expired).map(|(handler, _)| handler)
    }

    pub(super) fn handlers(&self) -> impl Iterator<Item = usize> {
        self.until.iter().map(|(handler, _)| *handler)
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.until.first().map(|(_, until)| *until)
    }
}
