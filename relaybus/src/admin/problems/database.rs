//! Problems of the database itself, which the store detects.

use super::rank::{Cause, Problem};
use crate::admin::handle::Admin;
use crate::admin::workers::{Worker, WorkerState};
use crate::clock::Timestamp;
use crate::error::Error;
use crate::escaped::Escaped;
use crate::store::operate::{DatabaseProblem, Effect};

impl Admin {
    pub(super) async fn database(&self, workers: &[Worker], now: Timestamp) -> Vec<Problem> {
        let problem = |found: DatabaseProblem| {
            let cause: Cause = match found.effect {
                Effect::StopsWorkers => Cause::StoreLocked,
                Effect::StopsPublishers | Effect::MayStopHandlers => Cause::LockWait,
                Effect::Slows => Cause::Maintenance,
            };
            Problem::new(cause, found.headline, found.detail, "status")
        };
        let found: Vec<DatabaseProblem> = self.database_problems(workers, now).await;
        found.into_iter().map(problem).collect()
    }

    /// A lock in the database that keeps deliveries from running.
    pub(in crate::admin) async fn blocking_lock(
        &self,
        workers: &[Worker],
        now: Timestamp,
    ) -> Option<DatabaseProblem> {
        let mut found = self.database_problems(workers, now).await.into_iter();
        found.find(|one| matches!(one.effect, Effect::StopsWorkers | Effect::MayStopHandlers))
    }

    /// Adds the cause to the error of a query that could not finish because the store's tables are locked.
    pub(in crate::admin) async fn with_blocking_lock(&self, error: Error) -> Error {
        let now: Timestamp = self.now().await.unwrap_or_else(|_| self.clock.now());
        match self.blocking_lock(&[], now).await {
            Some(lock) => Error::store_retryable(
                format!(
                    "could not read the store. {}. {}",
                    lock.headline,
                    lock.detail.trim_end_matches('.')
                ),
                error,
            ),
            None => error,
        }
    }

    async fn database_problems(&self, workers: &[Worker], now: Timestamp) -> Vec<DatabaseProblem> {
        let Ok(store) = self.store() else {
            return Vec::new();
        };
        // A server can deny access to its statistics, which must not hide the other problems.
        let mut found = store.database_problems(now).await.unwrap_or_else(|error| {
            tracing::debug!(error = %Escaped(&error), "could not check the database for problems");
            Vec::new()
        });
        // The store cannot tell a handler's connection from any other of the application.
        found.retain(|one| one.effect != Effect::MayStopHandlers || workers.iter().any(is_stalled));
        found
    }
}

/// Whether the worker has a slow attempt, or a running handler without a free slot.
fn is_stalled(worker: &Worker) -> bool {
    worker.state == WorkerState::Alive
        && worker.report.as_ref().is_some_and(|report| {
            let mut handlers = report.handlers.values();
            !report.long_runs.is_empty() || handlers.any(|one| one.running > 0 && one.free == 0)
        })
}
