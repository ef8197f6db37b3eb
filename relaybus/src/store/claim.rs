//! The request and the result of a dispatch cycle (a turn): what to claim, and the runs that were claimed.

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::lease::Lease;
use super::operate::PauseTarget;
use super::settle::{Completed, Settled};
use crate::clock::Timestamp;
use crate::envelope::{Envelope, RawPayload};
use crate::handler_id::HandlerId;
use crate::observe::AttemptInfo;

/// The request for one dispatch cycle (a turn), in which a session completes deliveries, renews its lease and
/// claims more deliveries.
#[doc(alias = "dispatch cycle")]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TurnRequest<'a> {
    /// The wall-clock time of the request, which decides which deliveries are due. This clock may jump.
    pub now: Timestamp,
    /// The monotonic time of the request, which is used to measure leases.
    #[doc(alias = "monotonic")]
    pub steady: Timestamp,
    /// The deliveries to complete, because their handlers succeeded.
    pub completed: &'a [Completed],
    /// Leases that have already ended outside this session's own statements: the delivery was completed in its
    /// handler's transaction, or was found to no longer exist. The store stops tracking these leases and writes
    /// nothing for them.
    pub finished: &'a [Lease],
    /// If set, renews the session's lease until this monotonic time.
    pub renew: Option<Timestamp>,
    /// Whether this turn also sweeps: it checks for expired sessions, and for due deliveries that ordinary claims
    /// may have skipped. The dispatcher sets this once per poll interval.
    pub sweep: bool,
    /// The owner names of other sessions whose dispatchers are known to be alive. This turn does not take over
    /// these sessions merely because their leases have expired.
    pub living: &'a [String],
    /// The deliveries to claim, or `None` to claim nothing.
    pub claim: Option<ClaimRequest<'a>>,
}

impl<'a> TurnRequest<'a> {
    /// Creates an empty request, which uses `now` as both the wall-clock time and the monotonic time.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self {
            now,
            steady: now,
            completed: &[],
            finished: &[],
            renew: None,
            sweep: false,
            living: &[],
            claim: None,
        }
    }

    /// Adds a claim to the request.
    #[must_use]
    pub fn claiming(mut self, claim: ClaimRequest<'a>) -> Self {
        self.claim = Some(claim);
        self
    }

    /// Sets the deliveries that the request completes.
    #[must_use]
    pub fn completing(mut self, completed: &'a [Completed]) -> Self {
        self.completed = completed;
        self
    }
}

/// The limits of a claim: at most `limit` runs, and only for the listed handlers.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClaimRequest<'a> {
    /// The handlers that have free concurrency slots, with the number of free slots of each.
    pub handlers: &'a [HandlerSlots],
    /// The maximum number of runs to claim.
    pub limit: usize,
    /// The maximum number of deliveries in one run.
    pub run_length: usize,
    /// A soft limit on the total size of the claimed payloads and headers, in bytes.
    ///
    /// The delivery that reaches the limit is still claimed, whatever its size, and ends the claim. An event that
    /// is larger than the limit can therefore still run. A store need not count events smaller than 4 KiB.
    pub bytes: usize,
}

impl<'a> ClaimRequest<'a> {
    /// Creates a claim for at most `limit` runs of at most `run_length` deliveries each, without a size limit.
    #[must_use]
    pub fn new(handlers: &'a [HandlerSlots], limit: usize, run_length: usize) -> Self {
        Self {
            handlers,
            limit,
            run_length,
            bytes: usize::MAX,
        }
    }

    /// Sets the size limit: the claim ends with the delivery that brings its total size to `bytes` or more.
    #[must_use]
    pub fn bytes(mut self, bytes: usize) -> Self {
        self.bytes = bytes;
        self
    }
}

/// A handler and the number of runs that may be claimed for it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HandlerSlots {
    /// The handler.
    pub handler: HandlerId,
    /// The maximum number of runs to claim for this handler.
    pub limit: usize,
}

impl HandlerSlots {
    /// Creates an entry that allows `limit` runs for `handler`.
    #[must_use]
    pub fn new(handler: HandlerId, limit: usize) -> Self {
        Self { handler, limit }
    }
}

/// The result of one dispatch cycle (a turn).
#[doc(alias = "dispatch cycle")]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Turn {
    /// One result for each entry of [`TurnRequest::completed`], in the same order.
    pub completed: Vec<Settled>,
    /// The runs that were claimed.
    pub runs: Vec<Run>,
    /// Whether more deliveries may be due. This is the case if the claim reached its run limit or size limit, or if
    /// the store ended its scan early.
    pub more: bool,
    /// Whether the session holds the maximum number of deliveries that the store allows per session, while more may
    /// be due. The dispatcher should claim again once a delivery has finished. If this is set, `more` need not be.
    pub full: bool,
    /// The number of distinct lanes (groups of deliveries) that the claim touched, for stores that lease whole
    /// lanes.
    pub lanes: usize,
    /// The number of sessions of dead workers that this turn took over.
    pub taken_over: usize,
    /// If set, the dispatcher should check the other sessions again after this delay, instead of waiting for the
    /// next sweep.
    pub look_again: Option<Duration>,
    /// The time on the store's own clock during this turn, if the store has a clock and read it.
    pub store_time: Option<Timestamp>,
    /// The paused handlers and keys, or `None` if this turn did not read them. A turn that sweeps always reads
    /// them.
    ///
    /// The list covers at least the session's own handlers. The store claims no paused deliveries, and the
    /// dispatcher does not continue paused runs that it has already claimed.
    pub paused: Option<Vec<PauseTarget>>,
}

impl Turn {
    /// Creates a result. The remaining fields are zero, `false` or `None`.
    #[must_use]
    pub fn new(completed: Vec<Settled>, runs: Vec<Run>, more: bool) -> Self {
        Self {
            completed,
            runs,
            more,
            full: false,
            lanes: 0,
            taken_over: 0,
            look_again: None,
            store_time: None,
            paused: None,
        }
    }
}

/// A sequence of consecutive due deliveries with the same handler and key, which one task runs strictly in order. A
/// delivery without a key forms a run of its own.
///
/// The claim itself only permits the first delivery to start. By default, each later delivery starts once the
/// completion of the previous one is durable. With `order = "replay"` it may start earlier.
#[derive(Clone, Debug)]
pub struct Run {
    /// The deliveries; never empty.
    pub deliveries: SmallVec<[Claimed; 1]>,
}

impl Run {
    /// Creates a run that contains one delivery.
    #[must_use]
    pub fn single(claimed: Claimed) -> Self {
        Self {
            deliveries: SmallVec::from_buf([claimed]),
        }
    }
}

/// A claimed delivery with its event.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Claimed {
    /// The lease of this claim.
    pub lease: Lease,
    /// The event.
    pub event: Arc<Envelope<RawPayload>>,
    /// The number of earlier attempts that counted toward the attempt limit.
    pub attempts: u32,
    /// When the event was stored.
    pub stored_at: Timestamp,
}

impl Claimed {
    /// Creates a claimed delivery.
    #[must_use]
    pub fn new(
        lease: Lease,
        event: Arc<Envelope<RawPayload>>,
        attempts: u32,
        stored_at: Timestamp,
    ) -> Self {
        Self {
            lease,
            event,
            attempts,
            stored_at,
        }
    }

    /// Returns the combined size of the event's payload and headers, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.event
            .payload
            .as_str()
            .len()
            .saturating_add(self.event.headers.as_json().len())
    }

    /// Whether the delivery may have run before: an earlier claim of it ended
    /// without completing it.
    #[must_use]
    pub fn redelivered(&self) -> bool {
        self.lease.token.claims > 0
    }

    /// The attempt that this claim is for.
    pub(crate) fn info(&self) -> AttemptInfo<'_> {
        AttemptInfo::new(
            &self.lease.handler,
            &self.event,
            self.attempts.saturating_add(1),
        )
    }
}
