//! The configuration of a search: the deliveries, the faults, and the rules that are left out.

/// The guarantees that users can rely on.
pub mod promise {
    /// Two runs of a key never overlap, within one worker or between two workers that consider their leases valid.
    pub const ALONE: &str = "no two runs of a key or of a delivery overlap";
    /// A delivery starts only after all earlier deliveries of its key have completed.
    pub const ORDER: &str = "deliveries of a key start in the order of their commits";
    /// A fencing token identifies a single execution of a handler.
    pub const CLAIM: &str = "a delivery starts once under a claim, and not after its end";
    /// Writes under an ended claim are rejected, so a handler's transaction commits only once.
    pub const FENCE: &str = "a claim that has ended changes nothing";
    /// Delays and retry backoffs are respected.
    pub const DUE: &str = "nothing starts before it is due";
    /// A failover never rolls back an event that has been handled.
    pub const DURABLE: &str = "only what a majority has is handled";
    /// Crashes dead-letter poison messages, and no other deliveries.
    pub const ATTEMPTS: &str = "a takeover counts what ran, once, and nothing behind it";
    /// A committed attempt never counts as failed, even if the response to its commit was lost.
    pub const DOUBT: &str = "an attempt that commits is not taken for failed";
    /// A non-transactional handler may finish within its lease, even after a takeover for missed heartbeats.
    pub const PAUSE: &str =
        "within its lease, a plain handler is not cancelled and its success counts";
    /// A worker stops running a handler with a global limit once its session is taken over, because another worker may
    /// now run that handler.
    pub const LIMIT: &str = "the owner of a global limit stops when it learns of its takeover";
}

/// A rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// After a lost response, the next command rewrites the list of lanes that the session owns.
    PairsAfterDoubt,
    /// A session records the fencing token of each claimed delivery. A takeover skips deliveries whose token has
    /// changed.
    ListHasClaims,
    /// If a delivery's claim has already ended, a takeover counts no attempt for the later deliveries of its run.
    WalkStopsAtSettled,
    /// Every update of a session's document rewrites its list of in-flight deliveries.
    EveryCommandLists,
    /// A takeover changes only deliveries in lanes that the dead session owns.
    TakeoverWithinPairs,
    /// When a completion matches no document, the worker finds out why before it starts the next delivery.
    LookAfterMiss,
    /// Every write to a delivery checks its fencing token.
    ClaimsInWrites,
    /// A takeover increments the fencing tokens of the dead session's deliveries.
    TakeoverCountsUp,
    /// Commands on the session's document are numbered, so a command has no effect after a later one has run.
    Numbers,
    /// A worker treats its session as lost if the session's document is missing when it records a claim.
    RecordNeedsDocument,
    /// A unique index allows only one session to own a lane.
    UniqueOwner,
    /// No delivery starts until the server has acknowledged its claim.
    RecordBeforeHandOut,
    /// A claim skips in-flight deliveries and their keys.
    HandLeftOut,
    /// Handlers that still run after their worker has lost its session block their keys in that worker.
    OrphansStayBusy,
    /// A worker stops claiming from a lane as soon as it decides to release the lane, even if the response is lost.
    LeavingIsMasked,
    /// A worker releases a lane only when none of the lane's deliveries is in flight.
    HandBackWhenIdle,
    /// Before it starts each delivery, the worker checks by its own clock that its lease is valid.
    LocalDeadline,
    /// The next delivery of a run starts only after the previous completion is acknowledged.
    NextAfterCompletion,
    /// A run ends before the first delivery that is not due.
    CutAtNotDue,
    /// A takeover changes nothing if it conflicts with a handler's open transaction.
    GiveUpOnConflict,
    /// A takeover counts an attempt only for the first delivery of a run.
    OnlyHeadsCounted,
    /// Publishers increment a counter for each key, so that a key's events are numbered in commit order.
    KeyCounter,
    /// A takeover waits for a margin that exceeds the clock skew.
    Margin,
    /// To learn whether an unacknowledged commit succeeded, the worker uses a write, because a write waits for the open
    /// transaction.
    DoubtWaits,
    /// A claim reads only majority-committed data.
    MajorityReads,
    /// After a takeover for missed heartbeats, a delivery that a non-transactional handler may have started is not due
    /// until the old lease has ended.
    SilentWorkIsDelayed,
    /// A takeover for missed heartbeats also delays the rest of a run, and reserves it for the old worker.
    WholeRunIsReserved,
    /// A takeover for missed heartbeats reserves deliveries for the old worker, which continues them if it is alive.
    ReservationsAreUsed,
    /// A takeover reserves a delivery for its old worker only until the delivery is due. Later writes are rejected.
    ReservationEndsWhenDue,
    /// A worker whose session was taken over counts an attempt before it starts the next delivery that is reserved for
    /// it.
    ReservedStartsAreCounted,
    /// A handler with a global limit does not run the deliveries that a takeover reserved for its worker.
    OwnersIgnoreReservations,
}

/// The scenario that one search explores.
#[derive(Clone, Debug)]
pub struct Config {
    /// One letter per delivery, in order. `k` has the model's only key, and `l` has that key but is due later. `u` has
    /// no key and is in the same lane. `o` is in another lane.
    pub(super) work: &'static str,
    /// One letter per fault: `c` a crash, `p` a freeze past the lease, `l` a lost response, `f` a failed attempt, `h`
    /// the release of a lane, `r` a rolled-back publish, `s` a takeover for missed heartbeats, `k` a killed
    /// transaction. With `T` handlers are transactional, with `P` the events are yet to be published, and with `G` the
    /// handlers have a global limit.
    pub(super) troubles: String,
    pub(super) without: Vec<Rule>,
    /// The only guarantee to check, or `None` to check them all.
    pub(super) watched: Option<&'static str>,
}

impl Config {
    pub(super) fn new(work: &'static str, troubles: &str) -> Self {
        Self {
            work,
            troubles: troubles.to_owned(),
            without: Vec::new(),
            watched: None,
        }
    }

    /// Returns a copy of this configuration with `rule` restored.
    #[must_use]
    pub fn with(&self, rule: Rule) -> Self {
        let mut config = self.clone();
        config.without.retain(|other| *other != rule);
        config
    }

    pub(super) fn has(&self, rule: Rule) -> bool {
        !self.without.contains(&rule)
    }

    pub(super) fn uses_reservations(&self) -> bool {
        self.has(Rule::ReservationsAreUsed)
            && !(self.troubles.contains('G') && self.has(Rule::OwnersIgnoreReservations))
    }

    pub(super) fn deliveries(&self) -> std::ops::Range<usize> {
        0..self.work.len()
    }

    /// The delivery's lane, as a bit.
    pub(super) fn pair(&self, delivery: usize) -> u8 {
        1 << u8::from(self.work.as_bytes()[delivery] == b'o')
    }

    /// The deliveries with the same key in position order, or only `delivery` if it has no key.
    pub(super) fn key_of(&self, delivery: usize) -> impl Iterator<Item = usize> {
        let keyed = |delivery: usize| b"kl".contains(&self.work.as_bytes()[delivery]);
        self.deliveries()
            .filter(move |&other| other == delivery || (keyed(other) && keyed(delivery)))
    }

    /// The earlier deliveries with the same key.
    pub(super) fn before(&self, delivery: usize) -> impl Iterator<Item = usize> {
        self.key_of(delivery).filter(move |&other| other < delivery)
    }
}
