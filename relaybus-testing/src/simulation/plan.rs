//! The kinds of faults, and which faults a run gets.

use fastrand::Rng;
use relaybus::event::EventType;
use relaybus::registry::HandlerId;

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

    /// The first seeds select one of the `possible` faults each. The others select a few at random.
    pub(super) fn of(seed: u64, possible: &[Fault]) -> Self {
        if let Some(fault) = usize::try_from(seed)
            .ok()
            .and_then(|index| possible.get(index))
        {
            return Self::Exactly(vec![fault.clone()]);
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
