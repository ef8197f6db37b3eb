//! The admin queries and actions of the MongoDB store.
//!
//! # Invariant
//!
//! An admin action consists of *steps*. Each step is one transaction, which reads and writes in one snapshot and also
//! updates the audit log entry. It increments the claim counter of each delivery that it changes without deleting it.
//! If a step races with an attempt of the same delivery, only one of them therefore takes effect. An admin query takes
//! no lock and uses one connection, and only a few queries run at once.
//!
//! # Races
//!
//! - *A claim comes first.* The session's document lists the delivery, so the step skips it.
//! - *A claim runs during the step.* A claim does not write the delivery, so neither notices the other. The handler
//!   runs, but its outcome is rejected because its fencing token is outdated. A takeover counts no attempt for it.
//! - *A worker, a takeover or a purge writes the delivery* after the step's snapshot. That is a write conflict, so the
//!   step is retried and finds the delivery changed. A write that comes after the step's write either waits for the
//!   commit and then matches nothing, or is part of a transaction, which is retried.
//! - *A purge or a publish of the same id runs while the step adds a handler to an event.* All three write the event's
//!   document. The purge deletes the event only if the length of its list of handlers and its hand-over counter are
//!   still what the purge has read.
//! - *A publish uses the same key.* The key's order is unaffected, because a step never renumbers an event or its
//!   deliveries.
//! - *The same step runs twice concurrently.* Both update the same audit log entry, or both insert it, which a unique
//!   index allows only once. The loser is retried and finds the step already applied. Two different actions that choose
//!   the same entry number also conflict.
//! - *The outcome of the commit is unknown.* The step returns an error, and the caller may send the same step again.

mod changes;
mod cursor;
mod dead;
mod events;
mod hand_over;
mod listing;
mod locate;
mod page;
mod pauses;
mod queues;
mod reports;
mod sessions;
mod step;
mod subscriptions;

use std::sync::Arc;
use std::time::Duration;

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::store::RateLimit;
use relaybus::store::operate::{Answer, Count, Counting, DatabaseProblem, DeadRange};
use tokio::sync::Semaphore;

use super::append::Publisher;
use super::connection::commands::Commands;
use super::db::Db;
use super::dispatch::Sessions;
use super::retention::Retention;
use super::schema::Schema;
use super::transaction::Transactions;
use crate::admin_store::admin_store;
use crate::optional_steps::index_problem;

/// The timeout of a command that counts without a limit, which can take long on a large outbox.
const EXACT_COUNT_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The maximum number of concurrent admin queries. Each occupies a connection, and the driver's default pool has only
/// ten.
const MAX_ADMIN_QUERIES: usize = 4;

admin_store! {
    for Operator;
    description: Operator::describe;
    purge_slack: super::retention::purge::COMPLETION_SLACK;
    lists_newest_first: true;
    Operator::with_query_permit {
        queues: Operator::read_queues,
        count_retries: Operator::read_retries,
        page: Operator::read_page,
        parked: Operator::read_parked,
        locate: Operator::read_located,
        locate_deliveries: Operator::read_deliveries,
        chain: Operator::read_chain,
        dead_groups: Operator::read_groups,
        count_dead: Operator::read_dead_count,
        count_completed: Operator::read_completed,
        events: Operator::read_events,
        sessions: Operator::read_sessions,
        pauses: Operator::read_pauses,
        rate_limits: Operator::read_rate_limits,
        database_problems: Operator::read_problems,
        records: Operator::read_records,
        reports: Operator::read_reports,
        report_time: Operator::read_report_time,
    }
    Operator::boxed {
        put_reports: Operator::write_reports,
        delete_reports: Operator::remove_reports,
        step: Operator::apply_step,
    }
}

/// Runs admin queries and actions, and changes subscriptions.
#[derive(Debug)]
pub(crate) struct Operator {
    db: Arc<Db>,
    schema: Arc<Schema>,
    transactions: Arc<Transactions>,
    publisher: Arc<Publisher>,
    retention: Arc<Retention>,
    sessions: Arc<Sessions>,
    admin_query_permits: Semaphore,
}

impl Operator {
    pub(crate) fn new(
        db: Arc<Db>,
        schema: Arc<Schema>,
        transactions: Arc<Transactions>,
        publisher: Arc<Publisher>,
        retention: Arc<Retention>,
        sessions: Arc<Sessions>,
    ) -> Self {
        Self {
            db,
            schema,
            transactions,
            publisher,
            retention,
            sessions,
            admin_query_permits: Semaphore::new(MAX_ADMIN_QUERIES),
        }
    }

    fn describe(&self) -> String {
        format!(
            "MongoDB, database {}",
            self.db.connections.database().name()
        )
    }

    async fn read_dead_count(&self, range: &DeadRange, counting: Counting) -> Result<Count> {
        self.count("errors", dead::range_filter(range), counting)
            .await
    }

    async fn read_rate_limits(&self) -> Result<Vec<RateLimit>> {
        self.sessions.list_rate_limits().await
    }

    async fn read_problems(&self, _now: Timestamp) -> Result<Vec<DatabaseProblem>> {
        Ok(Vec::from_iter(index_problem(
            &self.schema.missing_index_names().await?,
        )))
    }

    fn boxed<'a, T>(&'a self, call: impl Future<Output = Result<T>> + Send + 'a) -> Answer<'a, T> {
        Box::pin(call)
    }

    /// Runs an admin query after acquiring a permit from the semaphore that limits concurrent admin queries.
    fn with_query_permit<'a, T>(
        &'a self,
        query: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Answer<'a, T> {
        Box::pin(async move {
            let _permit = self.admin_query_permits.acquire().await;
            query.await
        })
    }

    fn admin_commands(&self) -> Commands<'_> {
        self.db.connections.commands("run an admin query")
    }

    /// Returns a command sender with a suitable timeout for this kind of count, and the number at which counting stops.
    fn counting(&self, counting: Counting) -> (Commands<'_>, u64) {
        match counting {
            Counting::Bounded | Counting::Any => (self.admin_commands(), counting.limit()),
            Counting::Exact => (
                self.admin_commands().with_timeout(EXACT_COUNT_TIMEOUT),
                u64::MAX,
            ),
        }
    }
}
