//! The send request that a transport receives, and how the transport reports its progress.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::event::Envelope;

/// Events to be sent to one destination.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct SendRequest<'a> {
    /// The topic, exchange or queue.
    pub destination: &'a str,
    /// The events to send to the broker, in order. They are consecutive events with the same ordering key. There is
    /// exactly one event unless [`Transport::takes_runs`](super::Transport::takes_runs) returns true.
    pub events: &'a [&'a Envelope],
    progress: &'a Progress,
}

impl<'a> SendRequest<'a> {
    /// Creates a request. The bus does this in production; the constructor is public for transport tests.
    #[must_use]
    pub fn new(destination: &'a str, events: &'a [&'a Envelope], progress: &'a Progress) -> Self {
        Self {
            destination,
            events,
            progress,
        }
    }

    /// Records that the broker has confirmed the next `count` events of the request, in order. Confirmed events are not
    /// sent again, even if the rest of the request fails.
    pub fn confirm(&self, count: usize) {
        self.progress.0.fetch_add(count, Ordering::AcqRel);
    }
}

/// Counts the confirmed events of a [`SendRequest`]. It outlives the send future, so the count survives when a send
/// times out.
#[derive(Debug, Default)]
pub struct Progress(AtomicUsize);

impl Progress {
    /// The number of confirmed events, counted from the start of the request.
    #[must_use]
    pub fn confirmed(&self) -> usize {
        self.0.load(Ordering::Acquire)
    }
}
