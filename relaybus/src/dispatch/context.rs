//! The values that every part of one dispatcher may use.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::slots::Board;
use super::{Assignment, Shared};
use crate::engine::{DispatcherOptions, Engine, Wake};

/// The dispatcher's settings, and its handles to the bus and the slots. No field is replaced while the dispatcher lives.
///
/// | Handle | What a part may change through it |
/// | --- | --- |
/// | `engine` | The store and the estimate of its time, and whoever learns of results: the observers, the waiters, other dispatchers and the records of health |
/// | `board` | What the slots obey: their queue, the lease's deadline, the shutdown, the pauses and the rates. The loop also collects their reports |
/// | `shared` | What the dispatchers of one bus have in common, and the poison isolation that all buses of the process share |
/// | `wake` | The pending wake-ups, which the claims take |
pub(super) struct Context {
    pub(super) engine: Arc<Engine>,
    pub(super) shared: Arc<Shared>,
    pub(super) assignment: Arc<Assignment>,
    pub(super) board: Arc<Board>,
    pub(super) wake: Wake,
    /// Whether the store keeps rate limits.
    pub(super) stores_rate_limits: bool,
    /// Cancelled when a shutdown has waited long enough for the handlers.
    pub(super) stop_now: CancellationToken,
}

impl Context {
    pub(super) fn options(&self) -> &DispatcherOptions {
        &self.assignment.options
    }

    pub(super) fn monotonic(&self) -> Duration {
        self.engine.clock.monotonic()
    }
}
