//! The ways in which a claim ends: the delivery is completed, rescheduled, dead-lettered or released.

use super::lease::Lease;
use crate::clock::Timestamp;

/// A delivery whose handler succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Completed {
    /// The lease under which the handler ran.
    pub lease: Lease,
    /// Whether the session continues with the next delivery of the same run.
    pub part: RunPart,
}

impl Completed {
    /// Creates a completion for `lease`.
    #[must_use]
    pub fn new(lease: Lease, part: RunPart) -> Self {
        Self { lease, part }
    }
}

/// Whether a completed delivery ends its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunPart {
    /// The run ends with this delivery. Any session may claim the next delivery with the same key.
    Last,
    /// The session continues with the next delivery of the run, which it has already claimed.
    Continues,
}

/// The outcome of a claim that did not complete its delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settlement {
    /// The lease under which the delivery was claimed.
    pub lease: Lease,
    /// What happens to the delivery.
    pub verdict: Verdict,
    /// The leases of the remaining deliveries in the same run, which never started. The store releases them
    /// unchanged, counts no attempt, and invalidates their tokens.
    pub rest: Vec<Lease>,
}

impl Settlement {
    /// Creates a settlement with no remaining deliveries in `rest`.
    #[must_use]
    pub fn new(lease: Lease, verdict: Verdict) -> Self {
        Self {
            lease,
            verdict,
            rest: Vec::new(),
        }
    }
}

/// What happens to a delivery that did not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The attempt failed, and the delivery is retried at `due_at`. The attempt counts toward the attempt limit.
    #[doc(alias = "retry")]
    Reschedule {
        /// When the retry becomes due.
        due_at: Timestamp,
        /// The failure, as the JSON text of an [`crate::error_info::ErrorInfo`].
        error: String,
    },
    /// The attempt failed because of a database error, and is repeated at `due_at`. It does not count toward the
    /// attempt limit.
    Postpone {
        /// When the repeated attempt becomes due.
        due_at: Timestamp,
        /// The failure, as the JSON text of an [`crate::error_info::ErrorInfo`].
        error: String,
    },
    /// Dead-letters the delivery, because it failed permanently. Later deliveries with the same key are unblocked.
    #[doc(alias = "dead-letter", alias = "dlq")]
    Bury {
        /// The failure, as the JSON text of an [`crate::error_info::ErrorInfo`].
        error: String,
        /// Whether to count an attempt. This is `true` if the handler ran.
        charge: bool,
    },
    /// Returns the delivery to the queue with its due time unchanged. No attempt is counted.
    Release,
}

/// The result of a write that is guarded by a lease's fencing token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    /// The write was applied.
    Applied,
    /// The delivery no longer exists: it was completed earlier, under this lease or another one.
    Gone,
    /// The delivery exists, but this lease is no longer valid. Nothing was changed.
    Lost,
}
