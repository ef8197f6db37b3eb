//! The ways in which a claim ends: the delivery is completed, rescheduled, dead-lettered or released.

use super::lease::Lease;
use super::pauses::RateLimit;
use crate::clock::Timestamp;
use crate::event::OrderingKey;

/// A delivery whose handler succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Completed {
    /// The lease that the worker held on the delivery while the handler ran.
    pub lease: Lease,
    /// Whether the worker stops after this delivery or continues with the next one. A worker can claim several
    /// deliveries with the same ordering key at once, and then handles them in order.
    pub part: RunPart,
}

impl Completed {
    /// Creates a request to mark the delivery that `lease` identifies as successfully handled.
    #[must_use]
    pub fn new(lease: Lease, part: RunPart) -> Self {
        Self { lease, part }
    }
}

/// Whether a completed delivery is the last of its run. A run is a group of consecutive deliveries with the same
/// handler and ordering key that are claimed together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunPart {
    /// The worker stops after this delivery. Any worker may claim the next delivery with the same key.
    Last,
    /// The worker continues with the next delivery of the same ordering key, which it has already claimed.
    Continues,
}

/// A request to retry, dead-letter or release a delivery that a worker claimed but did not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settlement {
    /// The lease under which the delivery was claimed.
    pub lease: Lease,
    /// Whether the delivery is retried, dead-lettered or returned to the queue.
    pub verdict: Verdict,
    /// The leases of later deliveries with the same ordering key that were claimed together with this one and never
    /// started. The store returns them to the queue unchanged, counts no attempt, and invalidates their leases.
    pub rest: Vec<Lease>,
    /// A rate limit to store before the verdict is applied, whether or not the lease is still valid. It never shortens
    /// a stored limit. It is set only for a store with [`Capabilities::scheduling`](super::Capabilities::scheduling).
    pub rate_limit: Option<RateLimit>,
    /// If `false`, a dead letter does not park its key, even though its handler is listed in
    /// [`SessionRequest::parking`](super::SessionRequest::parking). Defaults to `true`.
    pub may_park: bool,
}

impl Settlement {
    /// Creates a request to retry, dead-letter or release one claimed delivery, as `verdict` specifies. The request's
    /// `rest` field starts empty, so the request releases no other deliveries.
    #[must_use]
    pub fn new(lease: Lease, verdict: Verdict) -> Self {
        Self {
            lease,
            verdict,
            rest: Vec::new(),
            rate_limit: None,
            may_park: true,
        }
    }
}

/// What the store does with a claimed delivery that did not complete: schedule a retry, dead-letter it, or return it to
/// the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The attempt failed, and the delivery is retried at `due_at`. The attempt counts toward the attempt limit.
    #[doc(alias = "retry")]
    Reschedule {
        /// When the retry becomes due.
        due_at: Timestamp,
        /// The failure, as the JSON text of an [`crate::error::ErrorInfo`].
        error: String,
    },
    /// The attempt is repeated at `due_at`, because of a database error or because the handler asked for it. It does
    /// not count toward the attempt limit.
    Postpone {
        /// When the repeated attempt becomes due.
        due_at: Timestamp,
        /// The failure, as the JSON text of an [`crate::error::ErrorInfo`].
        error: String,
    },
    /// Dead-letters the delivery, because it failed permanently. Later deliveries with the same key are unblocked,
    /// unless the handler is listed in [`SessionRequest::parking`](super::SessionRequest::parking).
    #[doc(alias = "dlq")]
    DeadLetter {
        /// The failure, as the JSON text of an [`crate::error::ErrorInfo`].
        error: String,
        /// Whether to count an attempt. This is `true` if the handler ran.
        counted: bool,
    },
    /// Returns the delivery to the queue with its due time unchanged. No attempt is counted.
    Release,
    /// Makes the delivery of an [unordered](super::NewEvent::is_unordered) event the last of its key, pending and due. Its
    /// handler has not started, so neither an attempt nor a claim is counted. The result has no meaning: a delivery that
    /// did not join is claimed without a key again. See [Delayed events](super#delayed-events).
    Join {
        /// The ordering key in the event's envelope.
        key: OrderingKey,
    },
}

/// The result of recording a delivery's outcome. The store applies the write only if the worker's lease on the delivery
/// is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    /// The write was applied.
    Applied,
    /// The delivery no longer exists: it was completed earlier, under this lease or another one.
    Gone,
    /// The delivery exists, but this lease is no longer valid. Nothing was changed.
    Lost,
}
