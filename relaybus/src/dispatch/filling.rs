//! Lets the events of a transactional handler with `batch` gather while its previous transaction runs.
//!
//! Otherwise each free slot would take the few events that have just arrived, and pay for a claim and a commit. After a
//! transaction has begun with less than a batch, the handler is *filling*: no claim includes it. That ends when one of its
//! transactions ends, when a claim reports a backlog, or after [`MAX_WAIT`]. An idle handler therefore never waits.

use std::time::Duration;

const MAX_WAIT: Duration = Duration::from_millis(25);

/// The indexes of the handlers that are filling, each with its deadline on the monotonic clock, earliest first.
#[derive(Debug, Default)]
pub(super) struct Filling(Vec<(usize, Duration)>);

impl Filling {
    pub(super) fn begin(&mut self, handler: usize, now: Duration) {
        self.end(handler);
        self.0.push((handler, now + MAX_WAIT));
    }

    pub(super) fn end(&mut self, handler: usize) {
        self.0.retain(|(one, _)| *one != handler);
    }

    pub(super) fn end_all(&mut self) {
        self.0.clear();
    }

    /// Ends the waits that have reached their deadline, and returns their handlers.
    pub(super) fn expire(&mut self, now: Duration) -> impl Iterator<Item = usize> {
        let expired: usize = self.0.partition_point(|(_, until)| *until <= now);
        self.0.drain(..expired).map(|(handler, _)| handler)
    }

    pub(super) fn handlers(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|(handler, _)| *handler)
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.0.first().map(|(_, until)| *until)
    }
}
