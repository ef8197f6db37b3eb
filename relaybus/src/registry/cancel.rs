//! Cancellation of running handlers. All handlers of one session share one cancellation source.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;

/// The cancellation source that all handlers of one session share.
pub(crate) type Cancel = Arc<CancelSource>;

#[derive(Debug, Default)]
pub(crate) struct CancelSource {
    /// Fires when the session is lost, its local deadline passes, or the bus stops.
    pub(crate) token: CancellationToken,
    /// Set before `token` fires for a shutdown, so that the delivery is released and the attempt is not counted.
    stopping: AtomicBool,
}

impl CancelSource {
    /// Cancels the handlers for a shutdown. Their attempts do not count toward the attempt limit.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.token.cancel();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }
}
