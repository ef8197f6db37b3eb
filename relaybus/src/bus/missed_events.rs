//! Detects events that were stored without a delivery for one of this worker's handlers.
//!
//! That happens when a process without the handler publishes the event and the handler has no durable subscription.
//! The worker looks at a bounded sample of recent events before each report, so a rare loss can go unnoticed.

use std::collections::BTreeMap;

use crate::clock::Timestamp;
use crate::engine::Engine;
use crate::error::Result;
use crate::event::EventType;
use crate::handler_id::HandlerId;
use crate::reports::{self, ALWAYS, HOUR, MissedEvents, WorkerReport};
use crate::store::operate::{AdminStore, ReportKind};
use crate::store::subscriptions::EventSummary;
use crate::store::{DEFAULT_PAGE, EventStore};

/// The number of events in one sample.
const SAMPLE: usize = 200;

#[derive(Debug)]
pub(super) struct MissedEventsCheck {
    started_at: Timestamp,
    /// When the previous sample was taken.
    checked_at: Option<Timestamp>,
    /// When an earlier worker first ran each handler for each type. A handler cannot miss events older than itself.
    first_run: BTreeMap<(HandlerId, EventType), Timestamp>,
    pub(super) missed: BTreeMap<HandlerId, MissedEvents>,
}

impl MissedEventsCheck {
    pub(super) fn new(started_at: Timestamp) -> Self {
        Self {
            started_at,
            checked_at: None,
            first_run: BTreeMap::new(),
            missed: BTreeMap::new(),
        }
    }

    pub(super) async fn run(&mut self, engine: &Engine, admin: &dyn AdminStore) -> Result {
        let Some(store) = engine.store.subscription_store() else {
            return Ok(());
        };
        let now = engine.now();
        if self.checked_at.is_none() {
            self.read_earlier_workers(admin).await?;
        }
        let since = self.checked_at.unwrap_or(now.before(HOUR));
        for event in store.recent_events(since, SAMPLE).await? {
            // Routes are left out, because a received event rightly has no delivery for them.
            for handler in engine.handlers.local_of(&event.event_type).iter() {
                if !event.handlers.contains(handler) {
                    self.note(handler, &event);
                }
            }
        }
        self.checked_at = Some(now);
        Ok(())
    }

    async fn read_earlier_workers(&mut self, admin: &dyn AdminStore) -> Result {
        for kind in [ReportKind::Worker, ReportKind::EndedWorker] {
            let workers = reports::read::<WorkerReport>(admin, kind, ALWAYS, DEFAULT_PAGE).await?;
            for (_, worker) in workers {
                for (handler, report) in worker.handlers {
                    for event_type in report.policy.events {
                        let first = self.first_run.entry((handler.clone(), event_type));
                        let first = first.or_insert(worker.started_at);
                        *first = worker.started_at.min(*first);
                    }
                }
            }
        }
        Ok(())
    }

    fn note(&mut self, handler: &HandlerId, event: &EventSummary) {
        let first_run = self
            .first_run
            .get(&(handler.clone(), event.event_type.clone()));
        let since = first_run.map_or(self.started_at, |first| self.started_at.min(*first));
        if event.stored_at < since {
            return;
        }
        let missed = MissedEvents {
            example: event.id.clone(),
            event_type: event.event_type.clone(),
            since,
        };
        if self.missed.insert(handler.clone(), missed).is_none() {
            tracing::warn!(
                %handler,
                event_type = %event.event_type,
                event_id = ?event.id.as_str(),
                "a handler is missing events, because a process without it publishes them: enable `durable_subscriptions` on this bus, then run `relaybus backfill` for the handler"
            );
        }
    }
}
