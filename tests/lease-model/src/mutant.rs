//! Mutants: deliberate defects in the protocol, which show that the search detects violations.

/// A defect that leaves out one rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// Completing a delivery does not check its fencing token.
    CompletionWithoutClaims,
    /// A takeover does not change the fencing tokens of the deliveries that it releases.
    TakeoverWithoutBump,
    /// A takeover counts no attempts.
    TakeoverWithoutCount,
    /// A takeover counts an attempt for every delivery of a run, not only the first.
    TakeoverCountsAll,
    /// A takeover continues although a delivery is locked by its handler's transaction.
    TakeoverPastLocks,
    /// A takeover reads the dead session's in-flight deliveries before it locks the session's row.
    TakeoverReadsBeforeLock,
    /// A worker takes over only the lanes and deliveries of handlers that it has, but deletes the whole session.
    TakeoverPartial,
    /// A worker that takes over a session frees all its lanes, but changes fencing tokens only for handlers that it
    /// has.
    TakeoverFencesKnown,
    /// The takeover deletes the session's row but does not free its lanes.
    TakeoverLeavesBytes,
    /// A takeover frees the dead session's lanes and deliveries, but keeps its row.
    TakeoverKeepsRow,
    /// A takeover also changes the fencing tokens of deliveries whose lanes now belong to another session.
    TakeoverBeyondLanes,
    /// Leases expire by the server's wall clock.
    LeaseByServersClock,
    /// A session whose lease was seen to be expired is taken over, although it has renewed since.
    TakeoverOfRenewed,
    /// Only a worker that has a session can take over another.
    TakeoverNeedsSession,
    /// Sessions without lanes are not taken over.
    TakeoverNeedsLanes,
    /// Statements have no sequence number, so late ones are not rejected.
    NoTurnNumber,
    /// The statements that take and release lanes do not lock the session's row.
    LanesWithoutOwnRow,
    /// Statements find their session by its reusable number instead of its unique owner id.
    SessionByNumber,
    /// A session number counts as free when it owns no lane.
    NumberByLanes,
    /// A worker that lost its session reuses the owner id for its next session.
    SameOwner,
    /// A worker can claim deliveries although its session's row is deleted.
    TurnWithoutRow,
    /// A worker treats its session as lost when the session's row was only updated concurrently.
    MovedIsLost,
    /// When a worker has to resend a turn, it forgets which deliveries the first try completed.
    MovedForgetsDone,
    /// A worker keeps claiming from a lane that is marked for release.
    MaskKept,
    /// Lanes are released while their deliveries are in flight.
    HandBackBusy,
    /// Lanes are released while the session's row may list deliveries that are no longer in flight.
    HandBackDirty,
    /// `hand_back` frees the listed lanes even if another session owns them.
    HandBackAnyByte,
    /// `close_session` deletes the row and keeps the lanes.
    LeaveKeepsLanes,
    /// A worker that shuts down closes its session while its handlers still run.
    LeaveBusy,
    /// A session never rereads its lanes, and relies on the responses that it has received.
    NoReread,
    /// The lanes are reread only after a lost response.
    RereadOnce,
    /// A worker rereads its lanes without first invalidating its delayed statements, which may still change them.
    UnnumberedReread,
    /// A commit whose response was lost counts as successful without a check.
    DoubtIsSuccess,
    /// A worker starts deliveries although its lease has expired by its own clock.
    NoLocalDeadline,
    /// Handlers that still run after their worker has lost its session do not block their keys.
    OrphansForgotten,
    /// A delivery that was claimed before shares a run with later deliveries.
    RunsOfReturned,
    /// A run continues after one of its deliveries has failed.
    FollowersKept,
    /// Rescheduling, dead-lettering or releasing a delivery does not update the session's in-flight list.
    SettleKeepsInFlight,
    /// A worker claims again before it knows whether its last rescheduling or release of deliveries was applied.
    TurnBeforeSettled,
    /// The session's in-flight list is written only with a new claim, so it stays wrong after a lost response.
    DirtyForgotten,
    /// A claim includes keys that already have a delivery in flight.
    BusyKeys,
    /// The next delivery of a run starts before the previous completion is durable.
    StrictGoesOn,
    /// A handler's lanes are divided among all workers, including those that do not have the handler.
    ShareAmongAll,
    /// A worker without a free slot keeps its share of the lanes.
    FullKeepsLanes,
    /// A worker that has a free slot again still reports that it is full.
    FullForEver,
    /// A worker's share of the lanes is rounded down, even to zero.
    ShareRoundedDown,
    /// Lanes of handlers that the worker cannot run are taken.
    TakeUnknown,
    /// A takeover for a missing liveness lock does not check that the lock is still missing.
    SilenceNotTested,
    /// A session is taken over as soon as its liveness lock is missing, without a grace period.
    NoGrace,
    /// A worker that loses the connection with its liveness lock keeps relying on its lease.
    NoShortDeadline,
    /// A missing liveness lock counts as a crash even if the server has restarted since the lock was taken.
    SignOfAnyStart,
    /// A worker reads the server's start time too late, so it misses a restart between taking its liveness lock and
    /// recording it.
    StartWhenWritten,
    /// A worker that lost its liveness lock trusts its lease again as soon as it reconnects.
    ConnectionEndsDeadline,
    /// A worker that lost its liveness lock trusts its lease again because of a renewal that it sent before the loss.
    RenewalBeforeLoss,
    /// A server restart makes a worker trust its lease again, although the worker had already lost its liveness lock
    /// and missed the deadline to report that it is alive.
    RestartEndsPassedDeadline,
    /// Freeing the idle lanes of a session without a liveness lock does not invalidate that session's pending
    /// statements.
    SuspendWithoutNumber,
    /// A session whose liveness lock is missing immediately loses even the lanes with deliveries in flight.
    SuspendFreesBusy,
    /// A session keeps claiming from lanes that it lost while its liveness lock was missing.
    SuspendedKeepsMask,
    /// No worker takes a free lane once it has its fair share. By itself, this defect only causes a delay.
    FreeLeftAlone,
    /// A claim resumes a key's scan at its saved position, even if an earlier delivery is pending again.
    MarksIgnoreReturned,
    /// A worker keeps using its old session number after the number has changed.
    RenameNotLearned,
}
