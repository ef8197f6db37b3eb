//! Finds out whether another running worker takes an event type that this bus does not take. That happens during a
//! rolling deployment, and the event must then be kept for the other worker.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::Engine;
use crate::error::Result;
use crate::event::EventType;
use crate::handler_id::HandlerId;
use crate::reports::{self, ALWAYS, MINUTE, WorkerReport};
use crate::store::operate::ReportKind;
use crate::store::subscriptions::Subscription;
use crate::store::{EventStore, MAX_PAGE};

/// A worker counts as running for this long after it has reported.
const RUNNING: Duration = MINUTE;
/// A topic can be full of events that nobody handles, so their receiver reads the reports at most this often.
const REPORTS_CACHED: Duration = Duration::from_secs(1);

/// The workers' reports, with the monotonic time at which they were read.
#[derive(Debug, Default)]
pub(crate) struct OtherWorkers(Mutex<Option<(Duration, Arc<[WorkerReport]>)>>);

impl Engine {
    /// Whether a running worker has a version of `handler` that takes `event_type`.
    pub(crate) async fn has_successor(
        &self,
        handler: &HandlerId,
        event_type: &EventType,
    ) -> Result<bool> {
        let now = self.now();
        let is_served = |subscription: &Subscription| {
            subscription.handler == *handler
                && subscription.event_type == *event_type
                && now.since(subscription.seen_at) < RUNNING
        };
        if self.subscribers.known().subscriptions.iter().any(is_served) {
            return Ok(true);
        }
        let known = self.reload_subscriptions().await?;
        if known.subscriptions.iter().any(is_served) {
            return Ok(true);
        }
        let workers = self.running_workers(Duration::ZERO).await?;
        let mut reports = workers.iter().filter_map(|one| one.handlers.get(handler));
        Ok(reports.any(|report| report.policy.events.contains(event_type)))
    }

    /// The handlers that running workers of this service have for `event_type`, according to their reports.
    pub(crate) async fn handlers_elsewhere(
        &self,
        event_type: &EventType,
    ) -> Result<Arc<[HandlerId]>> {
        let workers = self.running_workers(REPORTS_CACHED).await?;
        let mut handlers: Vec<HandlerId> = workers
            .iter()
            .filter(|worker| *worker.service == *self.options.source)
            .flat_map(|worker| &worker.handlers)
            .filter(|(id, report)| !id.is_route() && report.policy.events.contains(event_type))
            .map(|(id, _)| id.clone())
            .collect();
        handlers.sort_unstable();
        handlers.dedup();
        Ok(handlers.into())
    }

    async fn running_workers(&self, max_age: Duration) -> Result<Arc<[WorkerReport]>> {
        let Some(store) = self.store.operate() else {
            return Ok(Arc::default());
        };
        let cache = || {
            let cache = self.other_workers.0.lock();
            cache.unwrap_or_else(PoisonError::into_inner)
        };
        let began = self.clock.monotonic();
        if let Some((read_at, workers)) = &*cache()
            && began.saturating_sub(*read_at) < max_age
        {
            return Ok(workers.clone());
        }
        let all = reports::read::<WorkerReport>(store, ReportKind::Worker, ALWAYS, MAX_PAGE);
        let (all, now) = (all.await?, self.now());
        let workers: Arc<[WorkerReport]> = all
            .into_iter()
            .map(|(_, worker)| worker)
            .filter(|worker| !worker.has_stopped && now.since(worker.seen_at) < RUNNING)
            .collect();
        *cache() = Some((began, workers.clone()));
        Ok(workers)
    }
}
