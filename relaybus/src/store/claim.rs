//! The request and the result of a dispatch cycle (a turn): what to claim, and the runs that were claimed.

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::lease::Lease;
use super::operate::PauseTarget;
use super::operate::bodies::body_bytes;
use super::pauses::RateLimit;
use super::queues::{QueueClaim, QueueEntry, QueueId, QueueSearch};
use super::settle::{Completed, Settled};
use crate::clock::Timestamp;
use crate::event::{Envelope, HandlerId, RawPayload};
use crate::observe::AttemptInfo;

/// The request for one dispatch cycle (a turn), in which a dispatcher marks successful deliveries as completed, renews
/// its lease and claims more deliveries.
#[doc(alias = "dispatch cycle")]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TurnRequest<'a> {
    /// The wall-clock time of the request, which decides which deliveries are due. This clock may jump.
    pub now: Timestamp,
    /// The monotonic time of the request, which is used to measure leases.
    pub monotonic: Timestamp,
    /// The deliveries to complete, because their handlers succeeded.
    pub completed: &'a [Completed],
    /// The leases of claimed deliveries that need no further write, because each was already completed in its handler's
    /// transaction or no longer exists. The store only stops tracking them as claimed by this dispatcher.
    pub finished: &'a [Lease],
    /// If set, extends the dispatcher's lease until this monotonic time, so that it keeps its claimed deliveries.
    pub renew: Option<Timestamp>,
    /// Whether this dispatch cycle also runs the store's periodic checks (a sweep). The checks look for workers whose
    /// leases have expired, and for due deliveries that earlier claims may have missed. The dispatcher sets this once
    /// per poll interval.
    pub sweep: bool,
    /// Not public API. Whether `until_idle` waits for the current scan to end, so that a sweep should not restart it.
    #[doc(hidden)]
    pub finishes_scan: bool,
    /// Not public API. Whether a caller relies on the sweep to find commits whose wake-ups have not arrived yet.
    #[doc(hidden)]
    pub is_thorough: bool,
    /// Whether the dispatcher is shutting down and will claim nothing more. A store that shares out its deliveries
    /// among the workers must not assign it any more of them.
    pub draining: bool,
    /// The handlers whose deliveries the dispatcher cannot all run now. A store that shares out its deliveries among the
    /// workers should give them to others. The dispatcher sets this when it sweeps or renews.
    pub loads: &'a [HandlerLoad],
    /// The session names of other dispatchers that the caller knows to be alive. In this dispatch cycle, the store must
    /// not treat an expired lease as proof that one of them has died.
    pub living: &'a [String],
    /// The deliveries to claim, or `None` to claim nothing.
    pub claim: Option<ClaimRequest<'a>>,
    /// The searches for [queues](super::queues) that the store answers in [`Turn::found`].
    pub searches: &'a [QueueSearch],
}

impl<'a> TurnRequest<'a> {
    /// Creates an empty request, which uses `now` as both the wall-clock time and the monotonic time.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self {
            now,
            monotonic: now,
            completed: &[],
            finished: &[],
            renew: None,
            sweep: false,
            finishes_scan: false,
            is_thorough: false,
            draining: false,
            loads: &[],
            living: &[],
            claim: None,
            searches: &[],
        }
    }

    /// Makes this dispatch cycle also claim due deliveries for the dispatcher, within the limits in `claim`.
    #[must_use]
    pub fn claiming(mut self, claim: ClaimRequest<'a>) -> Self {
        self.claim = Some(claim);
        self
    }

    /// Sets the deliveries whose handlers succeeded, which the store marks as completed in this dispatch cycle.
    #[must_use]
    pub fn completing(mut self, completed: &'a [Completed]) -> Self {
        self.completed = completed;
        self
    }
}

/// Specifies how many due deliveries a dispatcher wants to claim, and for which handlers.
///
/// Deliveries are claimed in groups called runs. A [`Run`] holds consecutive deliveries with the same handler and
/// ordering key.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClaimRequest<'a> {
    /// The handlers to claim deliveries for. Each entry also says how many more tasks that handler can run within its
    /// concurrency limit.
    pub handlers: &'a [HandlerSlots],
    /// The maximum number of runs to claim across all handlers. A run is a group of consecutive deliveries with the
    /// same handler and ordering key, which one task processes in order.
    pub limit: usize,
    /// The maximum number of consecutive deliveries with the same handler and ordering key to claim as one group (a
    /// [`Run`]).
    pub run_length: usize,
    /// A soft limit on the total size of the claimed payloads and headers, in bytes.
    ///
    /// The delivery that makes the total size reach the byte limit is still claimed, whatever its size, and the store
    /// claims nothing after it. An event that is larger than the limit can therefore still run. A store need not count
    /// events smaller than 4 KiB.
    pub bytes: usize,
    /// If set, the store claims only from these [queues](super::queues).
    pub queues: Option<&'a QueueClaim>,
    /// Whether the claim leaves out handlers that have free slots, because other handlers have waited longer, or because no
    /// wake-up has named them. The latter happens only between sweeps, and only after [`Turn::wakes_by_name`].
    pub is_partial: bool,
}

impl<'a> ClaimRequest<'a> {
    /// Creates a request to claim at most `limit` groups of deliveries (runs), with no limit on their size in bytes.
    /// Each group holds at most `run_length` consecutive deliveries with the same handler and ordering key.
    #[must_use]
    pub fn new(handlers: &'a [HandlerSlots], limit: usize, run_length: usize) -> Self {
        Self {
            handlers,
            limit,
            run_length,
            bytes: usize::MAX,
            queues: None,
            is_partial: false,
        }
    }

    /// Sets a soft size limit: the store stops claiming deliveries once their payloads and headers total `bytes` or
    /// more.
    #[must_use]
    pub fn bytes(mut self, bytes: usize) -> Self {
        self.bytes = bytes;
        self
    }
}

/// A handler and its free capacity: how many more groups of deliveries the dispatcher can process for it concurrently.
/// Each group is a [`Run`] and occupies one task.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HandlerSlots {
    /// The handler.
    pub handler: HandlerId,
    /// The maximum number of runs to claim for this handler. A run is a group of consecutive deliveries with the same
    /// ordering key, which one task processes in order.
    pub limit: usize,
}

impl HandlerSlots {
    /// Allows the store to claim up to `limit` runs (groups of consecutive deliveries with the same ordering key) for
    /// `handler`.
    #[must_use]
    pub fn new(handler: HandlerId, limit: usize) -> Self {
        Self { handler, limit }
    }
}

/// What keeps a dispatcher from running a handler's deliveries.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HandlerLoad {
    /// The handler.
    pub handler: HandlerId,
    /// If the handler has no free slot, how long ago the last of its slots was filled.
    pub full_for: Option<Duration>,
    /// The [lanes](super::lane_of) in which the dispatcher has recently postponed a delivery for a newer or a healthy worker.
    pub declined_lanes: Vec<u8>,
    /// Not public API. Whether the handler fails here and not on some other worker, which should get those lanes even if it is busy.
    #[doc(hidden)]
    pub has_healthy_peer: bool,
}

impl HandlerLoad {
    /// Describes a handler without declined lanes.
    #[must_use]
    pub fn new(handler: HandlerId, full_for: Option<Duration>) -> Self {
        Self {
            handler,
            full_for,
            declined_lanes: Vec::new(),
            has_healthy_peer: false,
        }
    }
}

/// The result of one dispatch cycle (a turn), in which a dispatcher marks successful deliveries as completed, renews
/// its lease and claims more deliveries.
#[doc(alias = "dispatch cycle")]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Turn {
    /// For each delivery in [`TurnRequest::completed`], whether the store applied its completion. The results are in
    /// the order of the request.
    pub completed: Vec<Settled>,
    /// The newly claimed deliveries, in groups (runs) that share a handler and an ordering key.
    pub runs: Vec<Run>,
    /// Whether more deliveries may be due. This is the case if the store reached the requested limit on the number or
    /// size of claimed deliveries, or if the store ended its scan early.
    pub more: bool,
    /// Whether the store stopped claiming because this dispatcher already holds as many deliveries as the store allows.
    /// If `true`, the dispatcher should claim again once one of its deliveries has finished. This applies even if the
    /// `more` field is `false`, because deliveries may still be due.
    pub full: bool,
    /// Whether the store has renewed the lease for its full length, counted from [`TurnRequest::monotonic`], although the
    /// request did not ask for that.
    pub renewed: bool,
    /// The number of lanes that the store accessed while claiming deliveries. A lane is a hash partition of the
    /// deliveries. This number applies only to stores that assign whole lanes to workers, and the bus reports it to
    /// observers. If it is always zero, a failing worker passes retries on by pausing its own claims.
    pub lanes: usize,
    /// The number of dead dispatchers whose claimed deliveries the store recovered in this dispatch cycle.
    pub taken_over: usize,
    /// If set, the dispatcher should check for dead workers again after this delay, instead of waiting for its next
    /// periodic check.
    pub look_again: Option<Duration>,
    /// The time on the store's own clock during this dispatch cycle, if the store has a clock and read it.
    pub store_time: Option<Timestamp>,
    /// The paused handlers and keys, or `None` if the store did not read them in this dispatch cycle. The store always
    /// reads them when [`TurnRequest::sweep`] is set.
    ///
    /// The list of pauses covers at least the dispatcher's own handlers. The store never hands out paused deliveries,
    /// but the dispatcher may have claimed some before the pause began. It uses the list to avoid starting the next of
    /// those deliveries for a paused key.
    pub paused: Option<Vec<PauseTarget>>,
    /// The stored rate limits, or `None` if the store did not read them. A store with
    /// [`Capabilities::scheduling`](super::Capabilities::scheduling) reads them at least in every sweep. The list may
    /// include limits that have expired. The dispatcher applies them, so the store's claims need not.
    pub rate_limits: Option<Vec<RateLimit>>,
    /// The results of each search in [`TurnRequest::searches`], in the order of the request.
    pub found: Vec<Vec<QueueEntry>>,
    /// Whether the store promptly reports commits of all processes through the session's
    /// [`SessionWaker`](super::SessionWaker). Between sweeps, the dispatcher then claims only for the handlers that were
    /// named or may have more deliveries.
    pub wakes_by_name: bool,
    /// Not public API. The handlers of the claim that are *caught up*: it took all their claimable deliveries, and no key
    /// that the session holds for them has an unclaimed one. It counts only with `wakes_by_name`, and without `more` or `full`.
    #[doc(hidden)]
    pub caught_up: Vec<HandlerId>,
    /// Not public API. Whether a sweep found another session that may hold due deliveries, and may be dead.
    #[doc(hidden)]
    pub has_unverified_peers: bool,
    /// Not public API. Whether a sweep left out lanes that no other session owns.
    #[doc(hidden)]
    pub has_unseen_lanes: bool,
}

impl Turn {
    /// Creates the result of a dispatch cycle from the results of its completions and the newly claimed deliveries. The
    /// remaining fields are zero, `false` or `None`.
    #[must_use]
    pub fn new(completed: Vec<Settled>, runs: Vec<Run>, more: bool) -> Self {
        Self {
            completed,
            runs,
            more,
            ..Self::default()
        }
    }
}

/// A sequence of consecutive due deliveries with the same handler and key, which one task runs strictly in order. A
/// delivery without a key forms a run of its own.
///
/// The first delivery of a run (a group with the same handler and ordering key) can start as soon as it is claimed. By
/// default, each later delivery waits until the store has durably recorded the previous one as completed. If the
/// handler has the option `order = "replay"`, later deliveries do not have to wait for that write.
#[derive(Clone, Debug)]
pub struct Run {
    /// The claimed deliveries, in the order in which they must be handled. The list is never empty.
    pub deliveries: SmallVec<Claimed, 1>,
}

impl Run {
    /// Creates a run (a group of deliveries that one task processes in order) that contains only this delivery.
    #[must_use]
    pub fn single(claimed: Claimed) -> Self {
        Self {
            deliveries: SmallVec::from([claimed]),
        }
    }
}

/// A claimed delivery with its event.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Claimed {
    /// The lease that gives the worker the exclusive right to process this delivery.
    pub lease: Lease,
    /// The event.
    pub event: Arc<Envelope<RawPayload>>,
    /// The number of earlier attempts that counted toward the attempt limit.
    pub attempts: u32,
    /// When the event was stored.
    pub stored_at: Timestamp,
    /// The queue that a [`QueueClaim`] took the delivery from. Only the first delivery of a run needs it.
    pub queue: Option<QueueId>,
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
            queue: None,
        }
    }

    /// Returns the combined size of the event's payload and headers, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        body_bytes(&self.event)
    }

    /// Returns whether the handler may have seen this delivery before, because a worker claimed it earlier and did not
    /// complete it.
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
