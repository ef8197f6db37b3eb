//! The model's rules for subscriptions, backfills, sealing, erasing and poison messages.

use relaybus::store::{EraseRequest, NewEvent};

use super::features::is_plaintext;
use super::model::{Delivery, Model, Name, Status};
use super::plan::{Batching, HandlerPlan};

/// The maximum number of a delivery's claims that may go uncounted as attempts. After that every crash counts, so a
/// poison message cannot run forever.
const MAX_SPARED_CLAIMS: i64 = 10;

impl Model {
    /// Whether the crash of a session with `held` deliveries counts toward this delivery's attempt limit. A delivery
    /// exceeds the limit only by a crash while it runs alone. Its first claim does not count if it may only have been
    /// prefetched.
    ///
    /// The process in `slot` performs the takeover. It knows only its own handlers' limits, and counts every crash for others.
    pub(super) fn crash_counts(
        &mut self,
        name: &Name,
        session: usize,
        held: usize,
        slot: usize,
    ) -> bool {
        let delivery: &Delivery = &self.deliveries[name];
        let most_claims: i64 = i64::from(delivery.attempts) + MAX_SPARED_CLAIMS;
        let plan: &HandlerPlan = &self.handlers[&name.0];
        let claims_ahead: bool =
            plan.transactional && plan.batching == Batching::None && plan.attempts > 1;
        let slots: usize = plan.concurrency.unwrap_or(usize::MAX).min(self.concurrency);
        let is_fresh: bool =
            matches!(&delivery.status, Status::Held(hold) if hold.token.claims == 0);
        if plan.on[slot] && claims_ahead && is_fresh && held > slots {
            return false;
        }
        if delivery.attempts < plan.attempts
            || !plan.on[slot]
            || matches!(&delivery.status, Status::Held(hold) if hold.token.claims > most_claims)
        {
            return true;
        }
        let poison: Option<&Name> = self.poisoned.get(&self.sessions[session].process);
        if let Some((handler, event)) = poison.filter(|poison| held == 1 && *poison != name) {
            let text: String =
                format!("{handler}#{event} crashed the process during its last attempt");
            self.broke("a poison message harms no other event", name, text);
        }
        held == 1
    }

    /// Checks that a delivery that crashes have dead-lettered was first tried alone in a worker. At-most-once handlers
    /// are exempt.
    pub(super) fn check_exhausted(&mut self, name: &Name) {
        let plan: &HandlerPlan = &self.handlers[&name.0];
        let is_isolated: bool = plan.attempts > 1 || plan.batching != Batching::None;
        let attempts: u32 = self.deliveries[name].attempts;
        if attempts < plan.attempts + u32::from(is_isolated) {
            self.broke(
                "a suspect gets its isolated attempt",
                name,
                format!("dead-lettered after {attempts} attempts"),
            );
        }
    }

    /// Checks an event that is being stored for the first time.
    pub(super) fn check_new_event(&mut self, event: &NewEvent, is_beta: bool) {
        let id: String = event.envelope.id.to_string();
        if self.features.sealing && is_plaintext(&event.envelope) {
            let text: String = format!("stored as {}", event.envelope.payload.as_str());
            self.broke("no plaintext is stored", &(String::new(), id.clone()), text);
        }
        let missed = self.subscribed.iter().filter(|&handler| {
            self.handlers[handler].beta == is_beta
                && !event.handlers.iter().any(|own| own.as_str() == handler)
        });
        for name in Vec::from_iter(missed.map(|handler| (handler.clone(), id.clone()))) {
            // A transaction that outlasts `start` is left to the catch-up, which `missing_backfill` checks.
            if self.has_started(&name.0) {
                self.broke(
                    "a subscriber gets every event",
                    &name,
                    "stored without this delivery",
                );
            }
            self.owed.push(name);
        }
    }

    /// Records a delivery that is pending after a backfill step. Returns `false` if the model already has it.
    pub(super) fn backfilled(&mut self, name: &Name) -> bool {
        if self.deliveries.contains_key(name) {
            return false;
        }
        self.step += 1;
        if self.events[&name.1].is_erased {
            self.broke(
                "no delivery of an erased event",
                name,
                "added by a backfill",
            );
        }
        if self.has_started(&name.0) {
            self.broke(
                "a backfill pauses its handler",
                name,
                "added after the handler had started",
            );
        }
        self.add_delivery(name);
        true
    }

    fn has_started(&self, handler: &str) -> bool {
        let mut all = self.deliveries.iter();
        all.any(|(name, delivery)| name.0 == handler && delivery.starts > 0)
    }

    /// A delivery that a catch-up or a backfill has yet to add.
    pub(super) fn missing_backfill(&self) -> Option<Name> {
        let plans = self.handlers.values().filter(|plan| plan.backfills);
        let past = plans.flat_map(|plan| {
            let events = self.events.iter();
            let wanted = events.filter(|(_, event)| event.is_beta == plan.beta && !event.is_erased);
            wanted.map(|(id, _)| (plan.id.clone(), id.clone()))
        });
        past.chain(self.owed.iter().cloned())
            .find(|name| !self.deliveries.contains_key(name))
    }

    /// The store has erased `count` of the requested events. It must erase exactly those whose deliveries have all completed.
    pub(super) fn erased(&mut self, request: &EraseRequest<'_>, count: u64) {
        let mut expected: u64 = 0;
        for id in request.events {
            let is_finished: bool = self.handlers.keys().all(|handler| {
                let delivery = self.deliveries.get(&(handler.clone(), id.to_string()));
                delivery.is_none_or(|delivery| delivery.status == Status::Completed)
            });
            if let Some(event) = self
                .events
                .get_mut(id.as_str())
                .filter(|event| is_finished && !event.is_erased)
            {
                event.is_erased = true;
                expected += 1;
            }
        }
        if count != expected {
            let text: String = format!(
                "erased {count} of {:?}, expected {expected}",
                request.events
            );
            self.broke("only finished events are erased", &Name::default(), text);
        }
    }
}
