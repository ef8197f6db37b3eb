//! Counts and names what an erasure covers, for its plan and for its own check.

use std::collections::BTreeMap;
use std::time::Duration;

use super::scope::{Covered, Scope};
use crate::admin::handle::Admin;
use crate::admin::plan::Plan;
use crate::admin::words::{counted, exactly, number};
use crate::dead_lettered::DeadLettered;
use crate::error::Result;
use crate::event::{Event, EventType, HandlerId};
use crate::store::operate::Count;
use crate::store::{DeliveryId, DeliveryStatus, is_erased};

/// How long a plan counts, unless a person must confirm what it deletes.
const COUNTING: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Work {
    /// The names of the timers.
    pub(super) timers: Vec<String>,
    pub(super) pending: u64,
    pub(super) dead: u64,
    /// The deliveries that do not exist yet. Erasing their events cancels them.
    undelivered: u64,
    /// How many of the deliveries are of [`DeadLettered`] events.
    pub(super) announcements: u64,
    /// A claimed delivery that is outside its key's order, where no listing of the key shows it.
    pub(super) claimed: Option<DeliveryId>,
    /// Whether the calling handler must let some of the work finish.
    pub(super) can_finish: bool,
    kinds: BTreeMap<(EventType, Kind), u64>,
    /// The events that still have their payloads.
    events: BTreeMap<EventType, u64>,
    erased: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Pending(HandlerId),
    Dead(HandlerId),
    Timer,
    /// `None` stands for the store's first handler.
    Awaited(Option<HandlerId>),
}

impl Work {
    pub(super) fn total(&self) -> u64 {
        self.pending + self.dead + self.undelivered + self.timers.len() as u64
    }

    /// Adds the covered timers of one page, and returns the cursor of the next.
    pub(super) async fn add_timers(
        &mut self,
        admin: &Admin,
        scope: &Scope,
        after: Option<&str>,
    ) -> Result<Option<String>> {
        let page = admin.timers_of_key(&scope.key, after).await?;
        for timer in page.items {
            if let Some(event_type) = timer.event_type
                && scope.has_type(&event_type)
            {
                *self.kinds.entry((event_type, Kind::Timer)).or_default() += 1;
                self.timers.push(timer.name);
            }
        }
        Ok(page.next)
    }

    pub(super) fn add(&mut self, scope: &Scope, page: &Covered) {
        for event in page.events.iter().map(|event| &event.envelope) {
            match is_erased(event) {
                true => self.erased += 1,
                false => *self.events.entry(event.event_type.clone()).or_default() += 1,
            }
        }
        for event in &page.events {
            for handler in scope.undelivered.takers(event) {
                let kind = (event.envelope.event_type.clone(), Kind::Awaited(handler));
                *self.kinds.entry(kind).or_default() += 1;
                self.undelivered += 1;
            }
        }
        for delivery in &page.deliveries {
            let handler: HandlerId = delivery.id.handler().clone();
            let (count, kind) = match delivery.status {
                DeliveryStatus::Dead => (&mut self.dead, Kind::Dead(handler)),
                _ => (&mut self.pending, Kind::Pending(handler)),
            };
            *count += 1;
            *self
                .kinds
                .entry((delivery.event_type.clone(), kind))
                .or_default() += 1;
            self.announcements += u64::from(delivery.event_type == DeadLettered::TYPE);
            self.can_finish |= scope.can_finish(delivery);
            if delivery.session.is_some() && delivery.key.is_none() {
                self.claimed = Some(delivery.id.clone());
            }
        }
    }

    /// The work by type and handler.
    pub(super) fn names(&self) -> String {
        let names = self.kinds.iter().map(|((event_type, kind), count)| {
            let (one, many, handler) = match kind {
                Kind::Pending(handler) => (
                    "unfinished delivery",
                    "unfinished deliveries",
                    Some(handler),
                ),
                Kind::Dead(handler) => ("dead letter", "dead letters", Some(handler)),
                Kind::Timer => ("timer", "timers", None),
                Kind::Awaited(handler) => {
                    ("undelivered event", "undelivered events", handler.as_ref())
                }
            };
            let handler: String = handler.map(|id| format!(" for `{id}`")).unwrap_or_default();
            format!("{} of `{event_type}`{handler}", exactly(*count, one, many))
        });
        Vec::from_iter(names).join(", ")
    }

    /// Why an erasure without `discard` changes nothing.
    pub(super) fn refusal(&self) -> String {
        format!(
            "it has unfinished work ({}): let that finish, which for a dead letter needs a requeue and for an undelivered event the backfill that `relaybus status` suggests, or delete the work with `--discard`; if it belongs to something else with this key, spare it with `--type` (in code, `Action::discard_work` and `of_types`)",
            self.names()
        )
    }
}

impl Admin {
    pub(in crate::admin) async fn plan_erase(&self, plan: &mut Plan) -> Result {
        let mut scope: Scope = self.scope_of(&plan.action).await?;
        // Events that retention has erased can still have error texts, so the action runs even if this finds nothing.
        (plan.count, plan.summary) = (None, format!("The data of the key {}", scope.key));
        if self.must_yield(&mut scope).await? {
            // The handler plans again after each postponement, so this must not scan.
            plan.notes.push(
                "other handlers still have work on the key, so the erasure postpones this handler"
                    .to_owned(),
            );
            return Ok(());
        }
        let (work, is_complete): (Work, bool) = self.count_for_plan(&scope).await?;
        let count = if is_complete {
            Count::Exact
        } else {
            Count::AtLeast
        };
        plan.summary += &format!(
            ": {}, {} and {}",
            counted(count(work.events.values().sum()), "event", "events"),
            counted(
                count(work.pending + work.dead + work.undelivered),
                "unfinished or dead delivery",
                "unfinished or dead deliveries"
            ),
            counted(count(work.timers.len() as u64), "timer", "timers")
        );
        let types = work
            .events
            .iter()
            .map(|(name, count)| format!("{} of {name}", number(*count)));
        plan.notes.extend(types);
        if !is_complete {
            plan.notes.push("the count is incomplete: the erasure counts again, and stops if it finds more unfinished work".to_owned());
        }
        plan.notes.push("ids, types and the key remain until the events are purged, and the audit log keeps the key".to_owned());
        let has_types: &str = if scope.types.is_empty() {
            ""
        } else {
            " and one of these types"
        };
        plan.warnings.push(match work.total() {
            1.. if scope.discard => {
                plan.deletes = work.total();
                format!("This work is deleted permanently and never handled: {}", work.names())
            }
            1.. => {
                plan.count = Some(Count::Exact(0));
                format!("The key cannot be erased, because {}", work.refusal())
            }
            0 if !is_complete || !work.events.is_empty() => "Payloads, headers and errors are deleted permanently".to_owned(),
            0 if work.erased > 0 => "The key's events are already erased".to_owned(),
            0 => format!("No stored event or timer has this key{has_types}: its events may have been purged, or it is misspelt"),
        });
        Ok(())
    }

    /// Also returns whether it has seen everything.
    async fn count_for_plan(&self, scope: &Scope) -> Result<(Work, bool)> {
        let deadline: Duration = match scope.discard && scope.own.is_empty() {
            true => Duration::MAX,
            false => self.clock.monotonic() + COUNTING,
        };
        let (mut work, mut after): (Work, Option<String>) = Default::default();
        while let Some(next) = work
            .add_timers(self, scope, after.take().as_deref())
            .await?
        {
            if self.clock.monotonic() >= deadline {
                return Ok((work, false));
            }
            after = Some(next);
        }
        loop {
            let page: Covered = scope.page(self, after.as_deref()).await?;
            work.add(scope, &page);
            after = page.next;
            if after.is_none() || self.clock.monotonic() >= deadline {
                return Ok((work, after.is_none()));
            }
        }
    }
}
