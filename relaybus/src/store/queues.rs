//! The queues through which a handler's deliveries are claimed by priority and tenant.
//!
//! The dispatcher decides which queues to read. A store only keeps the queues and fetches from them.
//!
//! # Invariants
//!
//! These apply to a store with [`Capabilities::scheduling`](super::Capabilities::scheduling), and to the handlers in
//! [`SessionRequest::scheduled`](super::SessionRequest::scheduled).
//!
//! 1. *Every delivery has a queue.* A delivery without a key is in the queue of its event, [`QueueId::of`]. If its
//!    publisher did not know queues, it may be in [`QueueId::default`] instead. A retry, a requeue or a hand-over does
//!    not change the queue.
//! 2. *Only a [`QueueClaim`] returns deliveries without a key.* A delivery with a key is returned either from the
//!    default queue or by a claim without queues, as the store chooses. Its order and its run are as usual.
//! 3. *Queues change no other rule.* Leases, fencing, takeovers and pauses work as for any other claim, so a worker
//!    that ignores queues can run beside one that uses them.
//!
//! # Storage
//!
//! With scheduling, each delivery without a key belongs to a queue, whose name comes from its event's headers: `0` for
//! high priority, and `1` (normal) or `2` (low) followed by the tenant. The store indexes deliveries by handler, queue
//! and due time. It keeps the due-order index too, so completion, fencing and takeover are the same with and without
//! queues.
//!
//! A worker stores a rate limit when it releases the delivery that met the limit, and every sweep reloads the stored
//! limits. Each store's `settle/rate_limits.rs` explains why they are not stored as pauses.

use std::sync::Arc;

use crate::clock::Timestamp;
use crate::event::{HandlerId, Headers, Priority, Scheduling};

/// The maximum number of results of one [`QueueSearch`].
pub const SEARCH_STEP: usize = 256;

/// The name of one of a handler's queues.
///
/// All high-priority deliveries share the queue `0`. The other queues are `1` (normal) or `2` (low), followed by the
/// tenant. Stores keep these names, so the format never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueId(Arc<str>);

impl QueueId {
    /// Returns the queue of an event that has these headers and is not ordered by a key.
    #[must_use]
    pub fn of(headers: &Headers) -> Self {
        Self::new(&Scheduling::of(headers))
    }

    /// Returns the queue for a priority and a tenant.
    #[must_use]
    pub fn new(scheduling: &Scheduling) -> Self {
        let tenant = scheduling.tenant.as_deref().unwrap_or_default();
        match scheduling.priority {
            Priority::High => Self::stored("0"),
            Priority::Normal => Self::stored(&format!("1{tenant}")),
            Priority::Low => Self::stored(&format!("2{tenant}")),
        }
    }

    /// Restores a name that [`QueueId::as_str`] returned.
    #[must_use]
    pub fn stored(name: &str) -> Self {
        Self(name.into())
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the priority of the queue's deliveries.
    #[must_use]
    pub fn priority(&self) -> Priority {
        match self.0.as_bytes().first() {
            Some(b'0') => Priority::High,
            Some(b'2') => Priority::Low,
            _ => Priority::Normal,
        }
    }
}

/// The queue of normal priority without a tenant.
impl Default for QueueId {
    fn default() -> Self {
        Self::stored("1")
    }
}

/// A claim that takes one handler's deliveries from the given queues.
///
/// The store takes due deliveries from each read in turn, in the order of their due times, until it reaches the claim's
/// limit. It returns them in that order, and sets [`Claimed::queue`](super::Claimed::queue). It sets
/// [`Turn::more`](super::Turn::more) if it stopped for any reason other than the reads' own limits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueClaim {
    /// The handler. It is also the only entry of [`ClaimRequest::handlers`](super::ClaimRequest::handlers).
    pub handler: HandlerId,
    /// The queues to read, most urgent first. No queue is listed twice.
    pub reads: Vec<QueueRead>,
    /// The tenants whose deliveries in the high-priority queue must be skipped.
    pub skipped_tenants: Vec<String>,
}

impl QueueClaim {
    /// Creates a claim that skips no tenant.
    #[must_use]
    pub fn new(handler: HandlerId, reads: Vec<QueueRead>) -> Self {
        Self {
            handler,
            reads,
            skipped_tenants: Vec::new(),
        }
    }
}

/// One queue of a [`QueueClaim`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueRead {
    /// The queue.
    pub queue: QueueId,
    /// The maximum number of runs to take from it.
    pub limit: usize,
    /// A hint: the store may skip deliveries up to this due time and [position](super::Lease::position). That saves
    /// stepping over the index entries of completed deliveries.
    pub after: Option<(Timestamp, i64)>,
}

impl QueueRead {
    /// Creates a read from the start of `queue`.
    #[must_use]
    pub fn new(queue: QueueId, limit: usize) -> Self {
        Self {
            queue,
            limit,
            after: None,
        }
    }
}

/// A query for the queues of a handler that have deliveries. It returns at most [`SEARCH_STEP`] results, and may include
/// deliveries that are claimed or that belong to another worker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueSearch {
    /// The handler.
    pub handler: HandlerId,
    /// If set, the store returns the first delivery of each queue whose name sorts after this one, in the byte order of
    /// the names. It may omit a queue in which nothing is due. Otherwise it returns
    /// the handler's oldest due deliveries, oldest first.
    pub after: Option<QueueId>,
}

impl QueueSearch {
    /// Creates a search.
    #[must_use]
    pub fn new(handler: HandlerId, after: Option<QueueId>) -> Self {
        Self { handler, after }
    }
}

/// A delivery that a [`QueueSearch`] found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueEntry {
    /// The delivery's queue.
    pub queue: QueueId,
    /// When the delivery is due.
    pub due_at: Timestamp,
}

impl QueueEntry {
    /// Creates an entry.
    #[must_use]
    pub fn new(queue: QueueId, due_at: Timestamp) -> Self {
        Self { queue, due_at }
    }
}
