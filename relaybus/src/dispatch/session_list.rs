//! The store's sessions as a bus last read them, which all its elections share.

use std::time::Duration;

use crate::handler_id::HandlerId;
use crate::store::operate::Session;

#[derive(Debug, Default)]
pub(super) struct SessionList {
    /// `None` if the read failed.
    pub(super) sessions: Option<Vec<Session>>,
    /// When the next read is due, on the monotonic clock.
    pub(super) expires_at: Duration,
}

impl SessionList {
    /// The names of all sessions that have this handler, whether or not their leases have ended.
    pub(super) fn with(&self, handler: &HandlerId) -> Option<Vec<&str>> {
        let all = self.sessions.as_ref()?.iter();
        let rivals = all.filter(|session| session.handlers.contains(handler));
        Some(rivals.map(|session| session.owner.as_str()).collect())
    }
}
