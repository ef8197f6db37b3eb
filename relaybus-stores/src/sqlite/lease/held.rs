//! What a process remembers of the leases that it handed out.

use std::collections::HashMap;

use relaybus::store::Lease;
use relaybus::{clock::Timestamp, registry::HandlerId};

/// What the process remembers of a lease it handed out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    /// Its due time and claim count. They distinguish it from earlier leases with its position, which a restore reuses.
    pub(crate) claim: (Timestamp, i64),
    /// When its event was stored: tells whether its completion is late.
    pub(crate) stored_at: Timestamp,
    /// The event behind it in its run.
    pub(crate) next: Option<i64>,
}

/// A lease by session, position and handler. Nobody outside chooses these, so a fast hash will do.
pub(crate) type HeldLeases = HashMap<(i64, i64, HandlerId), Held, foldhash::fast::RandomState>;

pub(crate) fn held_key(lease: &Lease) -> (i64, i64, HandlerId) {
    (lease.token.epoch, lease.position, lease.handler.clone())
}
