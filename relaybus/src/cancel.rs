//! What cancels running handlers: all that one session runs has one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;

/// What may cancel running handlers, shared by all of one session.
pub(crate) type Cancel = Arc<CancelSource>;

#[derive(Debug, Default)]
pub(crate) struct CancelSource {
    /// Fires when the session is lost, its local deadline passes, or the bus stops.
    pub(crate) token: CancellationToken,
    /// Set before `token` fires for a stop, so that the attempt is released and not charged.
    stopping: AtomicBool,
}

impl CancelSource {
    /// Cancels because the bus stops: nothing is charged.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.token.cancel();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }
}
