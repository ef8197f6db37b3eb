//! Problems of the database itself, which the store detects.

use super::rank::{Cause, Problem};
use crate::admin::handle::Admin;
use crate::admin::workers::{Worker, live_reports};
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::HandlerId;
use crate::store::operate::{DatabaseProblem, Waiters};
use crate::text::Escaped;

impl Admin {
    pub(super) async fn database(
        &self,
        workers: &[Worker],
        now: Timestamp,
    ) -> Result<Vec<Problem>> {
        let problem = |cause: Cause, found: DatabaseProblem| {
            Problem::new(cause, found.headline, found.detail, "status")
        };
        let mut problems: Vec<Problem> = Vec::new();
        for (waiters, lock) in self.held_locks(workers, now).await {
            problems.push(match waiters {
                Waiters::Workers => problem(Cause::StoreLocked, lock),
                Waiters::Publishers => problem(Cause::KeyLocked, lock),
                Waiters::Application => {
                    problem(Cause::TableLocked, lock).affecting(stalled(workers))
                }
            });
        }
        for found in or_none(self.store().database_problems(now).await) {
            problems.push(problem(Cause::Maintenance, found));
        }
        Ok(problems)
    }

    /// A lock in the database that keeps deliveries from running.
    pub(in crate::admin) async fn blocking_lock(
        &self,
        workers: &[Worker],
        now: Timestamp,
    ) -> Option<DatabaseProblem> {
        let mut locks = self.held_locks(workers, now).await.into_iter();
        locks.find_map(|(waiters, lock)| (waiters != Waiters::Publishers).then_some(lock))
    }

    /// Adds the cause to the error of a query that could not finish because the store's tables are locked.
    pub(in crate::admin) async fn with_blocking_lock(&self, error: Error, now: Timestamp) -> Error {
        let Some(DatabaseProblem { headline, detail }) = self.blocking_lock(&[], now).await else {
            return error;
        };
        let detail: &str = detail.trim_end_matches('.');
        Error::store_retryable(
            format!("could not read the store. {headline}. {detail}"),
            error,
        )
    }

    async fn held_locks(
        &self,
        workers: &[Worker],
        now: Timestamp,
    ) -> Vec<(Waiters, DatabaseProblem)> {
        let mut locks = or_none(self.store().held_locks(now).await);
        // The store cannot tell a handler's connection from any other of the application.
        locks.retain(|(waiters, _)| {
            *waiters != Waiters::Application || !stalled(workers).is_empty()
        });
        locks
    }
}

/// A server can deny access to its statistics, which must not hide the other problems.
pub(super) fn or_none<T>(found: Result<Vec<T>>) -> Vec<T> {
    found.unwrap_or_else(|error| {
        tracing::debug!(error = %Escaped(&error), "could not check the database for problems");
        Vec::new()
    })
}

/// The handlers that complete nothing on a live worker, because attempts that do not end hold their slots.
fn stalled(workers: &[Worker]) -> Vec<&HandlerId> {
    let mut stalled: Vec<&HandlerId> = Vec::new();
    for report in live_reports(workers) {
        // A handler that has no slot because another one is working through a backlog is not stalled.
        let is_moving = report
            .handlers
            .values()
            .any(|one| one.has_progressed && !one.policy.is_route);
        for (id, one) in report
            .handlers
            .iter()
            .filter(|(_, one)| !one.has_progressed)
        {
            let is_slow = report
                .long_runs
                .iter()
                .any(|run| run.delivery.handler() == id);
            if is_slow || one.free == 0 && (!is_moving || one.running >= one.slots) {
                stalled.push(id);
            }
        }
    }
    stalled
}
