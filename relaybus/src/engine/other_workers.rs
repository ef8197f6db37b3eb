//! Finds out whether another running worker takes an event type that this bus does not take. That happens during
//! a rolling deployment, and the event must then be kept for the other worker. It also finds out whether a handler that
//! is failing here works elsewhere.

use std::time::Duration;

use super::Engine;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventType, HandlerId};
use crate::reports::{self, ALWAYS, MINUTE, WorkerReport, worker_of};
use crate::store::MAX_PAGE;
use crate::store::operate::{AdminStore, ReportKind, Session};
use crate::store::subscriptions::Subscription;

/// A worker counts as running for this long after it has reported.
const RUNNING: Duration = MINUTE;

impl Engine {
    /// Whether a running worker has a version of `handler` that takes `event_type`.
    pub(crate) async fn has_successor(
        &self,
        handler: &HandlerId,
        event_type: &EventType,
    ) -> Result<bool> {
        let now = self.time.now();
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
        let workers = self.running_workers().await?;
        let mut reports = workers.iter().filter_map(|one| one.handlers.get(handler));
        Ok(reports.any(|report| report.policy.events.contains(event_type)))
    }

    /// If a handler is failing here, records for each handler whether another worker runs it without failing. The other
    /// handlers are included, because a broken worker's handlers begin to fail one shortly after the other.
    pub(crate) async fn compare_failing_handlers(&self, store: &dyn AdminStore) -> Result {
        let specs = self.handlers.by_id.values();
        if !specs.clone().any(|spec| spec.health.is_failing()) {
            return Ok(());
        }
        let mut workers: Vec<WorkerReport> = self.running_workers().await?;
        workers.retain(|worker| worker.id != self.worker_id());
        let is_healthy = |worker: &WorkerReport, id: &HandlerId| {
            worker.handlers.get(id).is_some_and(|one| !one.is_failing)
        };
        workers.retain(|worker| specs.clone().any(|spec| is_healthy(worker, &spec.id)));
        if !workers.is_empty() {
            // The report of a crashed worker outlasts its session.
            let now: Timestamp = self.time.now();
            let monotonic = Timestamp::EPOCH.after(self.clock.monotonic());
            let mut sessions: Vec<Session> = store.sessions(now, monotonic).await?;
            sessions.retain(|session| session.expires_at > now);
            workers.retain(|worker| {
                sessions
                    .iter()
                    .any(|session| worker_of(&session.owner) == worker.id)
            });
        }
        for spec in specs {
            let has_peer = workers.iter().any(|worker| is_healthy(worker, &spec.id));
            spec.health.compared(has_peer);
        }
        Ok(())
    }

    async fn running_workers(&self) -> Result<Vec<WorkerReport>> {
        let store = self.store.admin();
        let all = reports::read::<WorkerReport>(store, ReportKind::Worker, ALWAYS, MAX_PAGE);
        let (all, now) = (all.await?, self.time.now());
        let workers = all.into_iter().map(|(_, worker)| worker);
        Ok(workers
            .filter(|worker| !worker.has_stopped && now.since(worker.seen_at) < RUNNING)
            .collect())
    }
}
