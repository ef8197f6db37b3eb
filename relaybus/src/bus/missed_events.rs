//! Detects events that were stored without a delivery for one of this worker's handlers.
//!
//! That happens when a process without the handler stores the event while the handler has no durable subscription to its type.
//! The worker looks at a bounded sample of recent events before each report, so a rare loss can go unnoticed.

use std::collections::BTreeMap;

use crate::clock::Timestamp;
use crate::engine::{Engine, HandlerSpec};
use crate::error::Result;
use crate::escaped::Escaped;
use crate::event::EventType;
use crate::handler_id::HandlerId;
use crate::reports::{self, HOUR, MINUTE, MissedEvents};
use crate::store::operate::AdminStore;
use crate::store::subscriptions::EventSummary;

/// The number of events in one sample.
const SAMPLE: usize = 200;

#[derive(Debug)]
pub(super) struct MissedEventsCheck {
    started_at: Timestamp,
    /// When the next sample begins, or `None` before the first.
    next_since: Option<Timestamp>,
    /// Whether a backfill that began with the bus may still be adding the missing deliveries.
    awaits_backfill: bool,
    /// When an earlier worker first ran each handler for each type.
    first_run: BTreeMap<(HandlerId, EventType), Timestamp>,
    pub(super) missed: BTreeMap<HandlerId, MissedEvents>,
}

impl MissedEventsCheck {
    pub(super) fn new(started_at: Timestamp) -> Self {
        Self {
            started_at,
            next_since: None,
            awaits_backfill: true,
            first_run: BTreeMap::new(),
            missed: BTreeMap::new(),
        }
    }

    pub(super) async fn run(&mut self, engine: &Engine, admin: &dyn AdminStore) -> Result {
        let store = engine.store.subscriptions();
        self.awaits_backfill =
            self.awaits_backfill && super::subscribing::is_backfilling(engine).await?;
        if self.awaits_backfill {
            return Ok(());
        }
        let now = engine.now();
        let mut events = Vec::new();
        // The first sample is taken at once, before new events hide those that came just before the subscriptions.
        let (since, next_since) = match self.next_since {
            Some(since) => (since, now),
            None => {
                self.read_earlier_workers(engine, admin).await?;
                if engine.handlers.by_id.keys().any(|id| self.is_new(id)) {
                    // The oldest events show whether a new handler has come too late to adopt all of its own.
                    events = store.scan_events(None, None, SAMPLE).await?.items;
                }
                (now.before(MINUTE), now.before(HOUR))
            }
        };
        events.extend(store.recent_events(since, SAMPLE).await?);
        // The newest becomes the example.
        events.sort_by_key(|event| event.stored_at);
        for event in events {
            for handler in engine.handlers.of(&event.event_type).iter() {
                if !event.handlers.contains(handler)
                    && let Some(since) =
                        self.missed_since(engine, &engine.handlers.by_id[handler], &event)
                {
                    self.note(engine, handler, &event, since);
                }
            }
        }
        self.next_since = Some(next_since);
        Ok(())
    }

    async fn read_earlier_workers(&mut self, engine: &Engine, admin: &dyn AdminStore) -> Result {
        let workers = reports::recent_workers(admin).await?.into_iter();
        for worker in workers.filter(|worker| worker.id != engine.worker_id()) {
            for (handler, report) in worker.handlers {
                for event_type in report.policy.events {
                    let first = self.first_run.entry((handler.clone(), event_type));
                    let first = first.or_insert(worker.started_at);
                    *first = worker.started_at.min(*first);
                }
            }
        }
        Ok(())
    }

    fn is_new(&self, handler: &HandlerId) -> bool {
        self.first_run.keys().all(|(id, _)| id != handler)
    }

    /// If the handler should have had this event, returns the time from which it may have missed others.
    fn missed_since(
        &self,
        engine: &Engine,
        spec: &HandlerSpec,
        event: &EventSummary,
    ) -> Option<Timestamp> {
        let (name, other_names) = (
            &event.event_type,
            engine.handlers.other_names(&event.event_type),
        );
        let first_run = |is_meant: &dyn Fn(&EventType) -> bool| {
            let runs = self
                .first_run
                .iter()
                .filter(|((id, taken), _)| *id == spec.id && is_meant(taken));
            runs.map(|(_, at)| *at)
                .fold(self.started_at, Timestamp::min)
        };
        let of_this_type = first_run(&|taken| taken == name);
        let of_any_version =
            first_run(&|taken| taken.is_version_of(name) || other_names.contains(taken));
        if event.stored_at < of_any_version {
            // An older event that has a delivery may have gone to the handler's earlier id. A declared backfill has chosen its events.
            let is_lost = event.handlers.is_empty() && !event.is_erased && spec.backfill.is_none();
            return is_lost.then(|| self.started_at.before(HOUR).min(event.stored_at));
        }
        // A received event rightly has no delivery for a route.
        let may_be_received =
            spec.id.is_route() && !event.handlers.is_empty() && event.stored_at >= of_this_type;
        (!may_be_received).then_some(of_any_version)
    }

    fn note(
        &mut self,
        engine: &Engine,
        handler: &HandlerId,
        event: &EventSummary,
        since: Timestamp,
    ) {
        let earlier = self.missed.get(handler).map(|missed| missed.since);
        let missed = MissedEvents {
            example: event.id.clone(),
            event_type: event.event_type.clone(),
            since: earlier.map_or(since, |earlier| earlier.min(since)),
        };
        if self.missed.insert(handler.clone(), missed).is_some() {
            return;
        }
        let first = match engine.options.durable_subscriptions {
            Some(false) => {
                "a process without it publishes them: remove `durable_subscriptions(false)` from this bus, then"
            }
            _ => "they were stored before it subscribed:",
        };
        tracing::warn!(
            handler = %Escaped(&handler),
            event_type = %Escaped(&event.event_type),
            event_id = ?event.id.as_str(),
            "a handler is missing events, because {first} run the `relaybus backfill` command that `relaybus status` suggests, unless it has handled them under an earlier id or type",
            first = Escaped(&first)
        );
    }
}
