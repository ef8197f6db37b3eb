//! What is searched: the work, what goes wrong, and the rules that are left out.

/// What users can rely on.
pub mod promise {
    /// Neither within a process, nor by two that are within their deadlines.
    pub const ALONE: &str = "no two runs of a key or of a delivery overlap";
    /// Each when all before it have completed.
    pub const ORDER: &str = "deliveries of a key start in the order of their commits";
    /// So a fencing token is that of one run.
    pub const CLAIM: &str = "a delivery starts once under a claim, and not after its end";
    /// So a handler's transaction commits once.
    pub const FENCE: &str = "a claim that has ended changes nothing";
    /// A delay and a backoff are kept.
    pub const DUE: &str = "nothing starts before it is due";
    /// No fail-over takes it back.
    pub const DURABLE: &str = "only what a majority has is handled";
    /// So poison reaches the dead letters, and nothing else does.
    pub const CHARGE: &str = "a takeover charges what ran, once, and nothing behind it";
    /// Also when the commit was not answered.
    pub const DOUBT: &str = "an attempt that commits is not taken for failed";
    /// Even if the worker's session was taken over early.
    pub const PAUSE: &str =
        "within its lease, a plain handler is not cancelled and its success counts";
    /// Because a standby may have become the owner.
    pub const LIMIT: &str = "the owner of a global limit stops when it learns of its takeover";
}

/// A rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// After a command without an answer, the next one writes the session's pairs anew.
    PairsAfterDoubt,
    /// The list has claims, and a takeover touches only what is still under them.
    ListHasClaims,
    /// Behind a delivery whose claim has ended, a takeover charges nobody.
    WalkStopsAtSettled,
    /// Every command on the session's document writes the list anew.
    EveryCommandLists,
    /// A takeover touches only deliveries of pairs that the dead session owns.
    TakeoverWithinPairs,
    /// A completion that missed looks why, before anything behind it starts.
    LookAfterMiss,
    /// Every write to a delivery names its claims.
    ClaimsInWrites,
    /// A takeover counts the claims up.
    TakeoverCountsUp,
    /// A command on the session's document does nothing after a later one.
    Numbers,
    /// A record that finds no document loses the session.
    RecordNeedsDocument,
    /// An index lets one session own a pair.
    UniqueOwner,
    /// Nothing is handed out before its record is answered.
    RecordBeforeHandOut,
    /// A claim leaves out what is in hand, and its keys.
    HandLeftOut,
    /// Runs of a lost session keep their keys busy.
    OrphansStayBusy,
    /// Nothing is claimed of a pair from the decision to hand it back, answered or not.
    LeavingIsMasked,
    /// A pair is handed back when nothing of it is in hand.
    HandBackWhenIdle,
    /// The worker looks at its own deadline before each start.
    LocalDeadline,
    /// The next of a run starts when the completion before it is answered.
    NextAfterCompletion,
    /// A run ends before the first that is not due.
    CutAtNotDue,
    /// A takeover that meets an open transaction changes nothing.
    GiveUpOnConflict,
    /// A takeover charges the first of a run alone.
    OnlyHeadsCharged,
    /// Publishers of a key write its counter, so positions rise with commits.
    KeyCounter,
    /// A taker waits for longer than clocks differ.
    Margin,
    /// A commit in doubt is resolved by a write, which waits for it.
    DoubtWaits,
    /// A claim reads what a majority has.
    MajorityReads,
    /// After an early takeover, what a plain handler may have started is not due until the old lease has ended.
    SilentWorkIsDelayed,
    /// The rest of that run is delayed and reserved too.
    WholeRunIsReserved,
    /// A worker without a session document continues while it has reserved deliveries.
    ReservationsAreUsed,
    /// A write under a reservation matches only while the delivery is not due.
    ReservationEndsWhenDue,
    /// The next reserved delivery of a run is charged before it starts.
    ReservedStartsAreCharged,
    /// The owner of a global limit does not use its reservations.
    OwnersIgnoreReservations,
}

/// One search.
#[derive(Clone, Debug)]
pub struct Config {
    /// A letter for each delivery, by position. `k` is of the one key and `l` too, but due later;
    /// `u` has no key and is of the same pair; `o` is of another pair.
    pub(super) work: &'static str,
    /// A letter for each time that something happens: `c` a crash, `p` a pause past the lease, `l`
    /// a command without an answer, `f` a failed attempt, `h` a hand back, `r` a publish that is
    /// rolled back, `s` an early takeover, `k` a killed transaction. With `T` handlers are transactional, with `P` the work is yet to be published.
    /// With `G` the handlers have a global limit.
    pub(super) troubles: String,
    pub(super) without: Vec<Rule>,
    /// The one promise that is looked at; all without it.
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

    /// The same with a rule put back.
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

    /// Its pair, as a bit.
    pub(super) fn pair(&self, delivery: usize) -> u8 {
        1 << u8::from(self.work.as_bytes()[delivery] == b'o')
    }

    /// The deliveries of its key by position, or itself alone.
    pub(super) fn key_of(&self, delivery: usize) -> impl Iterator<Item = usize> {
        let keyed = |delivery: usize| b"kl".contains(&self.work.as_bytes()[delivery]);
        self.deliveries()
            .filter(move |&other| other == delivery || (keyed(other) && keyed(delivery)))
    }

    /// Those of its key with a lower position.
    pub(super) fn before(&self, delivery: usize) -> impl Iterator<Item = usize> {
        self.key_of(delivery).filter(move |&other| other < delivery)
    }
}
