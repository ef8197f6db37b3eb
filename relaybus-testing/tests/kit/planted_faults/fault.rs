//! The faults that can be planted.

/// Declares the faults and the list of them all.
macro_rules! faults {
    ($($fault:ident)*) => {
        /// What is wrong with a [`Mutant`](super::store::Mutant).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Fault {
            /// No fault: the store behaves correctly.
            None,
            $($fault,)*
        }

        impl Fault {
            pub(crate) const ALL: &[Self] = &[$(Self::$fault),*];
        }
    };
}

faults! {
    LosesTheLastEvent IgnoresDelays SortsBatches SplitsBatches ForgetsIds IgnoresAddedHandlers RevivesTheDead
    KeepsTheLastCopy IgnoresTypes IgnoresVersions IgnoresAliases SortsOverlappingBatches
    ReformatsPayloads SortsHeaders FoldsKeys CutsKeys TrimsIds DropsTheCause RoundsTimes
    StoresOutsideTheTransaction CommitsOnRollback LosesCommits CompletesOutsideTheTransaction DoesNotFenceTransactions
    SaysHeld IgnoresIsolation IgnoresEarlyEnds
    ClaimsForEveryHandler IgnoresTheLimit IgnoresSlots NeverSaysMore HidesThatItIsFull IgnoresBytes HandsOutTwice HandsOutWhatOthersHold LosesClaims
    ClaimsEarly CountsRunningDeliveries SpendsItsLimitOnBlockedKeys WrongLanes SwapsAnswers
    HasNoOrder KeepsEverythingInOrder HasNoRuns ReversesRuns EndsRunsEarly ForgetsTheRest CountsClaimsAsAttempts CountsTheRest
    NeverTakesOver TakesOverUncounted TakesOverTheLiving IgnoresRenewals ShortensLeases RefusesExpiredSessions
    RevivesLostSessions MeasuresLeasesByTheWallClock WaitsForTheClock CountsAtClose HandsNothingBack ForgetsAttempts
    RunsPoisonAtOnce WakesTwice ReleasesParkedKeys AlwaysParks HidesParkedKeys TakesRemovedForDone
    IgnoresTokens SaysApplied ForgetsCompletions RetriesAtOnce ForgetsFailures CountsReleases DeletesDeadLetters
    AlwaysCountsDeadLetters CountsPostponements
    ForgetsTheHandled RequeuesAnything SkipsBetweenPages ListsBackwards HidesUnknownHandlers CountsTheHeldAsPending PurgesWithoutEnd
    PurgesTheYoung PurgesTheDeadUnasked KeepsTheDead HasNoHistory
    CountsTheDelayedAsWaiting RequeuesByTimeOfDeath RequeuesAtOnce TakesAllForFailing
    TakesAnyCursor LocatesOnlyTheUnmoved KeepsFewFailures GivesTheTurnToTheEarliest CountsWithoutEnd HasWildcards
    ChangesBeforeItRecords RepeatsSteps ReplacesEveryReport DeletesTheEndOfARange OverrulesWorkers
    GivesUpWithoutAWord PausesWholeHandlers ResumesWholeHandlers CutsPausedKeys HandsOverWithoutEnd EndsNoSession HidesPauses
    IgnoresPriorities LosesTheDefaultQueue SkipsNoTenant HidesLowQueues DropsRateLimits CountsRateLimits KeepsRateLimits ErasesThePending
    ForgetsAnnouncements CountsDueRetries RunsRetriesAtOnce
    CancelsByDeleting TakesTimersEarly IgnoresMaxWait
}
