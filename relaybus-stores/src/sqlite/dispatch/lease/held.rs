//! The in-memory record of the deliveries that this store's sessions have claimed and returned to their dispatchers.

use std::collections::HashMap;

use relaybus::store::Lease;
use relaybus::{clock::Timestamp, registry::HandlerId};

/// The store's in-memory data about one claimed delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    /// The delivery's due time and `claims` counter when it was claimed. `untrack` compares both, so that the end of an
    /// earlier claim does not remove this entry. That claim can even be of another event, because restoring a backup
    /// can cause a sequence number to be reused.
    pub(crate) claim: (Timestamp, i64),
    /// When the event was stored. Retention counts from an event's last completion, but to save a write, the store
    /// records a completion's time only if it is more than a minute (`purge::SLACK`) after `stored_at`.
    pub(crate) stored_at: Timestamp,
    /// The sequence number of the next delivery in the same run, if there is one.
    pub(crate) next: Option<i64>,
}

/// The claimed deliveries, keyed by session id, event sequence number and handler. Untrusted input cannot choose these
/// keys, so a fast, non-cryptographic hash is safe.
pub(crate) type HeldLeases = HashMap<(i64, i64, HandlerId), Held, foldhash::fast::RandomState>;

pub(crate) fn held_key(lease: &Lease) -> (i64, i64, HandlerId) {
    (lease.token.epoch, lease.position, lease.handler.clone())
}
