//! A reference model that tracks the store's state and checks the guarantees.
//!
//! The store wrapper updates the model when a statement takes effect, even if the response is lost. Handlers update it
//! when they start and end. The model is independent of the implementation of the bus and the store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::{
    Claimed, Lease, LeaseToken, NewEvent, RunPart, Settled, Settlement, Verdict,
};

use super::features::{Features, is_erased};
use super::plan::HandlerPlan;

/// A delivery: handler and event.
pub(crate) type Name = (String, String);

/// A guarantee that did not hold.
#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub(crate) rule: &'static str,
    pub(crate) text: String,
    /// Search terms that select the trace lines relevant to the violation.
    pub(crate) about: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Status {
    Pending,
    Held(Hold),
    Completed,
    Dead,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Hold {
    pub(crate) session: usize,
    pub(crate) token: LeaseToken,
    /// When it was claimed, in steps of the model.
    pub(crate) step: u64,
    pub(crate) started: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) key: Option<String>,
    pub(crate) order: i64,
    /// The model step at which the delivery was committed or requeued.
    pub(crate) since: u64,
    pub(crate) status: Status,
    pub(crate) attempts: u32,
    pub(crate) starts: u32,
    /// The number of handler calls that are exempt from the attempt limit.
    pub(crate) uncounted: u32,
    pub(crate) effects: u32,
    /// The process and the fencing token of each successful attempt.
    pub(crate) succeeded: Vec<(String, LeaseToken)>,
    pub(crate) reports: u32,
    /// The last process that reported the loss of its lease.
    pub(crate) lost_by: Option<String>,
    /// How often an operator has requeued the delivery.
    pub(crate) requeues: u32,
    /// The process that completed or dead-lettered the delivery.
    pub(crate) ended_by: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) process: String,
    pub(crate) expires_at: Timestamp,
    /// How the session ended: `closed` or `taken over`.
    pub(crate) ended: Option<&'static str>,
}

#[derive(Clone, Debug)]
pub(crate) struct Active {
    pub(crate) process: String,
    pub(crate) event: String,
    /// The number of the handler call, which the events of a batch handler share.
    pub(crate) call: u64,
}

/// An event that has been committed.
#[derive(Clone, Debug)]
pub(crate) struct StoredEvent {
    /// Its position in the order of commits.
    order: i64,
    key: Option<String>,
    pub(crate) is_beta: bool,
    pub(crate) is_erased: bool,
}

/// The expected state of all events, deliveries and sessions.
#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) handlers: BTreeMap<String, HandlerPlan>,
    pub(crate) deliveries: BTreeMap<Name, Delivery>,
    /// The deliveries of each handler and key, in the order of their events' commits.
    chains: BTreeMap<(String, String), Vec<String>>,
    pub(crate) events: BTreeMap<String, StoredEvent>,
    pub(crate) features: Features,
    /// The event id of each pending timer, by name.
    pub(crate) timers: BTreeMap<String, String>,
    /// The handlers whose durable subscriptions are in effect.
    pub(crate) subscribed: BTreeSet<String>,
    /// The deliveries that events were stored without, after their handlers had subscribed.
    pub(crate) owed: Vec<Name>,
    /// The poison message that crashed each of these processes.
    pub(crate) poisoned: BTreeMap<String, Name>,
    /// The token of each process's latest claim of a delivery. A batch handler is given only its first event's token.
    pub(crate) tokens: BTreeMap<(String, Name), LeaseToken>,
    pub(crate) sessions: Vec<Session>,
    /// The handler calls in progress, by handler and key. An event without a key is listed under its id.
    pub(crate) active: BTreeMap<Name, Vec<Active>>,
    /// The number of business rows that publishers have committed, by event id.
    pub(crate) business: BTreeMap<String, u32>,
    /// The maximum number of concurrent handler calls in a process.
    pub(crate) concurrency: usize,
    pub(crate) has_broken_worker: bool,
    pub(super) step: u64,
    pub(crate) violation: Option<Violation>,
}

impl Model {
    pub(crate) fn broke(&mut self, rule: &'static str, name: &Name, text: impl Into<String>) {
        let (handler, event) = name;
        let key = self
            .deliveries
            .get(name)
            .and_then(|delivery| delivery.key.clone());
        let mut about = vec![event.clone()];
        about.extend(key.map(|key| format!("{handler}[{key}]")));
        let text = format!("{handler}#{event}: {}", text.into());
        self.violation
            .get_or_insert(Violation { rule, text, about });
    }

    /// Records the events of a committed transaction.
    pub(crate) fn appended(&mut self, events: &[NewEvent]) {
        for event in events {
            self.step += 1;
            let id = event.envelope.id.to_string();
            self.check_fired(event);
            if !self.events.contains_key(&id) {
                let stored: StoredEvent = StoredEvent {
                    order: i64::try_from(self.events.len()).unwrap_or(i64::MAX) + 1,
                    key: event.order_key().map(|key| key.as_str().to_owned()),
                    is_beta: event.envelope.event_type.as_str() == "sim.beta.v1",
                    is_erased: false,
                };
                self.check_new_event(event, stored.is_beta);
                self.events.insert(id.clone(), stored);
            }
            for handler in event.handlers.iter() {
                let name = (handler.to_string(), id.clone());
                if !self.deliveries.contains_key(&name) && !self.events[&id].is_erased {
                    self.add_delivery(&name);
                }
            }
        }
    }

    pub(super) fn add_delivery(&mut self, name: &Name) {
        let StoredEvent { order, key, .. } = self.events[&name.1].clone();
        if let Some(key) = &key {
            let chain = self
                .chains
                .entry((name.0.clone(), key.clone()))
                .or_default();
            chain.push(name.1.clone());
            let events = &self.events;
            chain.sort_by_key(|id| events.get(id).map(|event| event.order));
        }
        self.deliveries
            .insert(name.clone(), Delivery::new(key, order, self.step));
    }

    /// Records the takeover of every other session whose lease has expired by the time `monotonic`. Counts an
    /// attempt for deliveries that may have started.
    pub(crate) fn took_over(&mut self, own: usize, slot: usize, monotonic: Timestamp) {
        self.step += 1;
        let expired: Vec<usize> = (0..self.sessions.len())
            .filter(|&session| {
                let row = &self.sessions[session];
                session != own && row.ended.is_none() && row.expires_at <= monotonic
            })
            .collect();
        for session in expired {
            self.end_session(session, "taken over", Some(slot));
        }
    }

    /// Records that a session has closed and released all its deliveries.
    pub(crate) fn closed(&mut self, session: usize) {
        self.step += 1;
        self.end_session(session, "closed", None);
    }

    /// Ends a session. After a takeover, `taken_by` is the index of the process that performed it.
    fn end_session(&mut self, session: usize, how: &'static str, taken_by: Option<usize>) {
        self.sessions[session].ended = Some(how);
        let held = |delivery: &Delivery| matches!(&delivery.status, Status::Held(hold) if hold.session == session);
        let names: Vec<Name> = self
            .deliveries
            .iter()
            .filter(|(_, d)| held(d))
            .map(|(name, _)| name.clone())
            .collect();
        // Only a key's first unfinished delivery can have started.
        if how == "closed" {
            self.check_closed(session, &names);
        }
        let heads: Vec<bool> = names
            .iter()
            .map(|name| {
                !self
                    .earlier(name)
                    .iter()
                    .any(|(_, delivery)| held(delivery))
            })
            .collect();
        for (name, head) in names.iter().zip(heads) {
            let counts: bool = head
                && taken_by.is_some_and(|slot| self.crash_counts(name, session, names.len(), slot));
            self.release(name, u32::from(counts));
        }
    }

    /// Checks that a graceful shutdown has completed every delivery whose handler succeeded.
    fn check_closed(&mut self, session: usize, names: &[Name]) {
        for name in names {
            let plain = self
                .handlers
                .get(&name.0)
                .is_some_and(|plan| !plan.transactional);
            let process = &self.sessions[session].process;
            let succeeded =
                self.deliveries
                    .get(name)
                    .is_some_and(|delivery| match &delivery.status {
                        Status::Held(hold) => delivery
                            .succeeded
                            .iter()
                            .any(|(by, token)| by == process && *token == hold.token),
                        Status::Pending | Status::Completed | Status::Dead => false,
                    });
            if plain && succeeded {
                self.broke(
                    "a stop writes what succeeded",
                    name,
                    "it succeeded, and its session closed without completing it",
                );
            }
        }
    }

    pub(crate) fn claimed(&mut self, session: usize, place: usize, claimed: &Claimed) {
        self.step += 1;
        let name = name_of(&claimed.lease);
        if is_erased(&claimed.event) {
            return self.broke("no delivery of an erased event", &name, "claimed");
        }
        let process: String = self.sessions[session].process.clone();
        self.tokens
            .insert((process, name.clone()), claimed.lease.token);
        let Some(delivery) = self.deliveries.get(&name).cloned() else {
            return self.broke(
                "only what was committed is delivered",
                &name,
                "claimed, but its event never committed",
            );
        };
        match &delivery.status {
            Status::Pending => {}
            Status::Held(hold) => {
                let holder = &self.sessions[hold.session];
                let text = format!(
                    "claimed while {} holds it until {}",
                    holder.process, holder.expires_at
                );
                return self.broke("one owner", &name, text);
            }
            ended @ (Status::Completed | Status::Dead) => {
                return self.broke(
                    "what ended does not come back",
                    &name,
                    format!("claimed, but it is {ended:?}"),
                );
            }
        }
        if claimed.attempts != delivery.attempts {
            let text = format!(
                "the store counted {} attempts, expected {}",
                claimed.attempts, delivery.attempts
            );
            return self.broke("attempts counted", &name, text);
        }
        let hold = Hold {
            session,
            token: claimed.lease.token,
            step: self.step,
            started: false,
        };
        if let Some(delivery) = self.deliveries.get_mut(&name) {
            delivery.status = Status::Held(hold);
        }
        if place == 0 {
            self.check_first_of_key(&name, session);
        }
    }

    /// Checks that no earlier delivery still blocks the key of a claimed delivery.
    fn check_first_of_key(&mut self, name: &Name, session: usize) {
        let earlier = self
            .earlier(name)
            .into_iter()
            .find(|(_, delivery)| self.blocks_key(&name.0, delivery));
        if let Some((other, delivery)) = earlier {
            let status = delivery.status.clone();
            let text = format!(
                "session {session} claimed it while {} before it is {status:?}",
                other.1
            );
            self.broke("order of a key", name, text);
        }
    }

    /// Whether the later deliveries of its key must wait for this delivery.
    pub(super) fn blocks_key(&self, handler: &str, delivery: &Delivery) -> bool {
        match delivery.status {
            Status::Pending | Status::Held(_) => true,
            Status::Dead => self.handlers[handler].parks && delivery.key.is_some(),
            Status::Completed => false,
        }
    }

    /// The deliveries of the same handler and key before this one.
    pub(super) fn earlier(&self, name: &Name) -> Vec<(Name, Delivery)> {
        let Some(key) = self
            .deliveries
            .get(name)
            .and_then(|delivery| delivery.key.clone())
        else {
            return Vec::new();
        };
        let chain = self
            .chains
            .get(&(name.0.clone(), key))
            .map_or(&[][..], Vec::as_slice);
        let before = chain.iter().take_while(|id| **id != name.1);
        let names = before.map(|id| (name.0.clone(), id.clone()));
        names
            .filter_map(|name| {
                self.deliveries
                    .get(&name)
                    .cloned()
                    .map(|delivery| (name, delivery))
            })
            .collect()
    }

    /// The store said that a completion was applied.
    pub(crate) fn completed(
        &mut self,
        session: Option<usize>,
        lease: &Lease,
        part: RunPart,
        process: &str,
    ) {
        let name = name_of(lease);
        self.step += 1;
        if !self.holds(&name, session, lease) {
            return self.broke(
                "fenced",
                &name,
                format!("completed under {}, which does not stand", lease.token),
            );
        }
        let Some(delivery) = self.deliveries.get_mut(&name) else {
            return;
        };
        delivery.status = Status::Completed;
        delivery.ended_by = Some(process.to_owned());
        let succeeded = delivery
            .succeeded
            .iter()
            .any(|(_, token)| *token == lease.token);
        if !succeeded {
            self.broke(
                "only what succeeded is completed",
                &name,
                format!("no run under {} succeeded", lease.token),
            );
        }
        if part == RunPart::Last {
            self.drop_behind(&name, lease);
        }
    }

    pub(crate) fn settled(
        &mut self,
        session: usize,
        settlement: &Settlement,
        answer: Settled,
        process: &str,
    ) {
        self.step += 1;
        let lease = &settlement.lease;
        let name = name_of(lease);
        if answer == Settled::Applied {
            if !self.holds(&name, Some(session), lease) {
                return self.broke(
                    "fenced",
                    &name,
                    format!("settled under {}, which does not stand", lease.token),
                );
            }
            self.drop_behind(&name, lease);
            self.check_verdict(&name, &settlement.verdict);
            if let Some(delivery) = self.deliveries.get_mut(&name) {
                delivery.settle(&settlement.verdict, process);
            }
        }
        for lease in &settlement.rest {
            let name = name_of(lease);
            if self.holds(&name, Some(session), lease) {
                self.release(&name, 0);
            }
        }
    }

    /// Checks that an attempt is counted only if it started and was not cancelled by a shutdown.
    fn check_verdict(&mut self, name: &Name, verdict: &Verdict) {
        let (error, counted) = match verdict {
            Verdict::Reschedule { error, .. } => (error, true),
            Verdict::Postpone { error, .. } => (error, false),
            Verdict::DeadLetter { error, counted } => (error, *counted),
            Verdict::Release | Verdict::Join { .. } => return,
        };
        let started = self
            .deliveries
            .get(name)
            .is_some_and(|delivery| matches!(&delivery.status, Status::Held(hold) if hold.started));
        if counted && !started {
            self.broke(
                "attempts counted",
                name,
                format!("counted without a run: {error}"),
            );
        }
        if matches!(verdict, Verdict::DeadLetter { .. }) {
            self.check_spared(name, error);
        }
        if error.contains("RELAYBUS_ATTEMPTS_EXHAUSTED") {
            self.check_exhausted(name);
        }
        if error.contains("RELAYBUS_DISPATCHER_STOPPED") {
            self.broke(
                "attempts counted",
                name,
                "counted, although the bus stopped",
            );
        }
    }

    fn holds(&self, name: &Name, session: Option<usize>, lease: &Lease) -> bool {
        match self.deliveries.get(name).map(|delivery| &delivery.status) {
            Some(Status::Held(hold)) => {
                hold.token == lease.token && session.is_none_or(|session| session == hold.session)
            }
            Some(Status::Pending | Status::Completed | Status::Dead) | None => false,
        }
    }

    /// Releases the deliveries that follow this one in its run.
    fn drop_behind(&mut self, name: &Name, lease: &Lease) {
        let Some(key) = self
            .deliveries
            .get(name)
            .and_then(|delivery| delivery.key.clone())
        else {
            return;
        };
        let chain = self
            .chains
            .get(&(name.0.clone(), key))
            .cloned()
            .unwrap_or_default();
        for id in chain.into_iter().skip_while(|id| *id != name.1).skip(1) {
            let behind = (name.0.clone(), id);
            let held = matches!(self.deliveries.get(&behind).map(|delivery| &delivery.status),
                Some(Status::Held(hold)) if hold.token.epoch == lease.token.epoch);
            if held {
                self.release(&behind, 0);
            }
        }
    }

    /// Makes a claimed delivery pending again, and adds `added_attempts` to its attempts.
    pub(crate) fn release(&mut self, name: &Name, added_attempts: u32) {
        if let Some(delivery) = self.deliveries.get_mut(name) {
            let started = matches!(&delivery.status, Status::Held(hold) if hold.started);
            delivery.attempts += added_attempts;
            delivery.uncounted += u32::from(started && added_attempts == 0);
            delivery.status = Status::Pending;
        }
    }

    /// An operator made a dead delivery pending.
    pub(crate) fn requeued(&mut self, name: &Name) {
        self.step += 1;
        let step = self.step;
        let Some(delivery) = self.deliveries.get_mut(name) else {
            return;
        };
        if delivery.status != Status::Dead {
            return self.broke("only the dead are requeued", name, "requeued");
        }
        *delivery = Delivery {
            succeeded: delivery.succeeded.clone(),
            reports: delivery.reports,
            requeues: delivery.requeues + 1,
            ..Delivery::new(delivery.key.clone(), delivery.order, step)
        };
    }
}

impl Delivery {
    fn new(key: Option<String>, order: i64, since: u64) -> Self {
        Self {
            key,
            order,
            since,
            status: Status::Pending,
            attempts: 0,
            starts: 0,
            uncounted: 0,
            effects: 0,
            succeeded: Vec::new(),
            reports: 0,
            lost_by: None,
            requeues: 0,
            ended_by: None,
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.status, Status::Completed | Status::Dead)
    }

    fn settle(&mut self, verdict: &Verdict, process: &str) {
        let started = matches!(&self.status, Status::Held(hold) if hold.started);
        match verdict {
            Verdict::Release | Verdict::Postpone { .. } | Verdict::Join { .. } => {
                self.uncounted += u32::from(started);
                self.status = Status::Pending;
            }
            Verdict::Reschedule { .. } => {
                self.attempts += 1;
                self.status = Status::Pending;
            }
            Verdict::DeadLetter { counted, .. } => {
                self.attempts += u32::from(*counted);
                self.status = Status::Dead;
                self.ended_by = Some(process.to_owned());
            }
        }
    }
}

pub(crate) fn name_of(lease: &Lease) -> Name {
    (lease.handler.to_string(), lease.event_id.to_string())
}

/// Formats a time for the trace, as milliseconds with three decimals.
pub(crate) fn at(time: Duration) -> String {
    format!("{:>10.3}", time.as_secs_f64() * 1000.0)
}
