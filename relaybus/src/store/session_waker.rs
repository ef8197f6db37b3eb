//! Lets a store wake one dispatcher for one handler, instead of every dispatcher for all handlers.

use std::fmt;
use std::sync::Arc;

use super::WakeUp;
use crate::event::HandlerId;

/// Wakes the dispatcher of one session, and names the handler that may have due deliveries.
///
/// Using it is optional. A store that knows which sessions can claim a commit's deliveries calls [`wake`](Self::wake) on
/// theirs. It then calls [`Watchers::wake_others`](super::Watchers::wake_others) instead of `Watchers::wake`, and sets
/// [`Turn::wakes_by_name`](super::Turn::wakes_by_name).
#[derive(Clone)]
pub struct SessionWaker {
    wake: Arc<dyn Fn(&HandlerId) + Send + Sync>,
    /// The callback that the session's bus has passed to `watch`.
    pub(super) replaces: WakeUp,
}

impl SessionWaker {
    pub(crate) fn new(wake: impl Fn(&HandlerId) + Send + Sync + 'static, replaces: WakeUp) -> Self {
        Self {
            wake: Arc::new(wake),
            replaces,
        }
    }

    /// Tells the dispatcher that `handler` may have due deliveries. The call is cheap, and does not call the store.
    pub fn wake(&self, handler: &HandlerId) {
        (self.wake)(handler);
    }
}

impl fmt::Debug for SessionWaker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionWaker").finish_non_exhaustive()
    }
}
