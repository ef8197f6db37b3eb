//! Mutants: deliberate defects in the protocol, which show that the search detects violations.

/// A defect that leaves out one rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// `done` and `complete_in` do not compare `claims`.
    CompletionWithoutClaims,
    /// `free_held` does not increment `claims`.
    TakeoverWithoutBump,
    /// `free_held` counts no attempts.
    TakeoverWithoutCharge,
    /// `free_held` counts an attempt for every delivery of a run, not only the first.
    TakeoverChargesAll,
    /// A takeover continues although a delivery is locked by its handler's transaction.
    TakeoverPastLocks,
    /// The takeover reads what it frees before it locks the session.
    TakeoverReadsBeforeLock,
    /// The takeover frees and fences only handlers that the taker knows, and deletes the row.
    TakeoverPartial,
    /// The takeover frees everything, and fences only deliveries of handlers that the taker knows.
    TakeoverFencesKnown,
    /// The takeover deletes the session's row but does not free its lanes.
    TakeoverLeavesBytes,
    /// The takeover frees everything and keeps the row.
    TakeoverKeepsRow,
    /// The takeover also fences listed deliveries in lanes that another session owns.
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
    /// `take` and `hand_back` do not lock the session's own row.
    LanesWithoutOwnRow,
    /// Statements find their session by its number.
    SessionByNumber,
    /// A session number counts as free when it owns no lane.
    NumberByLanes,
    /// A process that lost its session opens the next under the same owner.
    SameOwner,
    /// A turn claims deliveries although the session's row is gone.
    TurnWithoutRow,
    /// A turn treats the session as lost when a concurrent update has moved the session's row.
    MovedIsLost,
    /// A turn that is resent because the session's row moved forgets the deliveries that it has already completed.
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
    /// The lanes are reread without first sending a numbered statement to invalidate late ones.
    UnnumberedReread,
    /// A commit whose response was lost counts as successful without a check.
    DoubtIsSuccess,
    /// Deliveries start after the local deadline.
    NoLocalDeadline,
    /// Runs of a lost session do not block their key.
    OrphansForgotten,
    /// A delivery that was claimed before shares a run with later deliveries.
    RunsOfReturned,
    /// A run continues after one of its deliveries has failed.
    FollowersKept,
    /// `settle` does not rewrite `in_flight`.
    SettleKeepsInFlight,
    /// A turn is sent while a settlement is unanswered.
    TurnBeforeSettled,
    /// `in_flight` is written only when a turn claims something, so the next turn does not repair it after a lost
    /// response.
    DirtyForgotten,
    /// A claim includes keys that already have a delivery in flight.
    BusyKeys,
    /// The next delivery of a run starts before the previous completion is durable.
    StrictGoesOn,
    /// Lanes are shared among all sessions, whatever they can run.
    ShareAmongAll,
    /// A full worker keeps its share of the lanes.
    FullKeepsLanes,
    /// A worker that has a free slot again still reports that it is full.
    FullForEver,
    /// The share is rounded down, even to no lane.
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
    /// The server's start time is read when the liveness lock is recorded, rather than when it is taken.
    StartWhenWritten,
    /// A new connection ends the short deadline.
    ConnectionEndsDeadline,
    /// A renewal that was sent before the connection was lost ends the short deadline.
    RenewalBeforeLoss,
    /// A restart of the server ends a short deadline that has passed.
    RestartEndsPassedDeadline,
    /// Halting a session frees its idle lanes without advancing its statement number.
    HaltWithoutNumber,
    /// Halting a session also frees its busy lanes.
    HaltFreesBusy,
    /// A session that was halted continues with the lanes that it remembers.
    HaltedKeepsMask,
    /// Free lanes beyond the workers' shares stay free. By itself, this defect only causes a delay.
    FreeLeftAlone,
    /// A claim starts at its key's low-water mark even if an earlier delivery is pending again.
    MarksIgnoreReturned,
    /// A session does not read its number again after a rename.
    RenameNotLearned,
}
