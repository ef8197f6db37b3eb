//! Explains the state of one delivery from the same facts that a claim uses. The first reason that applies is
//! the result.
//!
//! The contract suite keeps the two consistent: the result is [`Why::Next`] exactly when a free worker would
//! claim the delivery.

use std::collections::BTreeMap;

use serde::Serialize;

use super::action::Action;
use super::deliveries::EventView;
use super::handle::Admin;
use super::problems::{HUNG_AFTER, has_crashed_workers};
use super::why::Why;
use super::workers::{Worker, claiming, owner, rejects, successor, unresponsive_owner};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{HandlerId, Scheduling};
use crate::reports::{HandlerPolicy, HandlerReport, worker_of};
use crate::store::is_erased;
use crate::store::operate::{Chain, Count, Delivery, Listing, Pause, PauseTarget, StoredEvent};
use crate::store::{DeliveryId, DeliveryStatus, RateLimits};

/// The maximum number of deliveries that are counted ahead of the explained one.
const AHEAD: usize = 200;

/// The state of one delivery, the reason for that state, and the actions that can change it.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Explanation {
    /// The delivery's id.
    pub id: DeliveryId,
    /// When this data was read.
    pub read_at: Timestamp,
    /// The reason for the delivery's current state.
    pub why: Why,
    /// A sentence for operators that explains the delivery's current state, from [`Why::sentence`].
    pub sentence: String,
    /// The admin actions that an operator can take for this delivery, from [`Why::remedies`]. For an attempt that has run
    /// for five minutes, they are the steps that stop it, in order.
    pub remedies: Vec<Action>,
    /// The delivery, if it is pending, being processed or dead-lettered. `None` if it has completed or does not
    /// exist.
    pub delivery: Option<Delivery>,
    /// The number of deliveries with the same ordering key that are waiting behind this one.
    pub behind: Count,
    /// The delivery's event, if it is still stored.
    pub event: Option<EventView>,
    /// The deliveries of the same event to other handlers, if they are pending, being processed or dead-lettered.
    /// Completed deliveries are not listed.
    pub others: Vec<Delivery>,
    /// The handler's options, if a worker has reported them.
    pub policy: Option<HandlerPolicy>,
}

/// The state that determines whether a delivery at the head of its key can run.
struct Facts {
    now: Timestamp,
    workers: Vec<Worker>,
    pauses: Vec<Pause>,
    rate_limits: RateLimits,
}

impl Admin {
    /// Explains the state of a delivery, such as why it has not run yet. The result includes the event and
    /// suggested actions.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("diagnose", "troubleshoot"))]
    pub async fn explain(&self, id: &DeliveryId) -> Result<Explanation> {
        let (event, mut others) = match self.store().locate(id.event_id()).await? {
            Some(located) => (Some(located.event), located.deliveries),
            None => (None, Vec::new()),
        };
        let now = self.now().await?;
        let facts = Facts {
            now,
            workers: self.workers_at(now).await?,
            pauses: self.pauses().await?,
            rate_limits: self.rate_limits_at(now).await?.iter().collect(),
        };
        self.redact(&mut others).await?;
        others.sort_by(|one, other| one.id.cmp(&other.id));
        let delivery = others
            .iter()
            .position(|one| one.id == *id)
            .map(|place| others.remove(place));
        let mut view: Option<EventView> = event.as_ref().map(|event| self.view_of(event));
        self.refresh_removals(Vec::from_iter(&mut view)).await?;
        let (why, behind) = match (event.as_ref().zip(view.as_ref()), &delivery) {
            (None, _) => (Why::Unknown, Count::default()),
            (Some((_, view)), None) => (why_absent(id.handler(), view), Count::default()),
            (Some((event, _)), Some(delivery)) => self.why_present(delivery, event, &facts).await?,
        };
        let (mut sentence, mut remedies) = (why.sentence(now), why.remedies(id));
        if let (Why::NotAddressed, Some(event)) = (&why, &event)
            && rejects(&facts.workers, id.handler(), &event.envelope.event_type)
        {
            // A delivery would become a dead letter at once.
            let event_type = &event.envelope.event_type;
            sentence = format!("{} does not take events of type {event_type}", id.handler());
            remedies.clear();
        }
        if may_rerun(&why) && event.as_ref().is_some_and(|one| is_erased(&one.envelope)) {
            sentence += ". Its payload has been erased, so it cannot run again";
            remedies.retain(|remedy| matches!(remedy, Action::Discard { .. }));
        }
        if matches!(why, Why::GlobalLimit { .. } | Why::Busy { .. })
            && unresponsive_owner(&facts.workers, id.handler(), now).is_some()
        {
            sentence += ". The handler's owner has stopped responding";
        }
        if let Some(delivery) = &delivery {
            self.explain_head(delivery, &why, &facts, &mut sentence, &mut remedies)
                .await;
        }
        Ok(Explanation {
            id: id.clone(),
            read_at: now,
            sentence,
            remedies,
            why,
            delivery,
            behind,
            event: view,
            others,
            policy: facts.policy(id.handler()).cloned(),
        })
    }

    /// Adds what holds up the first delivery of the key, and keeps only the remedies that are safe for that cause.
    async fn explain_head(
        &self,
        delivery: &Delivery,
        why: &Why,
        facts: &Facts,
        sentence: &mut String,
        remedies: &mut Vec<Action>,
    ) {
        let (head, why): (&Delivery, &Why) = match why {
            Why::Behind { first, because, .. } => (first, because),
            why => (delivery, why),
        };
        if has_crashed_workers(head) {
            *sentence += &format!(
                ". Workers crashed while they ran {}, and running it again may crash another",
                head.id
            );
            remedies.retain(|remedy| !matches!(remedy, Action::RunNow { .. }));
        }
        let policy: Option<&HandlerPolicy> = facts.policy(head.id.handler());
        if let (Why::Running { since: None, .. }, Some(rate)) =
            (why, policy.and_then(|policy| policy.key_rate.as_ref()))
        {
            *sentence += &format!(
                ". It stays claimed while it waits for `key_rate = \"{rate}\"`, unless you pause its key"
            );
        }
        if let Some(cause) = self.outside_cause(head, why, facts).await {
            *sentence += &cause;
            // Ending the session would interrupt healthy attempts, and leave the cause.
            remedies.clear();
        } else if let Why::Running {
            session,
            since: Some(since),
            lease_until,
            ..
        } = why
            && facts.now.since(*since) >= HUNG_AFTER
            && *lease_until > facts.now
        {
            *sentence += ". Stopping the hung attempt takes all the actions below, in order and a few seconds apart";
            *remedies = facts.steps_to_stop(head, session);
        }
    }

    /// A cause outside the delivery's handler, as a further sentence: a lock in the database, or a handler that holds the
    /// shared slots.
    async fn outside_cause(&self, head: &Delivery, why: &Why, facts: &Facts) -> Option<String> {
        let holder: Option<String> = match why {
            Why::Busy { .. } => facts
                .share_of_slots(head.id.handler())
                .or_else(|| facts.holder_of_slots(head.id.handler())),
            Why::NoWorker { .. }
            | Why::Next { is_late: true }
            | Why::Running { since: Some(_), .. } => None,
            Why::Running { lease_until, .. } if *lease_until <= facts.now => None,
            _ => return None,
        };
        let lock = self.blocking_lock(&facts.workers, facts.now).await;
        let lock = lock.map(|lock| format!(". {}: see `relaybus status`", lock.headline));
        holder
            .into_iter()
            .chain(lock)
            .reduce(|one, other| one + &other)
    }

    /// Returns the reason, and the number of deliveries waiting behind this one.
    async fn why_present(
        &self,
        delivery: &Delivery,
        event: &StoredEvent,
        facts: &Facts,
    ) -> Result<(Why, Count)> {
        if let Some(at) = delivery.died_at.filter(|_| !delivery.is_parked) {
            return Ok((
                Why::Dead {
                    at,
                    attempts: delivery.attempts,
                },
                Count::default(),
            ));
        }
        let chain = self.store().chain(delivery).await?;
        let behind = chain.as_ref().map(|chain| chain.behind).unwrap_or_default();
        let waits = |chain: &Chain| chain.first.id != delivery.id && !delivery.is_parked;
        let Some(mut chain) = chain.filter(waits) else {
            return Ok((self.why_first(delivery, event, facts).await?, behind));
        };
        self.redact(std::slice::from_mut(&mut chain.first)).await?;
        let why = Why::Behind {
            because: Box::new(self.why_first(&chain.first, event, facts).await?),
            first: Box::new(chain.first),
            // What was requeued may wait for a later one that runs.
            ahead: if chain.ahead.is_zero() {
                Count::Exact(1)
            } else {
                chain.ahead
            },
            behind,
        };
        Ok((why, behind))
    }

    async fn why_first(
        &self,
        delivery: &Delivery,
        event: &StoredEvent,
        facts: &Facts,
    ) -> Result<Why> {
        let mut why = facts.why(delivery, event);
        if let Why::Busy { ahead, .. } = &mut why {
            let line = Listing::Unfinished(delivery.id.handler().clone());
            let line = self.first_of(line, AHEAD).await?;
            let before = line.iter().take_while(|one| one.id != delivery.id);
            let found = before
                .clone()
                .filter(|one| one.status == DeliveryStatus::Pending)
                .count() as u64;
            *ahead = if before.count() < line.len() {
                Count::Exact(found)
            } else {
                Count::AtLeast(found)
            };
        }
        Ok(why)
    }
}

/// Whether the usual remedy runs the handler from the stored payload again.
fn may_rerun(why: &Why) -> bool {
    matches!(
        why,
        Why::Dead { .. } | Why::Parked { .. } | Why::NotAddressed
    )
}

fn why_absent(handler: &HandlerId, event: &EventView) -> Why {
    match event.status_of(handler, &[]) {
        Some(_) => Why::Done,
        None if !event.removed.contains(handler) => Why::NotAddressed,
        None if event.handlers.contains(handler) => Why::Removed,
        None => Why::HandedOver,
    }
}

impl Facts {
    fn why(&self, delivery: &Delivery, event: &StoredEvent) -> Why {
        let (handler, key) = (delivery.id.handler(), delivery.key.as_ref());
        let claiming: Vec<&Worker> = claiming(&self.workers, handler);
        let workers = claiming.iter();
        let reports = workers.clone().map(|worker| worker.report_of(handler));
        let tenant = Scheduling::of(&event.envelope.headers).tenant;
        let rate_limit = self.rate_limits.on(handler, tenant.as_deref(), self.now);
        // The event is that of the explained delivery, which has the same key.
        if let Some((at, key)) = delivery.died_at.zip(event.envelope.key.as_ref()) {
            let (key, attempts) = (key.clone(), delivery.attempts);
            Why::Parked { key, at, attempts }
        } else if let Some(owner) = &delivery.session {
            self.running(delivery, owner)
        } else if let Some(pause) = self
            .pauses
            .iter()
            .find(|pause| pause.target.covers(handler, key))
        {
            Why::Paused(pause.clone())
        } else if let Some(limit) = rate_limit.filter(|limit| delivery.due_at <= limit.until) {
            Why::RateLimited(limit)
        } else if delivery.due_at > self.now {
            let allowed = self.policy(handler).and_then(|policy| policy.attempts);
            Why::Later {
                due_at: delivery.due_at,
                attempts: delivery.attempts,
                allowed,
            }
        } else if workers.clone().next().is_none() {
            Why::NoWorker {
                similar: successor(&self.workers, handler, event),
            }
        } else if let [only] = claiming[..]
            && let Some(limits) = binding_limits(only, handler)
        {
            Why::GlobalLimit {
                limits,
                owner: owner(&claiming, handler),
            }
        } else if reports
            .clone()
            .all(|report| report.is_some_and(|report| report.free == 0))
        {
            let usable = |one: &HandlerReport| match one.is_at_share {
                true => one.running,
                false => one.slots,
            };
            Why::Busy {
                slots: reports.flatten().map(usable).sum(),
                ahead: Count::default(),
            }
        } else {
            let poll = workers
                .filter_map(|worker| Some(worker.report.as_ref()?.poll_interval))
                .max();
            Why::Next {
                is_late: poll.is_some_and(|poll| self.now.since(delivery.due_at) / 2 > poll),
            }
        }
    }

    fn running(&self, delivery: &Delivery, owner: &str) -> Why {
        let worker = self
            .workers
            .iter()
            .find(|worker| worker.id == worker_of(owner));
        let session =
            worker.and_then(|worker| worker.sessions.iter().find(|one| one.owner == owner));
        let long_runs = worker
            .and_then(|worker| worker.report.as_ref())
            .map(|report| &report.long_runs);
        let long_run = long_runs
            .into_iter()
            .flatten()
            .find(|run| run.delivery == delivery.id);
        Why::Running {
            worker: worker_of(owner).to_owned(),
            session: owner.to_owned(),
            attempt: delivery.attempts.saturating_add(1),
            since: long_run.map(|run| run.since),
            lease_until: session.map_or(self.now, |session| session.expires_at),
        }
    }

    /// Says so if the handler could have more slots, but leaves them to other handlers.
    fn share_of_slots(&self, handler: &HandlerId) -> Option<String> {
        let workers = claiming(&self.workers, handler);
        let mut reports = workers.iter().filter_map(|one| one.report_of(handler));
        let slots: u64 = reports.clone().map(|report| report.slots).sum();
        reports.find(|report| report.is_at_share).map(|report| {
            let pool = if report.policy.is_transactional { " and the size of its connection pool" } else { "" };
            format!(". The handler is slow, so it gets only a share of the {slots} slots while other handlers are active. To enlarge its share, add a worker, or raise the bus's concurrency{pool}")
        })
    }

    /// Names the other handler that uses the most slots on the workers of `handler`, unless `handler` is at its own limit.
    fn holder_of_slots(&self, handler: &HandlerId) -> Option<String> {
        let mut running: BTreeMap<&HandlerId, u64> = BTreeMap::new();
        for worker in claiming(&self.workers, handler) {
            let own = worker
                .report_of(handler)
                .filter(|own| own.running < own.slots);
            let others = own
                .and(worker.report.as_ref())
                .into_iter()
                .flat_map(|report| &report.handlers);
            // Routes have their own slots, and so has each handler with global limits.
            let sharing = others.filter(|(id, one)| {
                id.is_route() == handler.is_route() && one.policy.global_limits().is_none()
            });
            for (id, report) in sharing.filter(|(id, _)| *id != handler) {
                *running.entry(id).or_default() += report.running;
            }
        }
        let (holder, slots) = running.into_iter().max_by_key(|(_, slots)| *slots)?;
        (slots > 0).then(|| {
            format!(
                ". The handlers of a worker share its slots, and {holder} holds {slots} of them. If its long calls pile up, limit it with `concurrency`"
            )
        })
    }

    /// Ending the session alone would start the same attempt again.
    fn steps_to_stop(&self, running: &Delivery, session: &str) -> Vec<Action> {
        let target = PauseTarget::new(running.id.handler(), running.key.as_ref());
        let is_paused: bool = self.pauses.iter().any(|pause| pause.target == target);
        let steps = [
            Action::Pause(target.clone()),
            Action::EndSession {
                session: session.to_owned(),
            },
            Action::give_up(running.id.clone()),
            Action::Resume(target),
        ];
        steps.into_iter().skip(is_paused.into()).collect()
    }

    fn policy(&self, handler: &HandlerId) -> Option<&HandlerPolicy> {
        self.workers
            .iter()
            .find_map(|worker| Some(&worker.report_of(handler)?.policy))
    }
}

/// The global limits that hold back the handler's deliveries, according to the worker's latest report. A rate does not
/// while all slots are in use, and `global_concurrency` does not while a rate leaves slots free.
fn binding_limits(worker: &Worker, handler: &HandlerId) -> Option<String> {
    let report = worker.report_of(handler)?;
    let mut policy = report.policy.clone();
    if policy.global_rate.is_some() && !worker.stands_by(handler) {
        match report.free {
            0 => policy.global_rate = None,
            _ => policy.global_concurrency = None,
        }
    }
    policy.global_limits()
}
