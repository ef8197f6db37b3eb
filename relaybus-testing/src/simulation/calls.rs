//! Tracks the handler calls of one run: which get a fault, and which waiting delivery is released next.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use relaybus::clock::Timestamp;
use relaybus::event::EventType;
use relaybus::registry::{HandlerCall, HandlerId};
use relaybus::store::{DeliveryId, DeliveryRecord, DeliveryStatus, LeaseToken};

use super::plan::{Fault, FaultKind, Plan};
use super::waits::Waits;

/// After this many postponements, a delivery lets the retries go first, because it may be waiting for one of them.
const POSTPONEMENTS_IN_A_ROW: usize = 10;

#[derive(Debug)]
pub(super) struct Calls {
    plan: Plan,
    pub(super) possible: Vec<Fault>,
    pub(super) injected: Vec<Fault>,
    pub(super) panicked: BTreeSet<HandlerId>,
    deliveries: HashMap<DeliveryId, Delivery>,
    /// The deliveries that wait for their release, oldest first.
    held: Vec<(DeliveryId, Hold)>,
    /// The first delivery of the running call, unless this is its last attempt.
    pub(super) fallible: Option<DeliveryId>,
    pub(super) waits: Waits,
}

#[derive(Debug)]
struct Delivery {
    event_type: EventType,
    number: usize,
    opportunities: HashMap<FaultKind, usize>,
    postponements: usize,
    /// The claim under which the handler was last called, unless it was then postponed.
    claim: Option<LeaseToken>,
    is_dead: bool,
}

/// Why a delivery waits, in the order of release. A handler's own failures come last, so that a handler that fails until
/// another has run does not use up its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Hold {
    InjectedDelay,
    InjectedFailure,
    Postponed,
    Failed,
}

impl Calls {
    pub(super) fn new(plan: Plan, waits: Waits) -> Self {
        Self {
            plan,
            possible: Vec::new(),
            injected: Vec::new(),
            panicked: BTreeSet::new(),
            deliveries: HashMap::new(),
            held: Vec::new(),
            fallible: None,
            waits,
        }
    }

    /// Returns the call's deliveries, or `None` if the call must be postponed.
    pub(super) fn begin(&mut self, call: &HandlerCall) -> Option<Vec<DeliveryId>> {
        let (first, claim): (DeliveryId, LeaseToken) =
            (call.context.delivery_id(), call.context.fencing_token());
        let ids: Vec<DeliveryId> = call
            .events()
            .map(|event| {
                self.register(
                    DeliveryId::new(first.handler().clone(), event.id.clone()),
                    &event.event_type,
                )
            })
            .collect();
        // The bus repeats a call under the same claim when it splits a batch or reruns a transaction.
        let is_rerun: bool = self.deliveries.get(&first)?.claim.as_ref() == Some(&claim);
        if !is_rerun
            && ids
                .iter()
                .all(|id| self.held.iter().any(|(held, _)| held == id))
        {
            return None;
        }
        if !is_rerun && self.injects(FaultKind::Delay, &first) {
            self.hold(&ids, Hold::InjectedDelay);
            return None;
        }
        self.deliveries.get_mut(&first)?.claim = Some(claim);
        self.release(&ids);
        // A call counts as failed until it returns, because it may panic or time out.
        self.held.push((first.clone(), Hold::Failed));
        self.fallible = (!call.context.is_last_attempt()).then_some(first);
        Some(ids)
    }

    fn register(&mut self, id: DeliveryId, event_type: &EventType) -> DeliveryId {
        let earlier = self.deliveries.iter().filter(|(other, delivery)| {
            other.handler() == id.handler() && delivery.event_type == *event_type
        });
        let number: usize = earlier.count() + 1;
        let delivery: &mut Delivery =
            self.deliveries
                .entry(id.clone())
                .or_insert_with(|| Delivery {
                    event_type: event_type.clone(),
                    number,
                    opportunities: HashMap::new(),
                    postponements: 0,
                    claim: None,
                    is_dead: false,
                });
        delivery.is_dead = false;
        id
    }

    /// Whether this run has yet to inject its `Abandon`.
    pub(super) fn will_abandon(&self) -> bool {
        self.plan.has_abandon() && self.injected.is_empty()
    }

    /// Returns whether the running call gets this fault now.
    pub(super) fn fails(&mut self, kind: FaultKind) -> bool {
        let Some(id) = self.fallible.clone().filter(|id| self.injects(kind, id)) else {
            return false;
        };
        self.hold(&[id], Hold::InjectedFailure);
        true
    }

    fn injects(&mut self, kind: FaultKind, id: &DeliveryId) -> bool {
        let Some(delivery) = self.deliveries.get_mut(id) else {
            return false;
        };
        let occurrence: &mut usize = delivery.opportunities.entry(kind).or_default();
        *occurrence += 1;
        let fault = Fault {
            kind,
            handler: id.handler().clone(),
            event_type: delivery.event_type.clone(),
            delivery: delivery.number,
            occurrence: *occurrence,
        };
        let is_selected: bool = self.plan.selects(&fault);
        if is_selected {
            self.injected.push(fault.clone());
        }
        self.possible.push(fault);
        is_selected
    }

    /// Records that the handler itself asked to wait.
    pub(super) fn postpone(&mut self, ids: &[DeliveryId]) {
        self.waits.record_postponement(ids);
        if let Some(delivery) = ids.first().and_then(|id| self.deliveries.get_mut(id)) {
            delivery.claim = None;
            delivery.postponements += 1;
            let yields: bool = delivery
                .postponements
                .is_multiple_of(POSTPONEMENTS_IN_A_ROW);
            self.hold(
                ids,
                if yields {
                    Hold::Failed
                } else {
                    Hold::Postponed
                },
            );
        }
    }

    fn hold(&mut self, ids: &[DeliveryId], hold: Hold) {
        self.release(ids);
        self.held.extend(ids.iter().map(|id| (id.clone(), hold)));
    }

    pub(super) fn release(&mut self, ids: &[DeliveryId]) {
        self.held.retain(|(id, _)| !ids.contains(id));
    }

    /// Releases the next of the `pending` deliveries. Those that were never called wait for the scenario's clock.
    pub(super) fn release_next(
        &mut self,
        pending: &[DeliveryRecord],
        now: Timestamp,
    ) -> Option<DeliveryId> {
        let held = self
            .held
            .iter()
            .filter(|(id, _)| pending.iter().any(|record| record.id == *id));
        let next: DeliveryId = match held.min_by_key(|(_, hold)| *hold) {
            Some((id, _)) => id.clone(),
            // The layer does not see a failure after the call, such as that of the commit.
            None => pending
                .iter()
                .find(|record| record.due_at > now && self.deliveries.contains_key(&record.id))?
                .id
                .clone(),
        };
        self.release(std::slice::from_ref(&next));
        Some(next)
    }

    pub(super) fn record_dead(&mut self, records: &[DeliveryRecord]) {
        for record in records {
            if let Some(delivery) = self.deliveries.get_mut(&record.id) {
                delivery.is_dead = record.status == DeliveryStatus::Dead;
            }
        }
    }

    pub(super) fn dead_letters(&self) -> BTreeMap<HandlerId, usize> {
        let mut counts: BTreeMap<HandlerId, usize> = BTreeMap::new();
        for (id, _) in self
            .deliveries
            .iter()
            .filter(|(_, delivery)| delivery.is_dead)
        {
            *counts.entry(id.handler().clone()).or_default() += 1;
        }
        counts
    }
}
