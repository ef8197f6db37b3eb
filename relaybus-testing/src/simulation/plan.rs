//! The kinds of faults, and which faults a run gets.

use fastrand::Rng;
use relaybus::event::EventType;
use relaybus::registry::HandlerId;

/// The seeds from this one on abandon a call. They have their own range, so that a recorded seed keeps its faults.
const FIRST_ABANDON_SEED: u64 = 1_000_000_000;

/// A kind of fault that a simulation injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum FaultKind {
    /// Postpones a call until nothing else is due. It finds dependence on the order of keys or handlers.
    Delay,
    /// Fails a call after the handler has succeeded, as a crash would. It finds effects that are not idempotent.
    Duplicate,
    /// Makes one [`Run::fault_point`](super::Run::fault_point) fail. It finds work that is marked as done too early.
    Error,
    /// Stops a call at a [`Run::fault_point`](super::Run::fault_point), as a timeout or a shutdown would. Destructors run,
    /// but the handler's error handling does not. It finds work that is lost unless the handler cleans up.
    ///
    /// This fault is not combined with others. A run also passes if the fault leaves deliveries waiting or dead-lettered,
    /// because a correct handler may wait for the abandoned call's reservation to expire.
    Abandon,
}

/// A possible fault. It has no event id, because ids differ between runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) handler: HandlerId,
    pub(super) event_type: EventType,
    /// Counts the handler's deliveries of this type, in the order of their first calls.
    pub(super) delivery: usize,
    /// Counts the delivery's opportunities for this kind of fault.
    pub(super) occurrence: usize,
}

#[derive(Debug)]
pub(super) enum Plan {
    Exactly(Vec<Fault>),
    Random {
        rng: Rng,
        probability: f64,
        /// Some runs have only one kind, which makes combinations of that kind more likely.
        only: Option<FaultKind>,
    },
}

impl Plan {
    pub(super) const NONE: Self = Self::Exactly(Vec::new());

    /// The first seeds select one of the `possible` faults each. Those of [`Plan::abandons`] select theirs, and the
    /// others select a few at random.
    pub(super) fn of(seed: u64, possible: &[Fault]) -> Self {
        if let Some(fault) = usize::try_from(seed)
            .ok()
            .and_then(|index| possible.get(index))
        {
            return Self::Exactly(vec![fault.clone()]);
        }
        if let Some((_, fault)) = Self::abandons(possible).find(|(own, _)| *own == seed) {
            return Self::Exactly(vec![fault]);
        }
        let mut rng: Rng = Rng::with_seed(seed);
        let only: Option<FaultKind> = rng
            .choice(possible)
            .map(|fault| fault.kind)
            .filter(|_| rng.bool());
        let eligible = possible
            .iter()
            .filter(|fault| only.is_none_or(|kind| kind == fault.kind));
        let probability: f64 = (f64::from(rng.u8(2..=8)) / eligible.count() as f64).min(0.5);
        Self::Random {
            rng,
            probability,
            only,
        }
    }

    /// An `Abandon` for each fault point, with its seed.
    pub(super) fn abandons(possible: &[Fault]) -> impl Iterator<Item = (u64, Fault)> {
        let points = possible
            .iter()
            .filter(|fault| fault.kind == FaultKind::Error);
        (FIRST_ABANDON_SEED..).zip(points.map(|point| Fault {
            kind: FaultKind::Abandon,
            ..point.clone()
        }))
    }

    pub(super) fn has_abandon(&self) -> bool {
        matches!(self, Self::Exactly(faults) if faults.iter().any(|fault| fault.kind == FaultKind::Abandon))
    }

    pub(super) fn selects(&mut self, fault: &Fault) -> bool {
        match self {
            Self::Exactly(faults) => faults.contains(fault),
            Self::Random {
                rng,
                probability,
                only,
            } => only.is_none_or(|kind| kind == fault.kind) && rng.f64() < *probability,
        }
    }
}
